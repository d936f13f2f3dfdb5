//! Replaces the machine's wall clock with the cluster's time, keeps that time in step with other members, and distrusts
//! read leases after a clock has stood still.

use super::Node;
use crate::message::Message;
use ringdove_core::ids::{Incarnation, Level, NodeId};
use ringdove_core::mutants::Mutant;
use ringdove_core::table::Table;
use ringdove_core::time::Now;

/// How often another member is asked for its time, in microseconds.
const COMPARE_US: u64 = 1_000_000;
/// A difference between clocks that is worth a line in the log, in milliseconds.
const NOTED_MS: u64 = 250;

impl Node {
    /// Converts a reading of the machine's clocks into the `now` of an input, by replacing the wall clock with the
    /// cluster's time. Drivers call this with every reading, before they pass the input to the engine.
    ///
    /// The boot-time clock of a frozen virtual machine stands still, so the node may hold read leases that have expired
    /// everywhere else. The freeze only shows when the wall clock is corrected, so a forward step invalidates the
    /// leases.
    pub fn clocks(&mut self, reading: Now) -> Now {
        let Some(step_ms) = self.time.notice(reading) else { return self.time.read(reading) };
        let now = self.time.read(reading);
        if self.time.is_settled() && step_ms.unsigned_abs() >= NOTED_MS {
            let cluster_ahead_ms = self.time.ahead_ms(now);
            tracing::info!(
                step_ms,
                cluster_ahead_ms,
                "the wall clock of this machine was stepped; the cluster's time, by which entries expire, was not"
            );
        }
        if step_ms > 0 {
            self.distrust_leases(now);
        }
        now
    }

    /// A reading of the machine's clocks with the cluster's time in place of its wall clock. Changes nothing.
    pub fn cluster_now(&self, reading: Now) -> Now {
        self.time.read(reading)
    }

    /// Whether this node has adopted a cluster's time, instead of using the machine's wall clock.
    pub fn has_cluster_time(&self) -> bool {
        self.time.is_settled()
    }

    /// Notes what `peer` reports in its hello: the newest level that it supports, and the cluster's time, 0 if it
    /// has none. Call it before [`Engine::link_up`](crate::node::Engine::link_up); without it the peer is
    /// sent only messages of the first level.
    pub fn greeted(&mut self, now: Now, peer: NodeId, level: Level, incarnation: Incarnation, wall_ms: u64) {
        self.peers.builds.met(peer, level);
        if self.peers.level(peer) < Level::TIME && wall_ms != 0 {
            self.time.greeted(now, peer, incarnation, wall_ms);
        }
    }

    /// Ends the lease from `peer`, which reports that it no longer knows the link. Either its process has restarted, or
    /// this node was silent for longer than a lease lasts.
    pub fn lease_ended(&mut self, peer: NodeId) {
        self.peers.end_lease(peer);
    }

    /// Requires leases to be renewed before the next read, because time has passed that the boot-time clock didn't
    /// count.
    fn distrust_leases(&mut self, now: Now) {
        self.view.now = now;
        self.peers.distrust_leases(now.mono_us);
        self.look_for_majority();
    }

    pub(crate) fn ask_time(&mut self, node: NodeId) {
        let now_us = self.view.now.mono_us;
        if self.peers.level(node) >= Level::TIME && self.time.asks(now_us, node) {
            self.peers.send_control(node, &Message::TimePull { asked_us: now_us });
        }
    }

    /// Answers a node that asks for the time.
    pub(crate) fn tell_time(&mut self, to: NodeId, asked_us: u64) {
        let incarnation = if self.time.is_settled() { self.view.table.incarnation } else { Incarnation(0) };
        let wall_ms = self.view.now.wall_ms;
        self.peers.send_control(to, &Message::Time { asked_us, incarnation, wall_ms });
    }

    /// Initializes the time of a cluster that this node forms.
    pub(crate) fn begin_time(&mut self, incarnation: Incarnation) {
        self.time.begin(self.view.now, incarnation);
        self.went_over(
            "this machine's wall clock differs from those of most nodes; the new cluster uses their time",
        );
    }

    /// Adopts the cluster's time when `table` is the first from that cluster. `from` is the sender, or `None` if the
    /// table came from the Raft log. Returns false if the table can't be installed because the time is not known yet; a
    /// linked sender is then asked for both again.
    pub(crate) fn takes_time_with(&mut self, from: Option<NodeId>, table: &Table) -> bool {
        let mine = &self.view.table;
        let enters = mine.incarnation.0 == 0 || self.is_foreign(table.incarnation);
        if self.is_survived_by(table) || self.view.config.mutation.is(Mutant::KeepOwnTime) {
            return true;
        }
        // Other members have started a new incarnation, perhaps with the time from a data directory.
        let is_renewed = mine.incarnation.0 != 0
            && mine.incarnation != table.incarnation
            && mine.goes_by_majority()
            && table.carried_by != Some(self.view.me);
        if !is_renewed && (!enters || self.time.is_of(table.incarnation)) {
            return true;
        }
        let now = self.view.now;
        if !self.time.join(now, table.incarnation) {
            // Without a link to the sender, neither its level nor its time is known.
            let Some(from) = from.filter(|&from| self.peers.linked(from)) else { return false };
            if self.peers.level(from) >= Level::TIME {
                self.ask_time(from);
                self.pull_table(from);
                return false;
            }
            self.time.join_unasked(now, from, table.incarnation);
        }
        self.went_over(
            "this machine's wall clock differs from the cluster's time; entries expire by the cluster's time",
        );
        true
    }

    fn went_over(&mut self, what: &str) {
        self.view.now = self.time.read(self.view.now);
        let cluster_ahead_ms = self.time.ahead_ms(self.view.now);
        if cluster_ahead_ms.unsigned_abs() >= NOTED_MS {
            tracing::warn!(cluster_ahead_ms, "{what}");
        }
    }

    /// Compares the time with that of the other members, one after the other.
    pub(crate) fn tick_time(&mut self) {
        let now = self.view.now;
        if now.mono_us < self.time_asked_us + COMPARE_US {
            return;
        }
        self.time_asked_us = now.mono_us;
        if let Some(node) = self.peers.linked_after(self.time_asked) {
            self.time_asked = node;
            self.ask_time(node);
        }
        let incarnation = self.view.table.incarnation;
        if incarnation.0 == 0 || self.is_provisional() || self.view.config.mutation.is(Mutant::KeepOwnTime) {
            return;
        }
        let behind_ms = self.time.compare(now, incarnation);
        if behind_ms > 0 {
            self.view.now = self.time.read(now);
            tracing::warn!(
                behind_ms,
                "this node's time was behind the others' and is set forward; its machine may have been frozen"
            );
            self.distrust_leases(self.view.now);
        }
    }
}
