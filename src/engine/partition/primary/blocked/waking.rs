//! Which waiting pop gets an element. An element that is popped for a client of a dead node is lost, and links are given
//! up only after seconds. So the primary first asks that node ([`Message::Wake`]), and pops when it has answered
//! ([`Message::Claim`]). Meanwhile the element is kept from later pops that wait.

use super::queue::{Blocked, BlockedOp, Position};
use crate::engine::command::Sources;
use crate::engine::ids::NodeId;
use crate::engine::lane::LaneState;
use crate::engine::message::Message;
use crate::engine::partition::primary::{Context, ReplyTo};
use crate::engine::store::EntryKind;
use smallvec::SmallVec;

/// How long an element is kept for a node that doesn't answer.
const KEPT_US: u64 = 250_000;
/// How long an answer counts, while earlier pops wait for theirs.
const CLAIMED_US: u64 = 100_000;
/// The pause before a silent node is asked again.
const ASK_AGAIN_US: u64 = 1_000_000;
/// Pops of one key whose nodes are asked at the same time.
const ASKED_MAX: usize = 64;

/// Whether the node of a pop's client is known to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    /// It wasn't asked.
    Unknown,
    /// It was asked because of this key. Elements are kept for it until this time.
    Asked { key: u64, until_us: u64 },
    /// It hasn't answered in time: later pops go first. It isn't asked again before this time.
    Silent { until_us: u64 },
    /// It counts as running until this time.
    Claimed { until_us: u64 },
}

impl Presence {
    /// Of a node that was heard just now.
    pub(super) fn heard(now_us: u64) -> Presence {
        Presence::Claimed { until_us: now_us + CLAIMED_US }
    }
}

impl BlockedOp {
    /// Whether an element may be popped for it now.
    fn is_present(&self, now_us: u64) -> bool {
        !matches!(self.reply_to, ReplyTo::Node(..))
            || matches!(self.presence, Presence::Claimed { until_us } if now_us < until_us)
    }
}

/// The kind of the collection at the key with this hash, and the number of its elements.
fn collection(cx: &Context<'_>, key: u64) -> Option<(EntryKind, usize)> {
    let mut found = None;
    cx.copy.shard.with_hash(&cx.lane.memory.arena, key, |entry| {
        let kind = entry.value.kind();
        found = entry.value.collection(kind).map(|collection| (kind, collection.len()));
    });
    found
}

impl Blocked {
    /// Whether a key has elements that pops wait for: a new pop has to queue behind them.
    pub(super) fn is_kept(&self, cx: &Context<'_>, key: u64) -> bool {
        collection(cx, key).is_some_and(|(kind, _)| self.line(key, Some(kind)).next().is_some())
    }

    /// The pop that may take from a key now. If the next one in line can't yet, asks the nodes of as many pops as there
    /// are elements.
    pub(super) fn next_pop(&mut self, cx: &mut Context<'_>, key: u64) -> Option<Position> {
        let (kind, elements) = collection(cx, key)?;
        let now_us = cx.lane.facts.now.mono_us;
        let (mut kept, mut asked) = (0, SmallVec::<[(Position, Presence); 4]>::new());
        let mut next = None;
        for position in self.line(key, Some(kind)) {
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
                    asked.push((position, Presence::Asked { key, until_us: now_us + KEPT_US }));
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

    /// Asks the node of a pop whether its client still waits.
    fn ask(&mut self, lane: &mut LaneState, position: Position, presence: Presence) {
        let Some(blocked) = self.ops.get_mut(&position) else { return };
        if let ReplyTo::Node(node, id) = blocked.reply_to {
            lane.outbox.send(node, &Message::Wake { id });
        }
        blocked.presence = presence;
        if let Presence::Asked { until_us, .. } | Presence::Silent { until_us } = presence {
            self.look_again(position, until_us);
        }
    }

    /// `node` has answered for the operation with this number. Returns false if that doesn't wait here.
    pub(super) fn claim(&mut self, node: NodeId, id: u64, now_us: u64) -> bool {
        let Some(position) = self.forwarded(node, id) else { return false };
        let Some(blocked) = self.ops.get_mut(&position) else { return false };
        // As in Redis, it takes from the key that was written first.
        if let Presence::Asked { key, .. } = std::mem::replace(&mut blocked.presence, Presence::heard(now_us))
        {
            self.written.push_back(key);
        }
        self.note_keys_of(position);
        true
    }

    /// Looks at a pop that may still wait: its node may have been silent for too long, or it couldn't run before.
    pub(super) fn look_at_pop(&mut self, lane: &mut LaneState, position: Position) {
        let Some(blocked) = self.ops.get_mut(&position) else { return };
        let (now_us, ends_us) = (lane.facts.now.mono_us, lane.facts.waits_until_us(blocked.deadline_us));
        blocked.again_us = ends_us;
        match (blocked.presence, blocked.reply_to) {
            (Presence::Asked { until_us, .. } | Presence::Silent { until_us }, _) if now_us < until_us => {
                self.look_again(position, until_us);
            }
            (Presence::Asked { .. }, ReplyTo::Node(node, _)) => self.pass_over(lane, node),
            _ => {}
        }
        self.look_again(position, ends_us);
        self.note_keys_of(position);
    }

    /// Lets other pops go before all those of a silent node, each until the node answers for it. Otherwise an element would
    /// be kept for one after the other.
    fn pass_over(&mut self, lane: &mut LaneState, node: NodeId) {
        let now_us = lane.facts.now.mono_us;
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

    /// Where a pop whose time is up may still take from: a key with more elements than there are pops before it.
    pub(super) fn last_chance(&self, cx: &Context<'_>, position: Position) -> Sources {
        let present = self.ops.get(&position).filter(|blocked| blocked.is_present(cx.lane.facts.now.mono_us));
        let Some(BlockedOp { keys, pops, .. }) = present else { return Sources::None };
        let has_enough = |&&key: &&u64| {
            collection(cx, key).is_some_and(|(kind, elements)| {
                Some(kind) == *pops && self.line(key, *pops).take(elements).any(|other| other == position)
            })
        };
        keys.iter().find(has_enough).map_or(Sources::None, |&key| Sources::Only(key))
    }
}
