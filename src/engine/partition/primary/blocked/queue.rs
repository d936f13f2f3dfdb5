//! The operations of a partition that wait, by key and in the order of their arrival.

use super::waking::Presence;
use crate::engine::ids::NodeId;
use crate::engine::op::OwnedOp;
use crate::engine::partition::primary::ReplyTo;
use crate::engine::store::EntryKind;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// An operation's place in the order of arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    /// When its client sent it, on this node's boot-time clock. That may have been before this machine started.
    arrived_us: i64,
    number: u64,
}

impl Position {
    const FIRST: Position = Position { arrived_us: i64::MIN, number: 0 };
    const LAST: Position = Position { arrived_us: i64::MAX, number: u64::MAX };
}

/// An operation that waits.
#[derive(Debug)]
pub(super) struct BlockedOp {
    pub reply_to: ReplyTo,
    pub op: OwnedOp,
    pub deadline_us: u64,
    /// The hashes of the keys that it waits for.
    pub keys: SmallVec<[u64; 1]>,
    /// The kind of collection that it pops from; `None` if it waits for a lock.
    pub pops: Option<EntryKind>,
    /// Whether the node of its client is known to run.
    pub presence: Presence,
    /// When it is looked at again, though no key of its was written.
    pub again_us: u64,
}

/// The hash of a key, and the number of the kind of collection that is awaited there.
type Line = (u64, Option<u8>);

fn line(key: u64, pops: Option<EntryKind>) -> Line {
    (key, pops.map(|kind| kind as u8))
}

/// The operations of a partition that wait for keys.
#[derive(Debug, Default)]
pub(in crate::engine::partition::primary) struct Blocked {
    pub(super) ops: BTreeMap<Position, BlockedOp>,
    next_number: u64,
    /// A key has a line for each kind, so that no operation holds up those that wait for another.
    lines: BTreeSet<(Line, Position)>,
    /// The operations of other nodes, by node and its number for them.
    forwarded: BTreeMap<(NodeId, u64), Position>,
    /// Keys that were written since their operations ran.
    pub(super) written: VecDeque<u64>,
    /// No operation is looked at again before this.
    due_us: u64,
}

impl Blocked {
    /// A position after those of all operations that arrived no later.
    pub(super) fn new_position(&mut self, arrived_us: i64) -> Position {
        self.next_number += 1;
        Position { arrived_us, number: self.next_number }
    }

    pub(super) fn push(&mut self, position: Position, blocked: BlockedOp) {
        self.lines.extend(blocked.keys.iter().map(|&key| (line(key, blocked.pops), position)));
        if let ReplyTo::Node(node, id) = blocked.reply_to {
            self.forwarded.insert((node, id), position);
        }
        self.due_us = self.due_us.min(blocked.again_us);
        self.ops.insert(position, blocked);
    }

    pub(super) fn remove(&mut self, position: Position) -> Option<BlockedOp> {
        let blocked = self.ops.remove(&position)?;
        for &key in &blocked.keys {
            self.lines.remove(&(line(key, blocked.pops), position));
        }
        if let ReplyTo::Node(node, id) = blocked.reply_to {
            self.forwarded.remove(&(node, id));
        }
        Some(blocked)
    }

    /// The operations that wait for this kind of collection at a key, or for a lock, in order.
    pub(super) fn line(&self, key: u64, pops: Option<EntryKind>) -> impl Iterator<Item = Position> + '_ {
        let line = line(key, pops);
        self.lines.range((line, Position::FIRST)..=(line, Position::LAST)).map(|&(_, position)| position)
    }

    /// The operation that `node` has forwarded under this number.
    pub(super) fn forwarded(&self, node: NodeId, id: u64) -> Option<Position> {
        self.forwarded.get(&(node, id)).copied()
    }

    /// Notes that a key was written; `None` stands for all keys.
    pub(in crate::engine::partition::primary) fn note_written(&mut self, key: Option<u64>) {
        let Some(key) = key else {
            return self.written.extend(self.lines.iter().map(|&((key, _), _)| key));
        };
        if self
            .lines
            .range(((key, None), Position::FIRST)..)
            .next()
            .is_some_and(|&((next, _), _)| next == key)
        {
            self.written.push_back(key);
        }
    }

    /// Has the lines of an operation served again, as if its keys were written.
    pub(super) fn note_keys_of(&mut self, position: Position) {
        self.written.extend(self.ops.get(&position).into_iter().flat_map(|blocked| &blocked.keys));
    }

    /// Has the lines of a pop that has ended served again: elements may have been kept for it.
    pub(super) fn note_ended(&mut self, ended: &BlockedOp) {
        if ended.pops.is_some() {
            ended.keys.iter().for_each(|&key| self.note_written(Some(key)));
        }
    }

    /// Has an operation looked at again at this time, or earlier.
    pub(super) fn look_again(&mut self, position: Position, at_us: u64) {
        if let Some(blocked) = self.ops.get_mut(&position) {
            blocked.again_us = blocked.again_us.min(at_us);
            self.due_us = self.due_us.min(at_us);
        }
    }

    /// The operations that are looked at again now.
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
