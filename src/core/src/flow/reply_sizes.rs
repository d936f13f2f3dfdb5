//! Predicts the lengths of the replies that other nodes will send, so that the budget has room when those replies arrive.
//!
//! Each client has an [`Estimate`] for each of its commands, which begins as a copy of the node's estimate for that command. A command
//! that is new to the node is expected to return values like those that the node's clients have written.
//!
//! An inherited estimate may be wrong for the client's keys, in either direction. Until the client has replies of its own, a [`guess`]
//! therefore bounds the harm:
//!
//! - A command whose reply cannot be withheld counts as at least the guess for its client's pace. Each reply halves that length.
//! - A narrow command is charged at most the guess for [`FEW_VALUES_MAX`] values.
//! - A wide command is charged the guess if the node has no estimate.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// A command that reads more values than this is *wide*. Its reply is predicted from the number of those values.
pub const FEW_VALUES_MAX: usize = 8;
/// The limit on a prediction for a wide command.
const WIDE_BYTES_MAX: usize = 16 << 20;
/// The guess for one command leaves room for the commands behind it, because it covers at most this many values.
const PACED_VALUES_MAX: usize = 32;
/// A higher average in the first reply to a wide command may come from a single large value.
const BELIEVED_BYTES_MAX: u32 = 256 << 10;
/// The number of the node's estimates. Commands whose names have the same hash share an estimate.
const SLOTS: usize = 1 << 10;
/// The node learns from this many of every 256 replies to a client's command, because all threads share its estimates.
const SAMPLES: u64 = 8;

/// The assumed length of this many unknown values. Most guesses are far too high, so several must fit into the budget.
const fn guess(values: usize) -> usize {
    (32 << 10) * if values < 64 { values } else { 64 }
}

/// The length of a reply, or of each value in the reply to a wide command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Estimate {
    /// The second longest of the recent lengths, so that a single large value changes no prediction.
    likely: u32,
    longest: u32,
}

impl Estimate {
    /// The estimate after a further length. Unless the estimate `is_own`, it is a mere assumption, which a shorter length replaces.
    #[inline]
    fn after(self, bytes: usize, is_own: bool) -> Estimate {
        let bytes: u32 = bytes.try_into().unwrap_or(u32::MAX);
        let Estimate { likely, longest } = if is_own { self } else { Estimate::default() };
        Estimate {
            likely: bytes.min(self.longest).max(likely - likely / 4),
            longest: bytes.max(longest - longest / 8),
        }
    }

    /// The likely length of a reply. `values` is 0 unless the command is wide.
    #[inline]
    fn of(self, values: usize) -> usize {
        let likely = self.likely as usize;
        if values == 0 { likely } else { likely.saturating_mul(values).min(WIDE_BYTES_MAX) }
    }
}

/// An estimate that threads share. A length that is noted at the same time as another may be lost.
#[derive(Debug, Default)]
struct Slot(AtomicU64);

impl Slot {
    fn get(&self) -> Option<Estimate> {
        let bits: u64 = self.0.load(Relaxed);
        (bits != 0).then_some(Estimate { likely: bits as u32, longest: (bits >> 32) as u32 })
    }

    fn note(&self, bytes: usize, assumed: Estimate) {
        let old: Option<Estimate> = self.get();
        let new: Estimate = old.unwrap_or(assumed).after(bytes.max(1), old.is_some());
        if old != Some(new) {
            self.0.store(u64::from(new.longest) << 32 | u64::from(new.likely), Relaxed);
        }
    }
}

/// The estimates of a node.
#[derive(Debug)]
pub(super) struct RecentReplies {
    commands: Box<[Slot]>,
    /// The length of the requests that add data.
    written: Slot,
}

impl Default for RecentReplies {
    fn default() -> RecentReplies {
        RecentReplies { commands: (0..SLOTS).map(|_| Slot::default()).collect(), written: Slot::default() }
    }
}

impl RecentReplies {
    fn slot(&self, Kind { name, is_wide }: Kind) -> &Slot {
        let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x9E37_79B1);
        &self.commands[(name.bytes().fold(u32::from(is_wide), mix) >> (u32::BITS - SLOTS.ilog2())) as usize]
    }

    /// The estimate for a command that the node has not seen.
    fn assumed(&self, returns_data: bool) -> Option<Estimate> {
        self.written.get().filter(|_| returns_data)
    }

    fn estimate(&self, kind: Kind, returns_data: bool) -> Option<Estimate> {
        self.slot(kind).get().or_else(|| self.assumed(returns_data))
    }
}

/// The commands that share an estimate.
#[derive(Clone, Copy, Debug)]
struct Kind {
    /// The name in the command table.
    name: &'static str,
    is_wide: bool,
}

impl Kind {
    /// The estimate that the first reply replaces. The average of many values is no single large value, so it is believed at once.
    fn first_estimate(self, assumed: Option<Estimate>) -> Estimate {
        let assumed: Estimate = assumed.unwrap_or_default();
        if self.is_wide { Estimate { longest: BELIEVED_BYTES_MAX, ..assumed } } else { assumed }
    }
}

