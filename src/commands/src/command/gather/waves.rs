//! SCAN and RANDOMKEY query the partitions in *waves*: batches of consecutive partitions that are queried concurrently.
//! This module holds the state of a wave, and combines the replies for SCAN.

use super::number_of;
use crate::command::error::REPLY_BYTES_MAX;
use ringdove_core::ids::PARTITION_COUNT_MAX;
use ringdove_core::resp::{Reply, ReplyLimits};

/// The maximum number of partitions that SCAN and RANDOMKEY ask at once.
pub(super) const WAVE_MAX: usize = 64;
/// The number of low bits of a SCAN cursor that hold the position within a partition. The bits above hold the
/// partition. Cursors must stay below 2⁵³, because some clients store them as doubles.
pub(super) const CURSOR_BITS: u32 = 32;
const _: () = assert!((PARTITION_COUNT_MAX as u64) << CURSOR_BITS <= 1 << 53);

/// Consecutive partitions that are queried at the same time.
#[derive(Debug)]
pub(super) struct Wave {
    /// The index of the first part of this wave.
    pub first: u32,
    /// The partition of that part. Later parts belong to the partitions after it, wrapping around.
    pub partition: u16,
    /// The number of partitions from `partition` on that have still to reply, this wave included.
    pub left: usize,
    pub replies: Vec<Option<Vec<u8>>>,
}

impl Wave {
    pub fn new(partition: u16, left: usize) -> Wave {
        Wave { first: 0, partition, left, replies: vec![None] }
    }

    pub fn len(&self) -> usize {
        self.replies.len()
    }

    /// Starts the next wave `passed` partitions further on. The new wave has `len` partitions, or fewer if fewer
    /// remain. Returns false if no partition remains.
    pub fn advance(&mut self, passed: usize, len: usize, partition_count: u16) -> bool {
        self.first += self.len() as u32;
        self.partition = ((usize::from(self.partition) + passed) % usize::from(partition_count)) as u16;
        self.left -= passed;
        self.replies = vec![None; len.min(self.left)];
        self.left > 0
    }
}

/// The state of a SCAN.
#[derive(Debug)]
pub(super) struct Scan {
    /// The cursor within the wave's first partition, as text. In the other partitions it is 0.
    pub inner: String,
    /// The number of entries still to visit. The next field holds the same number as text.
    pub wanted: usize,
    pub wanted_text: String,
    /// The cursor for the next SCAN; 0 at the end.
    pub next: u64,
    pub entries: usize,
    pub body: Vec<u8>,
}

impl Scan {
    /// Appends the wave's replies in order, up to and including the first partition that has more entries to scan, and
    /// prepares the next wave. `partitions_end` is one more than the id of the last partition. Returns `None` if a
    /// reply is malformed.
    ///
    /// The replies of later partitions are dropped, and those partitions are queried again. Waves grow while the
    /// partitions are empty, so that scanning a sparse keyspace takes few round trips.
    pub fn end_wave(&mut self, wave: &mut Wave, submitted: u32, partitions_end: u16) -> Option<()> {
        let (mut passed, mut seen_in_wave) = (0, 0);
        for reply in std::mem::take(&mut wave.replies) {
            let Part { next, seen, entries, body } = Part::parse(&reply?)?;
            self.entries += entries;
            self.body.extend_from_slice(&body);
            self.wanted = self.wanted.saturating_sub(seen);
            seen_in_wave += seen;
            if next != 0 {
                self.next = u64::from(wave.partition + passed as u16) << CURSOR_BITS | next;
                self.inner = next.to_string();
                break;
            }
            passed += 1;
            self.inner = "0".to_owned();
            let following = wave.partition + passed as u16;
            self.next = if following < partitions_end { u64::from(following) << CURSOR_BITS } else { 0 };
            if self.wanted == 0 {
                break;
            }
        }
        let enough = self.wanted == 0 || self.next == 0 || self.body.len() > REPLY_BYTES_MAX;
        let grown = if seen_in_wave == 0 { passed.max(1) * 2 } else { 1 };
        wave.first = submitted;
        wave.left -= passed;
        wave.partition = wave.partition.saturating_add(passed as u16);
        let len = if enough { 0 } else { grown.min(WAVE_MAX).min(wave.left) };
        wave.replies = vec![None; len];
        self.wanted_text = self.wanted.to_string();
        Some(())
    }
}

/// The reply of one partition to SCAN.
struct Part {
    next: u64,
    seen: usize,
    entries: usize,
    body: Vec<u8>,
}

impl Part {
    fn parse(reply: &[u8]) -> Option<Part> {
        let (3, rest) = number_of(reply, b'*')? else { return None };
        let (next, taken) = Reply::parse(rest, &ReplyLimits::default()).ok()??;
        let Reply::Bulk(next) = next else { return None };
        let next: u64 = std::str::from_utf8(&next).ok()?.parse().ok()?;
        let (seen, rest) = number_of(&rest[taken..], b':')?;
        let (entries, body) = number_of(rest, b'*')?;
        if next >> CURSOR_BITS != 0 {
            return None;
        }
        Some(Part {
            next,
            seen: usize::try_from(seen).ok()?,
            entries: usize::try_from(entries).ok()?,
            body: body.to_vec(),
        })
    }
}
