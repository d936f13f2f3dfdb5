//! Sequence numbers for writes. Each partition has its own sequence, without gaps.
//!
//! Numbers let a primary tell a repeated write from a new one ([`dedup`](ringdove_core::dedup)). A number is
//! outstanding from [`WriteNumbers::take`] until the write succeeds or its [`WriteNumber`] is dropped. Each write tells
//! the primary the lowest outstanding number, so that the primary can drop the stored replies of all earlier writes.
//!
//! **Invariant:** no two writes have the same tag, whatever view of the cluster the client had when it numbered them.
//! Each counter therefore has a client id of its own. With a shared id, a write that was numbered under a wrong number of
//! partitions could reach a partition with another counter's number, and a later write would count as its repetition.

use super::calls::age_of;
use super::routing::Routing;
use crate::error::Error;
use ringdove_core::dedup::{RequestTag, WINDOW_MAX};
use ringdove_core::ids::{ClientId, PartitionId};
use ringdove_core::resp::Reply;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};
use tokio::sync::Notify;
use tokio::time::Instant;

/// The number of counters of an embedded node, which need not equal the number of partitions.
const EMBEDDED_COUNTERS: u16 = 256;
/// How long an embedded node repeats a write that is in doubt, and the pause between two attempts.
const REPEAT_FOR: Duration = Duration::from_secs(10);
const REPEAT_PAUSE: Duration = Duration::from_millis(50);

/// Assigns the sequence numbers of one client's writes.
#[derive(Debug)]
pub(super) struct WriteNumbers {
    /// The client id of the counter for partition 0. The ids of the other counters follow it.
    first_client: ClientId,
    partitions: Mutex<BTreeMap<PartitionId, Counter>>,
    /// Wakes the writes that are waiting for a number because their partition's window is full (see `take`).
    moved: Notify,
}

/// A sequence of writes to one map; see [`Client::write_once`](super::Client::write_once). The cluster sees each
/// sequence as a client of its own, so the numbers of two maps cannot collide in a partition that holds both.
#[derive(Debug)]
pub struct WriteSequence(pub(super) Arc<WriteNumbers>);

impl Default for WriteSequence {
    fn default() -> WriteSequence {
        WriteSequence(WriteNumbers::new(ClientId(rand::random())))
    }
}

impl WriteSequence {
    /// Runs a write of an embedded node. `send` submits the write with the given tag, and is called again while the
    /// outcome is in doubt.
    ///
    /// # Errors
    /// Returns the error of the first attempt, which is [`Error::InDoubt`] if no retry has succeeded in time.
    pub async fn repeat<F: Future<Output = Result<Reply, Error>>>(
        &self,
        args: &[&[u8]],
        send: impl Fn(Option<RequestTag>) -> F,
    ) -> Result<Reply, Error> {
        let routing = Routing::of(args);
        let Some(slot) = routing.slot.filter(|_| routing.is_numbered()) else { return send(None).await };
        let number: WriteNumber = self.0.take(slot.partition(EMBEDDED_COUNTERS)).await;
        let first_sent = (Instant::now(), SystemTime::now());
        match send(Some(number.tag(Duration::ZERO))).await {
            Err(Error::InDoubt) => {}
            result => return result,
        }
        let deadline: Instant = Instant::now() + REPEAT_FOR;
        while Instant::now() < deadline {
            match send(Some(number.tag(age_of(first_sent)))).await {
                Ok(reply) => return Ok(reply),
                Err(Error::InDoubt | Error::TryAgain | Error::NoReplicas | Error::ClusterDown) => {
                    tokio::time::sleep(REPEAT_PAUSE).await;
                }
                Err(_) => break,
            }
        }
        Err(Error::InDoubt)
    }
}

#[derive(Debug, Default)]
struct Counter {
    next: u64,
    outstanding: BTreeSet<u64>,
}

/// The sequence number of one write. Dropping this value frees the number.
#[derive(Debug)]
pub(super) struct WriteNumber(pub Outstanding);

/// Lets a link free the number of a write that has succeeded, because the caller may not poll its future for a long time.
#[derive(Clone, Debug)]
pub(super) struct Outstanding {
    write_numbers: Arc<WriteNumbers>,
    partition: PartitionId,
    request: u64,
}

impl WriteNumbers {
    pub(super) fn new(client: ClientId) -> Arc<WriteNumbers> {
        Arc::new(WriteNumbers { first_client: client, partitions: Mutex::default(), moved: Notify::new() })
    }

