//! Lets other threads work in the lanes, without the engine.
//!
//! A driver with several threads protects the engine with one lock, and keeps the lanes in a [`LaneStore`] with one lock
//! for each. **Invariant:** before the engine's lock is released, every lane has learned each change that could make
//! one of its operations unsafe: a new table, a withdrawn lease, a new setting, or a parked operation. Other changes,
//! such as a renewed lease, reach a lane when the engine next uses it, at the latest with the next tick.

use super::Engine;
use crate::config::EngineConfig;
use crate::lane::{Gate, LaneId, LaneSet, LaneStore};
use ringdove_commands::op::Op;
use ringdove_core::clients::{ConnectionId, Pause};
use ringdove_core::ids::{NodeId, PartitionId};
use ringdove_core::script::ScriptHash;
use ringdove_core::table::Table;
use ringdove_core::time::Now;
use ringdove_core::time::cluster::TimeReader;
use ringdove_session::{Oversight, ScriptLocation, UsersState};
use std::collections::BTreeSet;
use std::sync::Arc;

/// What the engine has told the lanes in the store, and the driver.
#[derive(Default)]
pub(super) struct Sharing {
    /// The version of the node's view that all available lanes have.
    view_version: Option<u64>,
    /// The version of the node's view in the last summary.
    summary_version: Option<u64>,
    /// The lanes that know that they have parked operations.
    with_parked: LaneSet,
}

impl Sharing {
    /// Whether a lane had parked operations when the engine last released the lanes.
    pub(super) fn has_parked(&self, id: LaneId) -> bool {
        self.with_parked.contains(id)
    }
}

/// The state of the node that a connection needs for operations on keys. A connection must use a summary that was
/// current after its commands were received.
#[derive(Clone)]
pub struct Summary {
    me: NodeId,
    table: Arc<Table>,
    config: EngineConfig,
    users_state: UsersState,
    is_guarded: bool,
    is_monitored: bool,
    pause: Pause,
    no_touch: Arc<BTreeSet<ConnectionId>>,
    time: TimeReader,
}

impl Summary {
    /// The id of this node.
    pub fn me(&self) -> NodeId {
        self.me
    }

    /// The partition table.
    #[inline(always)]
    pub fn table(&self) -> &Arc<Table> {
        &self.table
    }

    /// Limits and timeouts.
    #[inline(always)]
    pub fn config(&self) -> &EngineConfig {
        &self.config
    }

    /// The lane of a partition, if the table names this node as its primary. For an operation that `may_use_replica`, any
    /// in-sync replica will do.
    #[inline(always)]
    pub fn serving_lane(&self, partition: PartitionId, may_use_replica: bool) -> Option<LaneId> {
        let held = self.table.assignment(partition)?;
        let serves: bool = held.primary == self.me
            || (may_use_replica && self.config.reads_replicas && held.isr.contains(&self.me));
        serves.then(|| LaneId::of(partition, self.config.lanes))
    }

    /// The lane that may run an operation of a front end, if any.
    #[inline(always)]
    pub fn lane_for(&self, op: &Op<'_>) -> Option<LaneId> {
        self.serving_lane(op.resolved_partition(&self.table), op.may_use_replica)
    }

    /// See [`EngineView::users_state`](super::EngineView::users_state).
    pub fn users_state(&self) -> UsersState {
        self.users_state
    }

    /// See [`Doors::is_guarded`](crate::node::Doors::is_guarded).
    #[inline]
    pub fn is_guarded(&self) -> bool {
        self.is_guarded
    }

    /// The services that currently need to see each command.
    #[inline]
    pub fn oversight(&self, now: Now) -> Oversight {
        Oversight { is_monitored: self.is_monitored, pause: self.pause.mode_at(now.wall_ms), now }
    }

    /// Whether a connection has sent CLIENT NO-TOUCH ON.
    #[inline(always)]
    pub fn is_no_touch(&self, connection: ConnectionId) -> bool {
        !self.no_touch.is_empty() && self.no_touch.contains(&connection)
    }

    /// See [`EngineView::cluster_now`](super::EngineView::cluster_now).
    #[inline]
    pub fn cluster_now(&self, reading: Now) -> Now {
        self.time.read(reading)
    }

    /// The location of a script, if the catalog has it. Otherwise the engine has to look for the script.
    pub fn find_script(&self, hash: &ScriptHash) -> Option<ScriptLocation> {
        let catalog = &self.table.catalog;
        catalog.script(hash).map(|_| ScriptLocation::Catalog(catalog.version()))
    }
}

impl Engine {
    /// Keeps the lanes in `store` whenever [`Engine::release_lanes`] has been called.
    pub fn share_lanes(&mut self, store: Arc<dyn LaneStore>) {
        self.lanes.share(store);
    }

    /// Returns the lanes that the engine has used to the store. Call this before the engine's lock is released, also if
    /// the engine was only read. It is useful without a store too, because later inputs then skip the idle lanes.
    #[inline]
    pub fn release_lanes(&mut self) {
        match self.lanes.store() {
            None => self.lanes.release(|_, _| {}),
            Some(_) => self.release_to_store(),
        }
    }

    #[inline(never)]
    fn release_to_store(&mut self) {
        let version = self.node.cx.view.version();
        if self.sharing.view_version.replace(version) != Some(version) {
            self.update_lanes();
        }
        let held_up = self.node.ops.waiting.partitions().chain(self.node.ops.router.routes.closed());
        let lanes =
            held_up.chain(self.node.ops.waiting.swapped.partitions()).filter_map(|id| self.lanes.lane_id(id));
        let with_parked = lanes.fold(LaneSet::default(), LaneSet::with);
        for id in LaneSet(std::mem::replace(&mut self.sharing.with_parked, with_parked).0 ^ with_parked.0) {
            self.lanes.lane(id);
        }
        let time = self.node.clock.time.reader();
        let is_idle: bool = self.schedule.is_idle;
        self.lanes
            .release(|id, lane| lane.gate = Gate { time, is_idle, has_parked: with_parked.contains(id) });
    }

    /// Returns a new summary if the last one is outdated. The driver must publish it before it releases the engine's
    /// lock or acts on any output.
    #[inline]
    pub fn take_summary(&mut self) -> Option<Summary> {
        let version = self.node.cx.view.version();
        (self.sharing.summary_version.replace(version) != Some(version)).then(|| self.summary())
    }

    /// The current summary.
    pub fn summary(&self) -> Summary {
        let view = &self.node.cx.view;
        Summary {
            me: view.me,
            table: view.table.clone(),
            config: view.config,
            users_state: self.view().users_state(),
            is_guarded: self.view().doors().is_guarded(),
            is_monitored: view.reported.commands,
            pause: view.pause,
            no_touch: self.no_touch.clone(),
            time: self.node.clock.time.reader(),
        }
    }
}
