//! The queues of a partition's blocked operations, by key and in order of arrival.

use super::wakeup::Presence;
use crate::partition::primary::ReplyTo;
use ringdove_commands::op::OwnedOp;
use ringdove_core::ids::NodeId;
use ringdove_store::EntryKind;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// An operation's position in the order of arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    /// When the operation arrived, on this node's boot-time clock. Negative if that was before this machine started.
    arrived_us: i64,
    number: u64,
}

impl Position {
    const FIRST: Position = Position { arrived_us: i64::MIN, number: 0 };
    const LAST: Position = Position { arrived_us: i64::MAX, number: u64::MAX };
}

/// A blocked operation.
#[derive(Debug)]
pub(super) struct BlockedOp {
    pub reply_to: ReplyTo,
    pub op: OwnedOp,
    pub deadline_us: u64,
    /// The hashes of the keys that the operation waits for.
    pub keys: SmallVec<[u64; 1]>,
    /// The kind of collection that the operation pops from; `None` if it waits for a lock.
    pub pops: Option<EntryKind>,
    /// Whether the client's node is known to be alive.
    pub presence: Presence,
    /// When the operation is checked again, even if none of its keys is written.
    pub again_us: u64,
}

/// Identifies a queue: the hash of a key, and the kind of collection awaited there (`None` for a lock).
type WaitQueue = (u64, Option<u8>);

fn wait_queue(key: u64, pops: Option<EntryKind>) -> WaitQueue {
    (key, pops.map(|kind| kind as u8))
}

/// The operations of a partition that wait for keys.
#[derive(Debug, Default)]
pub(in crate::partition::primary) struct Blocked {
    pub(super) ops: BTreeMap<Position, BlockedOp>,
    next_number: u64,
    /// Each key has one queue per kind, so that an operation never delays operations that wait for a different kind.
    wait_queues: BTreeSet<(WaitQueue, Position)>,
    /// Operations forwarded by other nodes, by node and that node's id for the operation.
    forwarded: BTreeMap<(NodeId, u64), Position>,
    /// The keys that have been written since the operations that wait for them last ran.
    pub(super) written: VecDeque<u64>,
    /// No operation's timer expires before this time.
    due_us: u64,
}

impl Blocked {
    /// Returns a position after all operations that arrived at or before `arrived_us`.
    pub(super) fn new_position(&mut self, arrived_us: i64) -> Position {
        self.next_number += 1;
        Position { arrived_us, number: self.next_number }
    }

    pub(super) fn push(&mut self, position: Position, blocked: BlockedOp) {
        self.wait_queues.extend(blocked.keys.iter().map(|&key| (wait_queue(key, blocked.pops), position)));
        if let ReplyTo::Node(node, id) = blocked.reply_to {
            self.forwarded.insert((node, id), position);
        }
        self.due_us = self.due_us.min(blocked.again_us);
        self.ops.insert(position, blocked);
    }

    pub(super) fn remove(&mut self, position: Position) -> Option<BlockedOp> {
        let blocked = self.ops.remove(&position)?;
        for &key in &blocked.keys {
            self.wait_queues.remove(&(wait_queue(key, blocked.pops), position));
        }
        if let ReplyTo::Node(node, id) = blocked.reply_to {
            self.forwarded.remove(&(node, id));
        }
        Some(blocked)
    }

    /// The operations that wait for this kind of collection at a key, or for a lock, in order.
    pub(super) fn wait_queue(
        &self,
        key: u64,
        pops: Option<EntryKind>,
    ) -> impl Iterator<Item = Position> + '_ {
        let wait_queue = wait_queue(key, pops);
        self.wait_queues
            .range((wait_queue, Position::FIRST)..=(wait_queue, Position::LAST))
            .map(|&(_, position)| position)
    }

    /// The position of the operation that `node` forwarded with this id.
    pub(super) fn forwarded(&self, node: NodeId, id: u64) -> Option<Position> {
        self.forwarded.get(&(node, id)).copied()
    }

    /// Notes that a key was written; `None` stands for all keys.
    pub(in crate::partition::primary) fn note_written(&mut self, key: Option<u64>) {
        let Some(key) = key else {
            return self.written.extend(self.wait_queues.iter().map(|&((key, _), _)| key));
        };
        if self
            .wait_queues
            .range(((key, None), Position::FIRST)..)
            .next()
            .is_some_and(|&((next, _), _)| next == key)
        {
            self.written.push_back(key);
        }
    }

    /// Schedules an operation's queues to be served again, as if its keys had been written.
    pub(super) fn note_keys_of(&mut self, position: Position) {
        self.written.extend(self.ops.get(&position).into_iter().flat_map(|blocked| &blocked.keys));
    }

    /// Schedules the queues of a finished pop to be served again, because elements may have been reserved for it.
    pub(super) fn note_ended(&mut self, ended: &BlockedOp) {
        if ended.pops.is_some() {
            ended.keys.iter().for_each(|&key| self.note_written(Some(key)));
        }
    }

    /// Schedules an operation to be checked again no later than `at_us`.
    pub(super) fn schedule_recheck(&mut self, position: Position, at_us: u64) {
        if let Some(blocked) = self.ops.get_mut(&position) {
            blocked.again_us = blocked.again_us.min(at_us);
            self.due_us = self.due_us.min(at_us);
        }
    }

    /// Returns the operations whose timers have expired.
    pub(super) fn take_due(&mut self, now_us: u64) -> Vec<Position> {
        if now_us < self.due_us {
            return Vec::new();
        }
        let (due, later): (Vec<_>, Vec<_>) =
            self.ops.iter().partition(|(_, blocked)| blocked.again_us <= now_us);
        self.due_us = later.iter().map(|(_, blocked)| blocked.again_us).min().unwrap_or(u64::MAX);
        due.into_iter().map(|(&position, _)| position).collect()
    }
}