    /// Returns the next number for a partition. The primary remembers only a window of `WINDOW_MAX` writes, so this
    /// function waits while the next number would push the oldest outstanding write out of that window.
    pub(super) async fn take(self: &Arc<Self>, partition: PartitionId) -> WriteNumber {
        loop {
            let moved = self.moved.notified();
            if let Some(request) = self.counters().entry(partition).or_default().take() {
                return WriteNumber(Outstanding { write_numbers: self.clone(), partition, request });
            }
            moved.await;
        }
    }

    fn counters(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Counter>> {
        self.partitions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Counter {
    fn take(&mut self) -> Option<u64> {
        if self.next - self.acknowledged_below() >= WINDOW_MAX as u64 {
            return None;
        }
        let request = self.next;
        self.next += 1;
        self.outstanding.insert(request);
        Some(request)
    }

    fn acknowledged_below(&self) -> u64 {
        self.outstanding.first().copied().unwrap_or(self.next)
    }
}

impl WriteNumber {
    /// The deduplication tag of a request that is sent now and was first sent `age` ago.
    pub(super) fn tag(&self, age: Duration) -> RequestTag {
        let Outstanding { ref write_numbers, partition, request } = self.0;
        let acknowledged_below =
            write_numbers.counters().get(&partition).map_or(0, Counter::acknowledged_below);
        RequestTag {
            client: ClientId(write_numbers.first_client.0.wrapping_add(u64::from(partition.0))),
            request,
            acknowledged_below,
            age_ms: u32::try_from(age.as_millis()).unwrap_or(u32::MAX),
        }
    }
}

impl Drop for WriteNumber {
    fn drop(&mut self) {
        self.0.free();
    }
}

impl Outstanding {
    /// Frees the number of a write that will not be sent again. A second call has no effect.
    pub(super) fn free(&self) {
        if let Some(counter) = self.write_numbers.counters().get_mut(&self.partition) {
            let full = counter.next - counter.acknowledged_below() >= WINDOW_MAX as u64;
            if counter.outstanding.remove(&self.request) && full {
                self.write_numbers.moved.notify_waiters();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringdove_core::dedup::{DedupLimits, DedupTable, DedupUpdate, Verdict};
    use std::task::{Context, Poll, Waker};

    fn now<T>(future: impl Future<Output = T>) -> Option<T> {
        let mut context = Context::from_waker(Waker::noop());
        match std::pin::pin!(future).poll(&mut context) {
            Poll::Ready(value) => Some(value),
            Poll::Pending => None,
        }
    }

    #[test]
    fn numbers_are_dense_and_acknowledged_in_order() {
        let write_numbers = WriteNumbers::new(ClientId(1));
        let first = now(write_numbers.take(PartitionId(3))).unwrap();
        let second = now(write_numbers.take(PartitionId(3))).unwrap();
        let other = now(write_numbers.take(PartitionId(4))).unwrap();
        assert_eq!((first.0.request, second.0.request, other.0.request), (0, 1, 0));
        assert_eq!(second.tag(Duration::ZERO).acknowledged_below, 0);
        drop(first);
        assert_eq!(second.tag(Duration::from_millis(5)).acknowledged_below, 1);
        assert_eq!(second.tag(Duration::from_millis(5)).age_ms, 5);
    }

    /// Regression: a restarting node sent a view with one partition. Writes then took their numbers from the counter of
    /// partition 0, and later writes with the same numbers were acknowledged without being executed.
    #[test]
    fn a_write_numbered_for_the_wrong_partition_hides_no_later_write() {
        let (write_numbers, mut table) =
            (WriteNumbers::new(ClientId(1)), DedupTable::new(DedupLimits::default()));
        for partition in [0, 20, 20].map(PartitionId) {
            let tag = now(write_numbers.take(partition)).unwrap().tag(Duration::ZERO);
            assert_eq!(table.check(&tag, 1), Verdict::Fresh);
            table.record(&DedupUpdate::of(&tag, 1, b"+OK\r\n"));
        }
    }

    #[test]
    fn a_full_window_waits_for_its_oldest() {
        let write_numbers = WriteNumbers::new(ClientId(1));
        let mut held: Vec<WriteNumber> =
            (0..WINDOW_MAX).map(|_| now(write_numbers.take(PartitionId(0))).unwrap()).collect();
        drop(held.pop());
        assert!(now(write_numbers.take(PartitionId(0))).is_none(), "the span counts, not the number");
        assert!(now(write_numbers.take(PartitionId(1))).is_some());
        let oldest = held.remove(0);
        let mut waiting = std::pin::pin!(write_numbers.take(PartitionId(0)));
        let mut context = Context::from_waker(Waker::noop());
        assert!(waiting.as_mut().poll(&mut context).is_pending());
        drop(oldest);
        assert!(waiting.as_mut().poll(&mut context).is_ready());
    }
}
