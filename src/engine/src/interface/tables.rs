//! Installs partition tables, and switches from one cluster or incarnation to another.
//!
//! An incarnation is the identity of a cluster. It changes when survivors continue the cluster without a majority. One
//! input installs a table in all available lanes (groups of partitions), and then in the node. A busy lane installs the node's table
//! when it returns.

use super::{Engine, PendingSeals};
use crate::message::TableStep;
use ringdove_core::catalog::TableDelta;
use ringdove_core::ids::{Epoch, NodeId, TableVersion};
use ringdove_core::mutants::Mutant;
use ringdove_core::table::{Assignment, Table};
use ringdove_session::life::quic::renumbers_maps;
use std::sync::Arc;

impl Engine {
    /// Handles a complete partition table from another node.
    pub(super) fn table_received(&mut self, from: NodeId, table: Table) {
        if self.must_await_lanes(&table) {
            return;
        }
        let Some(is_foreign) = self.node.screen_table(from, &table) else { return };
        if is_foreign {
            let keys = self.view().unreplicated().keys;
            if keys > 0 {
                tracing::warn!(
                    keys,
                    "abandoning this node's own cluster to join another; its keys are discarded"
                );
            }
            self.forget_cluster("this node has found another cluster");
        }
        if self.node.should_install(&table) {
            self.install_checked(from, table);
        }
    }

    /// Applies the changes that lead to the next table; asks for the whole table if earlier changes are missing here.
    pub(super) fn table_step(&mut self, from: NodeId, step: TableStep) {
        if let Some(table) = self.node.cx.apply_table_step(from, step) {
            self.install_checked(from, table);
        }
    }

    /// Completes a table with the catalog entries that this node has; asks for the table again if some are missing here.
    pub(super) fn table_delta(&mut self, from: NodeId, TableDelta { table, catalog }: TableDelta) {
        let mine = self.table();
        if table.incarnation == mine.incarnation && table.version > mine.version {
            match catalog.apply_to(&mine.catalog) {
                Some(catalog) => self.table_received(from, Table { catalog, ..table }),
                None => self.node.cx.queues.pull_table(from),
            }
        }
    }

    /// Installs a newer table from a member, unless it is invalid.
    fn install_checked(&mut self, from: NodeId, table: Table) {
        if self.node.validate_table(from, &table) {
            self.install(Arc::new(table));
        }
    }

    /// Installs a table if it supersedes the current one.
    pub(super) fn install(&mut self, table: Arc<Table>) {
        let is_next = table.supersedes(&self.node.cx.view.table)
            && !self.node.takeover.blocks_table(&self.node.cx.view, &table);
        if self.node.cx.is_foreign(table.incarnation) || is_next {
            self.install_unconditionally(table);
        }
    }

    /// Installs a table without comparing it with the current one.
    fn install_unconditionally(&mut self, table: Arc<Table>) {
        let before = self.node.cx.view.table.clone();
        if table.incarnation != before.incarnation {
            self.enter_incarnation(&table);
        }
        self.set_aside_unreplaced(&before, &table);
        self.node.prepare_for_table(&table);
        // From now on, a deposed primary gets no new lease. The lanes learn of its remaining leases together with the
        // table.
        let has_ended = table.partitions.iter().enumerate().any(|(index, assignment)| {
            let known = self.lanes.get(index).map(|partition| partition.epoch);
            known
                .or_else(|| Some(before.partitions.get(index)?.epoch))
                .is_some_and(|epoch| assignment.epoch > epoch)
        });
        if has_ended {
            self.node.cx.peers.epochs_end(table.version);
        }
        self.update_lanes();
        // The journal already has the catalog of this version.
        let since = if before.incarnation == table.incarnation { before.version } else { TableVersion(0) };
        self.node.ops.router.routes.follow(&table);
        if before.places != table.places && !self.config().mutation.is(Mutant::OvertakeAtSwap) {
            self.node.ops.waiting.swapped.begin(&before, &table);
        }
        self.journal().write_table(&table, since);
        self.lanes.lanes_mut().for_each(|lane| lane.install(&table));
        if self.node.activate_table(&before, table.clone()) {
            self.live_members_changed();
        }
        self.node.cx.show_table(before.version);
        if renumbers_maps(&before, &table) {
            self.refuse_operations_of(&before);
        }
        self.node.pubsub.publish_cluster_events(&mut self.node.cx, &before, &table);
        if before.places != table.places {
            self.node.clients.empty_outdated_caches(&mut self.node.cx);
        }
        self.role_installed(&before);
        self.update_ceiling();
        self.journal().write_entry();
        // A node that enters a cluster may have forgotten an ended history, which must not return after a kill.
        self.journal().write_notes();
    }

