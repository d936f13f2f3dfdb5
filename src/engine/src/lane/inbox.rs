//! Replication without the engine: the parcels in a lane's inbox, and the turn in which a thread handles them.
//!
//! The engine divides a large batch of records, or the marks of a large acknowledgement, into one parcel for each lane. A
//! thread then [serves](Lane::serve) the lane: it opens the parcels, runs forwarded operations (`forwarded.rs`), and sends the
//! records of the lane's own writes and a snapshot chunk.
//!
//! **Invariant:** the engine opens the parcels that are left before it changes a lane in any other way (`lanes.rs`). For the
//! engine, a parcel is therefore like a frame that has arrived a little later, and the messages of a partition keep their
//! order. Records are checked against the epoch and the seal when they are applied.

use super::{Forwards, Lane, prefetch_where};
use crate::message::{self, AppendError, Interest, Message, Records};
use crate::peers::{Mark, Receipt, Ticket};
use bytes::Bytes;
use ringdove_commands::op::ReplyBytes;
use ringdove_core::ids::{NodeId, PartitionId};
use ringdove_core::mutants::Mutant;
use ringdove_core::outcome::RequestId;
use ringdove_core::time::Now;
use ringdove_store::record;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::ops::Range;

/// The keys of this many messages are prefetched together.
const AHEAD_MAX: usize = 64;

/// A message of records, and the place of its records in its frame.
pub(crate) type RecordsAt = (Records<'static>, Range<usize>);

/// The part of a frame that concerns one lane.
#[derive(Debug)]
pub struct Parcel {
    pub(crate) from: NodeId,
    /// When the frame arrived.
    pub(crate) now: Now,
    pub(crate) content: Content,
}

#[derive(Debug)]
pub(crate) enum Content {
    Records {
        ticket: Ticket,
        frame: Bytes,
        messages: Vec<RecordsAt>,
    },
    Acks(Vec<Mark>),
    /// A frame whose only message is a snapshot chunk.
    Chunk(Bytes),
    Forwards(Forwards),
}

impl Lane {
    /// Promises to [serve](Lane::serve) the lane soon, if it has records to send. Returns whether it has. The engine
    /// then leaves these records alone until its next tick.
    #[inline]
    pub fn promise_flush(&mut self) -> bool {
        self.state.is_flush_promised = !self.state.dirty.is_empty();
        self.state.is_flush_promised
    }

    /// Whether a thread has [promised](Lane::promise_flush) to serve the lane.
    #[inline]
    pub fn is_flush_promised(&self) -> bool {
        self.state.is_flush_promised
    }

    /// Whether a thread should [serve](Lane::serve) the lane, even if its inbox is empty.
    #[inline]
    pub fn wants_turn(&self) -> bool {
        let view = &self.state.view;
        self.forwarded.is_runnable()
            || (view.config.inbox_records_min.is_some() && self.has_chunk_due(view.now.mono_us))
    }

    /// Opens the parcels, runs forwarded operations for one turn, and queues the records of the lane's writes and a snapshot chunk that
    /// is due. The caller must have taken the whole inbox from the store after it has entered the lane. `read_clocks` reads the
    /// machine's clocks.
    pub fn serve(&mut self, inbox: Vec<Parcel>, read_clocks: &dyn Fn() -> Now) {
        inbox.into_iter().for_each(|parcel| self.open(parcel));
        if self.wants_turn() {
            // After a step of the wall clock, the engine has to check the leases first.
            match self.gate.time.read_unless_stepped(read_clocks()) {
                Some(now) => self.state.view.advance_to(now),
                None => self.forwarded.is_stuck |= self.forwarded.is_runnable(),
            }
            self.run_forwarded();
        }
        self.flush();
        if self.state.view.config.inbox_records_min.is_some()
            && let Some(sent) = self.send_chunk()
        {
            self.sent_chunks.push(sent);
        }
    }

    /// Moves the replies for local clients to `replies`, unless other output has to precede them. The journal must be written
    /// before such a reply leaves the node.
    pub fn take_replies(&mut self, replies: &mut VecDeque<(RequestId, ReplyBytes)>) {
        let state = &mut self.state;
        if state.view.reported == Interest::default() && !state.outbox.has_messages() {
            replies.append(&mut state.outbox.completions);
        }
    }

    pub(super) fn open(&mut self, Parcel { from, now, content }: Parcel) {
        self.state.view.advance_to(now);
        match content {
            Content::Records { ticket, frame, messages } => {
                let refused: Vec<(PartitionId, AppendError)> = self.apply(from, &frame, &messages);
                self.state.outbox.confirm(Receipt { from, ticket, refused });
            }
            Content::Acks(marks) => {
                let marked = || marks.iter().filter_map(|mark| Some(self.get_with_state(mark.partition)?.0));
                std::hint::black_box(marked().fold(0, |read, partition| read ^ partition.prefetch_role()));
                marks.into_iter().for_each(|mark| self.acked(from, mark));
            }
            Content::Chunk(frame) => {
                if let Some(chunk @ Message::SnapshotChunk { partition, .. }) = only_message(&frame)
                    && let Some((partition, state)) = self.enter(partition)
                {
                    partition.message(state, from, chunk);
                }
            }
            Content::Forwards(forwards) => self.forwarded.push(forwards),
        }
    }

    /// Handles the acknowledgement by `from` of the records that `mark` describes.
    #[inline]
    pub(crate) fn acked(&mut self, from: NodeId, mark: Mark) {
        if let Some((partition, state)) = self.enter(mark.partition) {
            partition.acked(state, from, mark);
            state.schedule_notifications();
        }
    }

    /// Applies records, and returns the refusals. Long work is refused, because only the engine can start a job.
    fn apply(
        &mut self,
        from: NodeId,
        frame: &Bytes,
        messages: &[RecordsAt],
    ) -> Vec<(PartitionId, AppendError)> {
        let mut refused: Vec<(PartitionId, AppendError)> = Vec::new();
        for ahead in messages.chunks(AHEAD_MAX) {
            let messages = || ahead.iter().map(|(head, at)| Records { records: &frame[at.clone()], ..*head });
            let mut keys: SmallVec<(PartitionId, u64), AHEAD_MAX> = SmallVec::new();
            messages().for_each(|message| keys.extend(keys_of(&message)));
            prefetch_where(|id| self.get_with_state(id), &keys, true, |_| true);
            for message in messages() {
                let Some((partition, state)) = self.enter(message.partition) else {
                    refused.push((message.partition, AppendError::Unknown));
                    continue;
                };
                let promised = partition.promised;
                if state.view.config.mutation.is(Mutant::CheckWhenQueued) {
                    partition.promised = message.epoch;
                }
                let result =
                    match partition.is_long_work(state, from, &message, state.view.config.short_steps_max) {
                        true => Err(AppendError::Busy { is_applying: true }),
                        false => partition.records(state, from, frame, &message),
                    };
                partition.promised = promised;
                refused.extend(result.err().map(|refusal| (message.partition, refusal)));
            }
        }
        refused
    }
}

/// The message of a frame that has exactly one.
pub(crate) fn only_message(frame: &Bytes) -> Option<Message<'_>> {
    let (_, mut rest) = message::open(frame)?;
    message::next(&mut rest).ok().filter(|_| rest.is_empty())
}

/// The partition and the hash of each key that the records change.
#[inline]
pub(crate) fn keys_of<'a>(message: &Records<'a>) -> impl Iterator<Item = (PartitionId, u64)> + use<'a> {
    let partition: PartitionId = message.partition;
    record::effects(message.records).filter_map(move |effect| Some((partition, effect.key_ref()?.hash)))
}
