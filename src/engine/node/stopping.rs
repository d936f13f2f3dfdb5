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
    /// The Raft term of the leader that has confirmed, and the version. The next leader doesn't know of the stop.
    confirmed: Option<(u64, TableVersion)>,
    /// Since when this node has led nothing, and by which version of the table.
    relieved: Option<(u64, TableVersion)>,
}

impl Node {
    /// See [`Engine::prepare_stop`](super::Engine::prepare_stop).
    pub(in crate::engine) fn prepare_stop(&mut self) -> usize {
        let (me, now_us, table) = (self.facts.me, self.facts.now.mono_us, self.facts.table.clone());
        let others = table.live_members().map(|member| member.node);
        let mut others: Vec<NodeId> = others.filter(|&node| node != me && self.peers.linked(node)).collect();
        let stop = self.stop.get_or_insert_default();
        if others.is_empty() || !table.is_live(me) {
            return 0;
        }
        let has_heir = |isr: &[NodeId]| isr.iter().any(|node| others.contains(node));
        let led = table.partitions.iter().filter(|held| held.primary == me && has_heir(&held.isr)).count();
        let confirmed = stop.confirmed.filter(|&(term, _)| term == self.peers.term);
        let lacks_table = confirmed.is_none_or(|(_, version)| table.version < version);
        let left = led + usize::from(self.leading) + usize::from(lacks_table);
        if left > 0 {
            stop.relieved = None;
            if confirmed.is_none() && now_us >= stop.report_due_us {
                stop.report_due_us = now_us + REPORT_REPEAT_US;
                self.report(Report::Stop);
            }
            return left + others.len();
        }
        let (since_us, version) = *stop.relieved.get_or_insert((now_us, table.version));
        others.retain(|&node| {
            let has_table = self.peers.get(node).is_some_and(|peer| peer.table_version >= version);
            !has_table || self.peers.answered_us(node) < since_us
        });
        others.iter().for_each(|&node| self.peers.send_heartbeat_now(node));
        others.len()
    }

    /// The controller at `from` has answered the report. This node's own one doesn't count: another node has to lead.
    pub(in crate::engine) fn stop_confirmed(&mut self, from: NodeId, version: TableVersion) {
        if let Some(stop) = self.stop.as_mut().filter(|_| from != self.facts.me) {
            stop.confirmed = Some((self.peers.term, version));
        }
    }
}