    /// Refuses the operations that are left from the incarnation of `former`, and name its maps. The lanes have returned theirs.
    fn refuse_operations_of(&mut self, former: &Table) {
        for &node in former.members.keys() {
            self.node.ops.abort_forwarded_to(&mut self.node.cx, node);
        }
        self.requeue();
        self.node.refuse_parked();
    }

    fn enter_incarnation(&mut self, table: &Table) {
        self.lanes.lanes_mut().for_each(|lane| lane.state.give_up_held_reads());
        let keeps_replicas = self.node.leave_incarnation(table);
        let former = self.node.cx.view.table.incarnation;
        if former.0 != 0 && !keeps_replicas {
            let reason = "other nodes have continued the cluster without this one";
            self.record_data_loss(former, table.incarnation, reason);
            let mut divergent = 0;
            // A takeover is a survivor continuing the cluster alone. If the local node has missed several takeovers,
            // the table names only the last survivor. That survivor's acknowledgements don't show which writes were
            // kept, because the first survivor may have had fewer records.
            let survivor = table.carried_by.filter(|_| !table.incarnation.skips_from(former));
            for lane in self.lanes().lanes_mut() {
                lane.each(|partition, state| {
                    partition.undo_script(state);
                    if table.carried_by.is_some() {
                        divergent += partition.divergent_writes(state, survivor);
                    }
                    partition.reset(state);
                });
            }
            if let Some(survivor) = table.carried_by.filter(|_| divergent > 0) {
                tracing::warn!(
                    divergent, %survivor,
                    "dropping writes that were accepted here after the cluster had continued without this node"
                );
                self.node.cx.stats.divergent += divergent;
            }
        }
        if keeps_replicas {
            for lane in self.lanes().lanes_mut() {
                lane.each(|partition, state| {
                    partition.flush(state);
                    let continues = |held: &Assignment| {
                        held.primary == state.view.me && (held.origin..held.epoch).contains(&partition.epoch)
                    };
                    match table.carried_by == Some(state.view.me)
                        && table.assignment(partition.id).is_some_and(continues)
                    {
                        true => partition.outlast_incarnation(state),
                        false => partition.step_down(state),
                    }
                    let epoch = table.assignment(partition.id).map_or(Epoch(0), |held| held.epoch);
                    if !table.members.contains_key(&state.view.me) || partition.epoch > epoch {
                        partition.return_in_place(state);
                    }
                });
            }
        }
        // Messages of the previous incarnation are dropped with the links' queues.
        self.collect();
        // The seals were ordered in the previous incarnation.
        self.seals = PendingSeals::default();
        self.node.enter_incarnation(table, keeps_replicas);
        if self.lanes.len() != table.partitions.len() {
            self.lanes.replace_partitions(table.settings.partitions);
        }
        self.restore_replicas(table);
        // Write the time to the journal before the table, because a node that restarts from this table needs both.
        let now = self.node.cx.view.now;
        self.journal().write_time(now, 1);
    }

    /// Abandons the current cluster. The node then looks for a cluster as it does at startup.
    pub(super) fn forget_cluster(&mut self, reason: &str) {
        let nothing = self.node.joining.abandon_cluster(&self.node.cx.view, reason);
        self.node.clock.time.leave();
        self.install_unconditionally(Arc::new(nothing));
        self.lanes.replace_partitions(0);
    }
}