/// What one client knows of a command.
#[derive(Clone, Copy, Debug)]
struct Entry {
    kind: Kind,
    estimate: Estimate,
    returns_data: bool,
    /// Whether the latest wide command has replied at once, because the node has its keys.
    is_local: bool,
    replies: u64,
}

impl Entry {
    /// Whether the node learns from the next reply.
    fn is_sampled(&self) -> bool {
        self.replies % 256 < SAMPLES
    }
}

/// The predicted length of a reply.
#[derive(Clone, Copy, Debug)]
pub(super) struct Prediction {
    /// The length for which the budget keeps room.
    pub charged: usize,
    /// The length that sets the client's pace.
    pub paced: usize,
}

/// Names a command in [`ReplySizes`].
#[derive(Clone, Copy, Debug)]
pub(super) struct CommandIndex(u16);

/// The estimates of one client. In the methods, `values` is 0 unless the command is wide.
#[derive(Debug, Default)]
pub(super) struct ReplySizes {
    entries: Vec<Entry>,
    node: Option<Arc<RecentReplies>>,
}

impl ReplySizes {
    pub fn new(node: Arc<RecentReplies>) -> ReplySizes {
        ReplySizes { entries: Vec::new(), node: Some(node) }
    }

    /// The charge for the reply to a command that has not begun. Only a wide command is predicted before the client has had to wait for
    /// such a reply, because the node may have all the client's keys.
    pub fn predict(&mut self, name: &'static str, values: usize) -> usize {
        let kind = Kind { name, is_wide: values > 0 };
        match self.position(kind).or_else(|| kind.is_wide.then(|| self.add(kind, true))) {
            Some(at) if !self.entries[at].is_local => self.charged(&self.entries[at], values),
            _ => 0,
        }
    }

    /// Notes that a wide command begins. It counts as local unless [`ReplySizes::expect`] follows.
    pub fn begin_wide(&mut self, name: &'static str) {
        if let Some(at) = self.position(Kind { name, is_wide: true }) {
            self.entries[at].is_local = true;
        }
    }

    #[inline]
    fn charged(&self, entry: &Entry, values: usize) -> usize {
        match self.node.as_ref().filter(|_| entry.replies == 0) {
            None => entry.estimate.of(values),
            Some(_) if values == 0 => entry.estimate.of(0).min(guess(FEW_VALUES_MAX)),
            // The node may have learned more while the client has waited.
            Some(node) => node.estimate(entry.kind, true).map_or(guess(values), |it| it.of(values)),
        }
    }

    /// Notes a command that awaits its reply, and predicts that reply.
    #[inline]
    pub fn expect(&mut self, work: &super::Work, request_bytes: usize) -> (CommandIndex, Prediction) {
        let kind = Kind { name: work.name, is_wide: work.values > 0 };
        let at: usize = self.position(kind).unwrap_or_else(|| self.add(kind, work.returns_data));
        self.entries[at].is_local = false;
        let entry: &Entry = &self.entries[at];
        if entry.is_sampled()
            && !entry.returns_data
            && let Some(node) = &self.node
        {
            node.written.note(request_bytes, Estimate::default());
        }
        let is_guessed: bool =
            entry.replies < u64::from(u32::BITS) && entry.returns_data && !work.is_tentative;
        let first_pace: usize =
            if is_guessed { guess(work.values.clamp(1, PACED_VALUES_MAX)) >> entry.replies } else { 0 };
        let paced: usize = entry.estimate.of(work.values).max(first_pace);
        (CommandIndex(at as u16), Prediction { charged: self.charged(entry, work.values), paced })
    }

    /// Notes the length of a reply.
    #[inline]
    pub fn note(&mut self, index: CommandIndex, reply_bytes: usize, values: usize) {
        let entry: &mut Entry = &mut self.entries[usize::from(index.0)];
        let bytes: usize = reply_bytes.checked_div(values).unwrap_or(reply_bytes);
        if entry.is_sampled()
            && let Some(node) = &self.node
        {
            node.slot(entry.kind).note(bytes, entry.kind.first_estimate(node.assumed(entry.returns_data)));
        }
        entry.estimate = entry.estimate.after(bytes, entry.replies > 0);
        entry.replies += 1;
    }

    #[inline]
    fn position(&self, Kind { name, is_wide }: Kind) -> Option<usize> {
        self.entries.iter().position(|it| std::ptr::eq(it.kind.name, name) && it.kind.is_wide == is_wide)
    }

    #[cold]
    fn add(&mut self, kind: Kind, returns_data: bool) -> usize {
        let estimate =
            kind.first_estimate(self.node.as_ref().and_then(|node| node.estimate(kind, returns_data)));
        self.entries.push(Entry { kind, estimate, returns_data, is_local: false, replies: 0 });
        self.entries.len() - 1
    }
}
