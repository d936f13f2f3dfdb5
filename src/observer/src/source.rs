//! Sends requests to the source, and adapts their size to the link.
//!
//! Each partition has one request in flight. A short link is kept busy by small replies, which delay the source's clients
//! least. A long link needs larger replies and more partitions at a time.

use crate::host::{Error, Host, Link, ask};
use ringdove_core::ids::PartitionId;
use ringdove_core::observer::{self, HOME, Pull, Pulled, Request, Status};
use std::cell::Cell;

/// The bounds of the size of a part.
const PART_BYTES: (u32, u32) = (64 << 10, 4 << 20);
/// A link with a longer round trip is long.
const SHORT_US_MAX: u64 = 5_000;

/// The source cluster.
pub(crate) struct Source<'a, L, H> {
    pub link: &'a L,
    pub host: &'a H,
    /// The shortest round trip so far.
    round_trip_us: Cell<u64>,
    part_bytes: Cell<u32>,
    received_bytes: Cell<u64>,
}

impl<'a, L: Link, H: Host> Source<'a, L, H> {
    /// Contacts the source.
    pub async fn connect(link: &'a L, host: &'a H) -> Result<(Source<'a, L, H>, Status), Error> {
        let began_us: u64 = host.now_us();
        let status: Status = ask(link, HOME, &Request::Status { with_resume: false }).await?;
        let (round_trip_us, part_bytes) = (Cell::new(host.now_us() - began_us), Cell::new(PART_BYTES.0));
        Ok((Source { link, host, round_trip_us, part_bytes, received_bytes: Cell::new(0) }, status))
    }

    pub fn round_trip_us(&self) -> u64 {
        self.round_trip_us.get()
    }

    pub fn part_bytes(&self) -> u32 {
        self.part_bytes.get()
    }

    pub fn received_bytes(&self) -> u64 {
        self.received_bytes.get()
    }

    /// How many partitions are copied at a time, if none is larger than this.
    pub fn copies_at_a_time(&self, largest_bytes: u64) -> usize {
        let parts: usize = if self.round_trip_us() <= SHORT_US_MAX { 2 } else { 16 };
        parts * (u64::from(PART_BYTES.0) / largest_bytes.max(1)).clamp(1, 16) as usize
    }

    /// Sends a pull, and waits out the source's rate limit.
    pub async fn pull(&self, partition: PartitionId, pull: Pull) -> Result<Pulled, Error> {
        let (asked_bytes, began_us) = (pull.bytes_max, self.host.now_us());
        let result: Result<Vec<u8>, Error> = self.link.call(partition, &Request::Pull(pull)).await;
        let (elapsed_us, bytes) = (self.host.now_us() - began_us, result.as_ref().map_or(0, Vec::len));
        let round_trip_us: u64 = self.round_trip_us().min(if result.is_ok() { elapsed_us } else { u64::MAX });
        self.round_trip_us.set(round_trip_us);
        if result.is_err() || elapsed_us > 4 * round_trip_us + 20_000 {
            self.part_bytes.set((asked_bytes / 2).max(PART_BYTES.0));
        } else if bytes >= asked_bytes as usize / 2 && elapsed_us < 2 * round_trip_us {
            self.part_bytes.set((asked_bytes * 2).min(PART_BYTES.1));
        }
        self.received_bytes.set(self.received_bytes() + bytes as u64);
        let pulled: Pulled = observer::decode(&result?).ok_or_else(Error::malformed)?;
        if let Pulled::Busy { wait_us } = pulled {
            self.host.sleep(wait_us.min(1_000_000)).await;
        }
        Ok(pulled)
    }
}
