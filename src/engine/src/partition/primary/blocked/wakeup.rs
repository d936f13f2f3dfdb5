//! Decides which blocked pop (a waiting command such as `BLPOP`) gets an element.
//!
//! An element that is popped for a client of a dead node is lost, and a dead link takes seconds to detect. The primary
//! therefore first asks the client's node ([`Message::Wake`]), and pops only when that node has answered
//! ([`Message::Claim`]). Meanwhile the element is reserved, so that later blocked pops cannot take it.

use super::queue::{Blocked, BlockedOp, Position};
use crate::lane::LaneState;
use crate::message::Message;
use crate::partition::primary::{Context, ReplyTo};
use ringdove_commands::command::Sources;
use ringdove_core::ids::NodeId;
use ringdove_store::EntryKind;
use smallvec::SmallVec;

/// How long an element stays reserved for a node that does not answer.
const RESERVED_US: u64 = 250_000;
/// How long a node's confirmation that its client still waits stays valid. The pop may not run at once, because pops
/// ahead of it may still be unconfirmed.
const CLAIMED_US: u64 = 100_000;
/// The pause before `Message::Wake` is sent again to a node that did not answer.
const ASK_AGAIN_US: u64 = 1_000_000;
/// The maximum number of pops per key for which elements are reserved while their clients' nodes are asked to confirm.
const ASKED_MAX: usize = 64;

/// Whether the node of a pop's client is known to be alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    /// The node has not been asked whether its client still waits.
    Unknown,
    /// The node was asked because `key` has elements. They are reserved for the pop until `until_us`.
    Asked { key: u64, until_us: u64 },
    /// The node did not answer in time, so later pops go first. It is not asked again before `until_us`.
    Silent { until_us: u64 },
    /// The node is considered alive until `until_us`.
    Claimed { until_us: u64 },
}

impl Presence {
    /// The presence of a node that was just heard from.
    pub(super) fn heard(now_us: u64) -> Presence {
        Presence::Claimed { until_us: now_us + CLAIMED_US }
    }
}

impl BlockedOp {
    /// Whether an element may be popped for this operation now: its client is local, or its node has answered recently.
    fn is_present(&self, now_us: u64) -> bool {
        !matches!(self.reply_to, ReplyTo::Node(..))
            || matches!(self.presence, Presence::Claimed { until_us } if now_us < until_us)
    }
}

/// The kind of the collection at the key with this hash, and the number of its elements.
fn collection(cx: &Context<'_>, key: u64) -> Option<(EntryKind, usize)> {
    let mut found = None;
    cx.replica.shard.with_hash(&cx.lane.memory.arena, key, |entry| {
        let kind = entry.value.kind();
        found = entry.value.collection(kind).map(|collection| (kind, collection.len()));
    });
    found
}

impl Blocked {
    /// Whether the key's elements are reserved for blocked pops, so that a new pop has to queue behind them.
    pub(super) fn is_reserved(&self, cx: &Context<'_>, key: u64) -> bool {
        collection(cx, key).is_some_and(|(kind, _)| self.wait_queue(key, Some(kind)).next().is_some())
    }

    /// Returns the blocked pop that may take an element from `key` now. A pop from another node must first be
    /// confirmed, so this method asks that node whether the client still waits. It asks for the pops at the front of
    /// the queue, one pop per available element.
    pub(super) fn next_pop(&mut self, cx: &mut Context<'_>, key: u64) -> Option<Position> {
        let (kind, elements) = collection(cx, key)?;
        let now_us = cx.lane.view.now.mono_us;
        let (mut kept, mut asked) = (0, SmallVec::<[(Position, Presence); 4]>::new());
        let mut next = None;
        for position in self.wait_queue(key, Some(kind)) {
            let Some(blocked) = self.ops.get(&position) else { continue };
            match blocked.presence {
                Presence::Silent { until_us } => {
                    if now_us >= until_us {
                        asked.push((position, Presence::Silent { until_us: now_us + ASK_AGAIN_US }));
                    }
                    continue;
                }
                _ if blocked.is_present(now_us) && kept == 0 => next = Some(position),
                Presence::Unknown | Presence::Claimed { .. } if !blocked.is_present(now_us) => {
                    asked.push((position, Presence::Asked { key, until_us: now_us + RESERVED_US }));
                }
                _ => {}
            }
            kept += 1;
            if next.is_some() || kept >= elements.min(ASKED_MAX) {
                break;
            }
        }
        asked.into_iter().for_each(|(position, presence)| self.ask(cx.lane, position, presence));
        next
    }

