//! Predicts the lengths of the replies that other nodes will send, so that the budget has room when those replies arrive.
//!
//! Each client has an [`Estimate`] for each of its commands, which begins as a copy of the node's estimate for that command. A command
//! that is new to the node is expected to return values like those that the node's clients have written.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// A command that reads more values than this is *wide*. Its reply is predicted from the number of those values.
pub const FEW_VALUES_MAX: usize = 8;
/// The limit on a prediction for a wide command.
const WIDE_BYTES_MAX: usize = 16 << 20;
/// The number of the node's estimates. Commands whose names have the same hash share an estimate.
const SLOTS: usize = 1 << 10;
/// The node learns from this many of every 256 replies to a client's command, because all threads share its estimates.
const SAMPLES: u8 = 8;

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
    fn assumed(&self, returns_data: bool) -> Estimate {
        self.written.get().filter(|_| returns_data).unwrap_or_default()
    }
}

/// The commands that share an estimate.
#[derive(Clone, Copy, Debug)]
struct Kind {
    /// The name in the command table.
    name: &'static str,
    is_wide: bool,
}

/// What one client knows of a command.
#[derive(Clone, Copy, Debug)]
struct Entry {
    kind: Kind,
    estimate: Estimate,
    returns_data: bool,
    has_replied: bool,
    /// The number of replies, which wraps around.
    replies: u8,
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

    /// The likely length of the reply to a command that has not begun. Only a wide command is predicted before the client has had to
    /// wait for such a reply, because the node may have all the client's keys.
    pub fn predict(&self, name: &'static str, values: usize) -> usize {
        let kind = Kind { name, is_wide: values > 0 };
        match self.position(kind) {
            Some(at) => self.entries[at].estimate.of(values),
            None if kind.is_wide => self.inherit(kind, true).of(values),
            None => 0,
        }
    }

    /// Notes a command that awaits its reply, and returns the likely length of that reply.
    #[inline]
    pub fn expect(&mut self, work: &super::Work, request_bytes: usize) -> (CommandIndex, usize) {
        let kind = Kind { name: work.name, is_wide: work.values > 0 };
        let at: usize = self.position(kind).unwrap_or_else(|| self.add(kind, work.returns_data));
        let entry: &Entry = &self.entries[at];
        if entry.replies < SAMPLES
            && !entry.returns_data
            && let Some(node) = &self.node
        {
            node.written.note(request_bytes, Estimate::default());
        }
        (CommandIndex(at as u16), entry.estimate.of(work.values))
    }

    /// Notes the length of a reply.
    #[inline]
    pub fn note(&mut self, index: CommandIndex, reply_bytes: usize, values: usize) {
        let entry: &mut Entry = &mut self.entries[usize::from(index.0)];
        let bytes: usize = reply_bytes.checked_div(values).unwrap_or(reply_bytes);
        if entry.replies < SAMPLES
            && let Some(node) = &self.node
        {
            node.slot(entry.kind).note(bytes, node.assumed(entry.returns_data));
        }
        entry.estimate = entry.estimate.after(bytes, entry.has_replied);
        (entry.has_replied, entry.replies) = (true, entry.replies.wrapping_add(1));
    }

    #[inline]
    fn position(&self, Kind { name, is_wide }: Kind) -> Option<usize> {
        self.entries.iter().position(|it| std::ptr::eq(it.kind.name, name) && it.kind.is_wide == is_wide)
    }

    #[cold]
    fn add(&mut self, kind: Kind, returns_data: bool) -> usize {
        let estimate: Estimate = self.inherit(kind, returns_data);
        self.entries.push(Entry { kind, estimate, returns_data, has_replied: false, replies: 0 });
        self.entries.len() - 1
    }

    /// The node's estimate.
    fn inherit(&self, kind: Kind, returns_data: bool) -> Estimate {
        let Some(node) = &self.node else { return Estimate::default() };
        node.slot(kind).get().unwrap_or_else(|| node.assumed(returns_data))
    }
}
