//! Gracefully stops a node that will return with its data directory.
//!
//! 1. The node reports that it is stopping. The controller hands its partitions to other members, and confirms the
//!    table version from which the node is no longer needed.
//! 2. Once the node has that table, every other member must have it too, and must answer a heartbeat. The answer
//!    arrives after all operations that the member has forwarded here. The heartbeat tells the new primaries that this
//!    node serves no more reads, so that their writes don't wait for its leases to expire.

use super::Node;
use crate::controller::Report;
use ringdove_core::ids::{NodeId, TableVersion};

/// How often the report is repeated. The interval is short because a stopping leader is replaced, and its successor
/// needs the report.
const REPORT_REPEAT_US: u64 = 50_000;

/// State of a node that stops.
#[derive(Debug, Default)]
pub(super) struct Stop {
    report_due_us: u64,
    /// The Raft term of the leader that confirmed the stop, and the confirmed table version. A confirmation only counts
    /// in its term, because the next leader doesn't know of the stop.
    confirmed: Option<(u64, TableVersion)>,
    /// The time and table version at which this node had handed everything over.
    relieved: Option<(u64, TableVersion)>,
}

impl Node {
    /// See [`Engine::prepare_stop`](super::Engine::prepare_stop).
    pub(crate) fn prepare_stop(&mut self) -> usize {
        let (me, now_us, table) = (self.view.me, self.view.now.mono_us, self.view.table.clone());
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

    /// Records that the controller on `from` has confirmed the stop. A confirmation from this node's own controller is
    /// ignored, because another node has to become leader first.
    pub(crate) fn stop_confirmed(&mut self, from: NodeId, version: TableVersion) {
        if let Some(stop) = self.stop.as_mut().filter(|_| from != self.view.me) {
            stop.confirmed = Some((self.peers.term, version));
        }
    }
}
