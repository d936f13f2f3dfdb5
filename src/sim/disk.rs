//! Simulated disks: a machine's data folder survives its processes, and a power cut takes unsynced bytes.

use super::random::Random;
use super::seat::VoterSeat;
use crate::engine::journal::{Condition, Frame, Position, StoreId};
use crate::engine::mutants::{Mutant, Mutation};
use crate::engine::node::{Arrival, Engine};
use crate::engine::time::Now;
use serde::{Deserialize, Serialize};

/// Every disk has the same store: the frames are not mixed.
const STORE: StoreId = StoreId(0x5707_E000);
/// A segment ends after this many bytes.
const SEGMENT_BYTES: usize = 10_000;
/// The system writes this many bytes at a time to a disk, in any order. Small, as little is unsynced.
const PAGE_BYTES: usize = 100;
/// The most that a disk loses though it has reported it as synced.
const LIE_BYTES: u64 = 5_000;
/// Bytes of a copy that are written at a time.
const STEP_BYTES: usize = 4_000;

/// The journal on a machine's disk.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Disk {
    /// The journal from position `base` on.
    bytes: Vec<u8>,
    base: usize,
    /// Where segments begin.
    segments: Vec<usize>,
    /// Everything before this position is on the disk.
    synced: usize,
    synced_us: u64,
    /// Whether the machine has lost power since the last start of a process.
    has_lost: bool,
    /// The Raft log. Each change of it is synced.
    #[serde(skip)]
    pub seat: Option<VoterSeat>,
    /// Whether the next process is started with `--data-moved`.
    #[serde(skip)]
    pub is_moved: bool,
    /// Whether the files show that this is a copy of another disk's directory, perhaps an old one.
    #[serde(skip)]
    pub is_copy: bool,
    /// Whether a power cut may take bytes though it has reported them as synced.
    #[serde(skip)]
    pub lies: bool,
    /// Whether syncs fail.
    #[serde(skip)]
    pub fails: bool,
    /// Whether a sync has failed since the last start of a process, which has to end then.
    #[serde(skip)]
    pub has_failed: bool,
}

impl Disk {
    /// The position after everything written.
    pub fn end(&self) -> usize {
        self.base + self.bytes.len()
    }

    /// Writes what the engine has done since the last call.
    pub fn write(&mut self, engine: &mut Engine) {
        while let Some(buffer) = engine.unwritten() {
            let at = Position(self.end() as u64);
            self.bytes.extend_from_slice(buffer.seal(STORE, at, Position(self.synced as u64)));
            buffer.clear();
        }
    }

    /// Work of the driver: writes copies that came from other nodes, and old partitions again; syncs once in `sync_us`.
    pub fn tick(&mut self, engine: &mut Engine, now: Now, sync_us: u64) {
        if engine.has_unsaved() || self.bytes.len() > 4 * SEGMENT_BYTES {
            engine.rewrite(Position(self.end() as u64), STEP_BYTES);
            self.write(engine);
        }
        if self.segments.last().is_none_or(|&begin| self.end() > begin + SEGMENT_BYTES) {
            self.segments.push(self.end());
            engine.begin_segment(now);
            self.write(engine);
        }
        if now.mono_us < self.synced_us + sync_us {
            return;
        }
        self.synced_us = now.mono_us;
        self.sync(engine, self.end());
        if self.has_failed {
            return;
        }
        let needed_from = engine.needed_from().0 as usize;
        while let [_, second, ..] = self.segments[..]
            && second <= needed_from
        {
            self.segments.remove(0);
            self.bytes.drain(..second - self.base);
            self.base = second;
        }
    }

    /// Everything before this position is on the disk, unless the sync fails.
    pub fn sync(&mut self, engine: &mut Engine, end: usize) {
        self.has_failed |= self.fails && end > self.synced;
        if self.has_failed {
            return;
        }
        self.synced = self.synced.max(end);
        engine.synced(Position(self.synced as u64));
    }

    /// Whether everything written is on the disk.
    pub fn is_synced(&self) -> bool {
        self.synced >= self.end()
    }

    /// The machine loses power: some bytes that were not synced are gone, and perhaps a page before them.
    pub fn cut(&mut self, random: &mut Random) {
        if self.lies {
            self.synced = self.synced.saturating_sub(random.below(LIE_BYTES) as usize).max(self.base);
        }
        let unsynced = (self.end() - self.synced) as u64;
        self.bytes.truncate(self.bytes.len() - random.below(1 + unsynced) as usize);
        let (begin, left) = (self.synced - self.base, self.bytes.len());
        if begin < left && random.per_million(500_000) {
            let page = begin + random.below((left - begin) as u64) as usize;
            self.bytes[page..left.min(page + PAGE_BYTES)].fill(0);
        }
        self.has_lost = true;
    }

    /// A bit changes that was on the disk. Returns whether a start notices that, and refuses.
    pub fn flip(&mut self, random: &mut Random) -> bool {
        let at = random.below((self.synced - self.base) as u64) as usize;
        self.bytes[at] ^= 1 << random.below(8);
        let mut end = 0;
        while let Ok(frame) = Frame::read(&self.bytes[end..], STORE, Position((self.base + end) as u64)) {
            end += frame.len();
        }
        self.base + end < self.synced
    }

    /// Reads everything into the engine of a new process. Returns whether the folder had a cluster.
    ///
    /// # Panics
    /// If the journal contradicts itself.
    pub fn read(&mut self, engine: &mut Engine, now: Now, mutation: Mutation) -> bool {
        self.has_failed = false;
        engine.begin_replay();
        let (mut at, mut frames, mut complete) = (0, Vec::new(), (0, 0));
        let frame_at = |at| Frame::read(&self.bytes[at..], STORE, Position((self.base + at) as u64)).ok();
        while let Some(frame) = frame_at(at) {
            frames.push((Position((self.base + at) as u64), frame.items.to_vec()));
            at += frame.len();
            if !frame.goes_on {
                complete = (frames.len(), at);
            }
            if mutation.is(Mutant::ReplayPastHole) {
                at = (at..self.bytes.len()).find(|&at| frame_at(at).is_some()).unwrap_or(at);
            }
        }
        self.bytes.truncate(complete.1);
        self.synced = self.end();
        self.segments.retain(|&begin| begin < self.base + complete.1);
        for (at, items) in &frames[..complete.0] {
            engine.replay(now, *at, items).expect("the journal is sound");
        }
        let has_lost = std::mem::take(&mut self.has_lost);
        let is_moved = std::mem::take(&mut self.is_moved);
        let condition = match std::mem::take(&mut self.is_copy) || engine.is_copied() {
            true if !is_moved && !mutation.is(Mutant::TrustCopies) => Condition::Copied,
            _ if has_lost => Condition::AfterBoot,
            _ => Condition::Whole,
        };
        let (end, log) = (Position(self.end() as u64), self.seat.as_ref().map(VoterSeat::stored));
        engine.resume(now, Arrival { condition, end, log, is_moved })
    }
}
