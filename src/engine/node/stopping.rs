//! Stopping, for a node that will return with its data folder.
//!
//! 1. The node reports that it stops. The controller hands its partitions to other members, and confirms the version of
//!    the partition table from which the node is needed no more.
//! 2. Once the node has that table, every other member must answer a heartbeat, and have the table too. The answer
//!    follows all operations that the member has forwarded here. The heartbeat tells the new primaries that this node
//!    reads no more, so that their writes don't wait for its leases to run out.

use super::Node;
use crate::engine::controller::Report;
use crate::engine::ids::{NodeId, TableVersion};

/// Interval of the report. It is short, as the Raft leader changes when it is the one that stops.
const REPORT_REPEAT_US: u64 = 50_000;

/// State of a node that stops.
#[derive(Debug, Default)]
pub(super) struct Stop {
    report_due_us: u64,
    confirmed: Option<Confirmation>,
}

/// The answer of the controller.
#[derive(Debug)]
struct Confirmation {
    /// The Raft term of its leader: the next one doesn't know of the stop.
    term: u64,
    version: TableVersion,
    /// Since when this node has had that version.
    installed_us: Option<u64>,
}

impl Node {
    /// See [`Engine::prepare_stop`](super::Engine::prepare_stop).
    pub(in crate::engine) fn prepare_stop(&mut self) -> bool {
        let (me, now_us, table) = (self.facts.me, self.facts.now.mono_us, self.facts.table.clone());
        let others = table.live_members().map(|member| member.node);
        let mut others: Vec<NodeId> = others.filter(|&node| node != me && self.peers.linked(node)).collect();
        let leads = self.led_with_others() > 0;
        let stop = self.stop.get_or_insert_default();
        if others.is_empty() || !table.is_live(me) {
            return true;
        }
        let Some(confirmed) = stop.confirmed.as_mut().filter(|it| it.term == self.peers.term) else {
            if now_us >= stop.report_due_us {
                stop.report_due_us = now_us + REPORT_REPEAT_US;
                self.report(Report::Stop);
            }
            return false;
        };
        if leads || table.version < confirmed.version {
            return false;
        }
        let installed_us = *confirmed.installed_us.get_or_insert(now_us);
        others.retain(|&node| {
            let has_table = self.peers.get(node).is_some_and(|peer| peer.table_version >= confirmed.version);
            !has_table || self.peers.answered_us(node) < installed_us
        });
        others.iter().for_each(|&node| self.peers.send_heartbeat_now(node));
        others.is_empty()
    }

    /// The controller at `from` has answered the report. This node's own one still answers for a moment after another
    /// node was elected.
    pub(in crate::engine) fn stop_confirmed(&mut self, from: NodeId, version: TableVersion) {
        if let Some(stop) = self.stop.as_mut().filter(|_| self.peers.leader == Some(from)) {
            stop.confirmed = Some(Confirmation { term: self.peers.term, version, installed_us: None });
        }
    }

    /// See [`Engine::led_with_others`](super::Engine::led_with_others).
    pub(in crate::engine) fn led_with_others(&self) -> usize {
        let (me, table) = (self.facts.me, &self.facts.table);
        let is_heir = |node: NodeId| node != me && self.peers.linked(node);
        let led = table.partitions.iter().filter(|held| held.primary == me);
        let partitions = led.filter(|held| held.isr.iter().copied().any(is_heir)).count();
        partitions + usize::from(self.leading && table.live_members().any(|member| is_heir(member.node)))
    }
}
