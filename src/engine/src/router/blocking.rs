//! The forwarded operations that may block, such as `BLPOP`. Thousands of them may stay in flight for hours, so they are
//! indexed: a timer or a closed connection visits only the operations that it concerns.

use super::Forwarded;
use crate::waiting::{ByReceiver, Gone, ReplyTo};
use ringdove_core::hashed_map::HashedMap;
use ringdove_core::ids::NodeId;
use ringdove_core::small_map::SmallMap;
use std::collections::BTreeSet;

/// The operations by their ids. The indexes rely on `reply_to`, `to` and `deadline_us`, which never change.
#[derive(Debug, Default)]
pub(super) struct Blocking {
    ops: HashedMap<Forwarded>,
    by_receiver: ByReceiver<u64>,
    deadlines: BTreeSet<(u64, u64)>,
    /// The operations that were sent to each node. No set is empty.
    by_node: SmallMap<NodeId, BTreeSet<u64>>,
}

impl Blocking {
    pub fn len(&self) -> usize {
        self.ops.len()
    }

    #[cold]
    pub fn insert(&mut self, id: u64, forwarded: Forwarded) -> &Forwarded {
        self.by_receiver.insert(forwarded.reply_to, id);
        self.deadlines.insert((forwarded.deadline_us, id));
        self.by_node.entry(forwarded.to).or_default().insert(id);
        self.ops.entry(id).or_insert(forwarded)
    }

    pub fn remove(&mut self, id: u64) -> Option<Forwarded> {
        let forwarded: Forwarded = self.ops.remove(&id)?;
        self.by_receiver.remove(forwarded.reply_to, id);
        self.deadlines.remove(&(forwarded.deadline_us, id));
        if self.by_node.get_mut(&forwarded.to).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
            self.by_node.remove(&forwarded.to);
        }
        Some(forwarded)
    }

    pub fn get(&self, id: u64) -> Option<&Forwarded> {
        self.ops.get(&id)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut Forwarded> {
        self.ops.values_mut()
    }

    /// The nodes that have yet to answer.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.by_node.keys().copied()
    }

    pub fn sent_to(&self, node: NodeId) -> Vec<u64> {
        self.by_node.get(&node).into_iter().flatten().copied().collect()
    }

    pub fn overdue(&self, now_us: u64) -> Vec<u64> {
        let timed_out = self.deadlines.range(..(now_us, 0)).map(|&(_, id)| id);
        timed_out.filter(|id| self.ops[id].overdue_us() <= now_us).collect()
    }

    /// Whether an operation belongs to the local connection `sink`.
    pub fn has_any_of(&self, sink: u64) -> bool {
        !self.by_receiver.select(&Gone::Local { sink, numbers: 0..u64::MAX }).is_empty()
    }

    /// The operation whose reply goes to `reply_to`, with its id.
    pub fn find(&self, reply_to: ReplyTo) -> Option<(u64, &Forwarded)> {
        self.by_receiver.get(reply_to).map(|id| (id, &self.ops[&id]))
    }

    /// Marks operations as cancelled. Returns the id of each, with the node that it was sent to.
    pub fn cancel(&mut self, gone: &Gone) -> Vec<(NodeId, u64)> {
        let cancel = |id: u64| {
            let forwarded: &mut Forwarded = self.ops.get_mut(&id)?;
            forwarded.is_cancelled = true;
            Some((forwarded.to, id))
        };
        self.by_receiver.select(gone).into_iter().filter_map(cancel).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::router::ANSWER_US;
    use ringdove_commands::op::EncodedOp;
    use ringdove_core::outcome::RequestId;

    #[test]
    fn each_index_finds_only_its_operations_and_forgets_them() {
        let local = |sink, number| ReplyTo::Local(RequestId { sink, number });
        let (mut blocking, [a, b, origin]) = (Blocking::default(), [1, 2, 3].map(NodeId));
        let all = [(local(7, 5), a), (local(7, 0), b), (local(8, 0), a), (ReplyTo::Node(origin, 7), a)];
        for (id, (reply_to, to)) in (0..).zip(all) {
            blocking.insert(id, Forwarded::new(reply_to, EncodedOp(&[0; 16]).to_owned(), to, 0..100 - id));
        }
        assert_eq!(blocking.cancel(&Gone::Local { sink: 7, numbers: 0..5 }), [(b, 1)]);
        assert_eq!(blocking.cancel(&Gone::Local { sink: 7, numbers: 0..u64::MAX }), [(a, 0), (b, 1)]);
        assert_eq!(blocking.cancel(&Gone::Forwarded(origin, 6)), []);
        assert_eq!(blocking.cancel(&Gone::Node(origin)), [(a, 3)]);
        assert!(blocking.has_any_of(8) && !blocking.has_any_of(6));
        assert_eq!((blocking.sent_to(a), blocking.overdue(ANSWER_US + 98)), (vec![0, 2, 3], vec![3, 2]));
        assert!((0..4).all(|id| blocking.remove(id).is_some()));
        assert!(blocking.nodes().count() == 0 && blocking.deadlines.is_empty() && !blocking.has_any_of(8));
    }
}
