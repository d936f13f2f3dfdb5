//! Divides large batches, acknowledgements and snapshot chunks into parcels for the inboxes of the lanes (`lane/inbox.rs`).
//!
//! The engine itself handles small batches, for which waking a thread would cost more than it saves. It also handles the
//! records that may need a job, and refuses those of a busy lane. An inbox is bounded, because the engine applies a peer's
//! records itself, and with them the waiting parcels, once [`UNAPPLIED_MAX`] batches of that peer are waiting.

use super::Engine;
use crate::lane::{Content, LaneId, LaneSet, Parcel, RecordsAt, only_message};
use crate::message::{AppendError, Message, Records};
use crate::peers::{Mark, Received, Ticket};
use bytes::Bytes;
use ringdove_core::ids::{NodeId, PartitionId};
use ringdove_core::mutants::Mutant;
use std::collections::BTreeSet;

/// The most batches of one peer that wait in inboxes.
const UNAPPLIED_MAX: usize = 16;
/// The assumed size of a record with its message, to estimate the records of a frame.
const RECORD_BYTES: usize = 128;

/// The parcels that are being packed.
#[derive(Default)]
pub(super) struct Parcels {
    /// For each lane, its records of the current batch.
    records: Vec<Vec<RecordsAt>>,
    /// The lanes that have any.
    filled: LaneSet,
    last_ticket: Ticket,
    /// The partitions whose next records may be long work, although their size does not show that.
    long: BTreeSet<PartitionId>,
}

/// Posts a message if it is a snapshot chunk, and returns whether it has. The sender's window bounds the chunks in the inboxes.
pub(super) fn post_chunk(engine: &mut Engine, from: NodeId, frame: &Bytes, message: &Message<'_>) -> bool {
    let &Message::SnapshotChunk { partition, .. } = message else { return false };
    // Only the engine can free memory for a chunk.
    let has_room = || {
        let windows: usize = engine.config().snapshot_window_bytes * engine.table().members.len();
        engine.config().bytes_max == 0
            || engine.lanes.bytes_held() + (windows as u64) < engine.config().bytes_max
    };
    let is_alone = || matches!(only_message(frame), Some(Message::SnapshotChunk { .. }));
    let Some(id) =
        engine.inbox_records_min().and(engine.available_lane(partition)).filter(|_| is_alone() && has_room())
    else {
        return false;
    };
    let content = Content::Chunk(frame.clone());
    engine.lanes.post(id, Parcel { from, now: engine.node.cx.view.now, content });
    true
}

impl Engine {
    /// Whether the records in a frame of this size go to the inboxes.
    #[inline]
    pub(super) fn posts_records(&self, from: NodeId, frame_bytes: usize) -> bool {
        let Some(records_min) = self.inbox_records_min() else { return false };
        let (peers, mutation) = (&self.node.cx.peers, self.config().mutation);
        match peers.unapplied_batches(from) {
            0 => frame_bytes >= records_min * RECORD_BYTES,
            _ if mutation.is(Mutant::AcknowledgeOutOfOrder) => false,
            waiting => waiting < UNAPPLIED_MAX || mutation.is(Mutant::UnboundedInbox),
        }
    }

    #[inline(always)]
    pub(super) fn inbox_records_min(&self) -> Option<usize> {
        self.config().inbox_records_min.filter(|_| self.lanes.store().is_some())
    }

    /// The lane of a partition, unless it is busy.
    #[inline]
    pub(super) fn available_lane(&self, partition: PartitionId) -> Option<LaneId> {
        self.lanes.lane_id(partition).filter(|&id| self.lanes.available().contains(id))
    }

    /// Adds records to the parcel of their lane. Returns false if the engine has to handle them.
    #[inline]
    pub(super) fn pack_records(&mut self, frame: &Bytes, message: &Records<'_>) -> bool {
        let is_long: bool =
            message.is_large(self.config().short_steps_max) || self.parcels.long.contains(&message.partition);
        let Some(id) = self.available_lane(message.partition).filter(|_| !is_long) else { return false };
        let parcels: &mut Parcels = &mut self.parcels;
        parcels.records.resize_with(self.lanes.count(), Vec::new);
        let start: usize = message.records.as_ptr().addr() - frame.as_ptr().addr();
        parcels.records[id.index()]
            .push((Records { records: &[], ..*message }, start..start + message.records.len()));
        parcels.filled = parcels.filled.with(id);
        true
    }

    /// Notes that the engine has handled these records itself, with the result `taken`.
    #[inline]
    pub(super) fn note_unpacked(&mut self, message: &Records<'_>, taken: Result<(), AppendError>) {
        if message.goes_on
            && self.inbox_records_min().is_some()
            && self.lanes.lane_id(message.partition).is_some()
        {
            self.parcels.long.insert(message.partition);
        } else if !self.parcels.long.is_empty()
            && message.count > 0
            && matches!(taken, Ok(()) | Err(AppendError::Busy { is_applying: true }))
        {
            self.parcels.long.remove(&message.partition);
        }
    }

    /// Posts the records that have been packed for `batch`. Call this before any other message is handled.
    #[inline]
    pub(super) fn post_records(&mut self, from: NodeId, frame: &Bytes, batch: &mut Received) {
        for id in std::mem::take(&mut self.parcels.filled) {
            if batch.parcels == 0 {
                self.parcels.last_ticket.0 += 1;
                batch.ticket = self.parcels.last_ticket;
            }
            batch.parcels += 1;
            let packed: &mut Vec<RecordsAt> = &mut self.parcels.records[id.index()];
            let messages: Vec<RecordsAt> = std::mem::replace(packed, Vec::with_capacity(packed.len()));
            let content = Content::Records { ticket: batch.ticket, frame: frame.clone(), messages };
            self.lanes.post(id, Parcel { from, now: self.node.cx.view.now, content });
        }
    }

    /// Moves the marks of a large acknowledgement to the inboxes. The marks of busy lanes stay in `marks`.
    #[inline]
    pub(super) fn post_marks(&mut self, from: NodeId, marks: &mut Vec<Mark>) {
        if self.inbox_records_min().is_none_or(|records_min| marks.len() < records_min) {
            return;
        }
        let capacity: usize = 2 * marks.len() / self.lanes.count();
        let mut by_lane: Vec<Vec<Mark>> =
            (0..self.lanes.count()).map(|_| Vec::with_capacity(capacity)).collect();
        marks.retain(|&mark| {
            self.available_lane(mark.partition).map(|id| by_lane[id.index()].push(mark)).is_none()
        });
        for (id, marks) in (0..).map(LaneId).zip(by_lane).filter(|(_, marks)| !marks.is_empty()) {
            self.lanes.post(id, Parcel { from, now: self.node.cx.view.now, content: Content::Acks(marks) });
        }
    }

    /// Acknowledges the batches that the lanes have applied.
    #[inline]
    pub(super) fn acknowledge_applied(&mut self) {
        let (now_us, mutation) = (self.node.cx.view.now.mono_us, self.config().mutation);
        for partition in self.node.cx.peers.acknowledge_applied(now_us, mutation) {
            self.parcels.long.insert(partition);
        }
    }
}