    /// Asks the node that forwarded a pop whether the client still waits.
    fn ask(&mut self, lane: &mut LaneState, position: Position, presence: Presence) {
        let Some(blocked) = self.ops.get_mut(&position) else { return };
        if let ReplyTo::Node(node, id) = blocked.reply_to {
            lane.outbox.send(node, &Message::Wake { id });
        }
        blocked.presence = presence;
        if let Presence::Asked { until_us, .. } | Presence::Silent { until_us } = presence {
            self.schedule_recheck(position, until_us);
        }
    }

    /// Handles the confirmation from `node` that the client of operation `id` still waits. Returns false if that
    /// operation is not blocked here.
    pub(super) fn claim(&mut self, node: NodeId, id: u64, now_us: u64) -> bool {
        let Some(position) = self.forwarded(node, id) else { return false };
        let Some(blocked) = self.ops.get_mut(&position) else { return false };
        // As in Redis, the pop takes from the key that was written first.
        if let Presence::Asked { key, .. } = std::mem::replace(&mut blocked.presence, Presence::heard(now_us))
        {
            self.written.push_back(key);
        }
        self.note_keys_of(position);
        true
    }

    /// Checks a pop that is due for a recheck but has not timed out. Either the client's node has not answered in time,
    /// or the pop could not run earlier.
    pub(super) fn recheck_pop(&mut self, lane: &mut LaneState, position: Position) {
        let Some(blocked) = self.ops.get_mut(&position) else { return };
        let (now_us, ends_us) = (lane.view.now.mono_us, lane.view.waits_until_us(blocked.deadline_us));
        blocked.again_us = ends_us;
        match (blocked.presence, blocked.reply_to) {
            (Presence::Asked { until_us, .. } | Presence::Silent { until_us }, _) if now_us < until_us => {
                self.schedule_recheck(position, until_us);
            }
            (Presence::Asked { .. }, ReplyTo::Node(node, _)) => self.skip_silent_node(lane, node),
            _ => {}
        }
        self.schedule_recheck(position, ends_us);
        self.note_keys_of(position);
    }

    /// Lets other pops overtake all pops of a silent node, until the node answers for each of them. Otherwise an
    /// element would be reserved for each of that node's pops in turn.
    fn skip_silent_node(&mut self, lane: &mut LaneState, node: NodeId) {
        let now_us = lane.view.now.mono_us;
        let is_passed = |blocked: &BlockedOp| {
            matches!(blocked.reply_to, ReplyTo::Node(from, _) if from == node)
                && blocked.pops.is_some()
                && !blocked.is_present(now_us)
                && !matches!(blocked.presence, Presence::Silent { .. })
        };
        let passed = self.ops.iter().filter(|(_, blocked)| is_passed(blocked));
        for position in passed.map(|(&position, _)| position).collect::<Vec<_>>() {
            self.ask(lane, position, Presence::Silent { until_us: now_us + ASK_AGAIN_US });
            self.note_keys_of(position);
        }
    }

    /// The key from which a timed-out pop may still take an element: one that has more elements than there are pops
    /// ahead of it.
    pub(super) fn sources_at_timeout(&self, cx: &Context<'_>, position: Position) -> Sources {
        let present = self.ops.get(&position).filter(|blocked| blocked.is_present(cx.lane.view.now.mono_us));
        let Some(BlockedOp { keys, pops, .. }) = present else { return Sources::None };
        let has_enough = |&&key: &&u64| {
            collection(cx, key).is_some_and(|(kind, elements)| {
                Some(kind) == *pops
                    && self.wait_queue(key, *pops).take(elements).any(|other| other == position)
            })
        };
        keys.iter().find(has_enough).map_or(Sources::None, |&key| Sources::Only(key))
    }
}
