//! Handles frames from other nodes. Messages are decoded in groups so that their keys can be prefetched, and are then
//! handled one at a time. Each batch of records gets one acknowledgement.

use super::parcels::post_chunk;
use super::{Engine, forwarded};
use crate::controller::Report;
use crate::message::{self, DirectoryMessage, Message};
use crate::peers::Received;
use arrayvec::ArrayVec;
use bytes::Bytes;
use ringdove_core::frame::Class;
use ringdove_core::ids::{Incarnation, NodeId};
use ringdove_core::time::Now;

/// The maximum number of messages that are decoded before the first of them is handled.
pub(super) const AHEAD_MAX: usize = 64;

/// Resumes the work that has waited for a peer to catch up. Primaries wait for a new follower's table and first lease, and
/// operations wait for a new primary's table.
#[inline]
pub(super) fn wake_for_peers(engine: &mut Engine) {
    if std::mem::take(&mut engine.node.cx.peers.has_caught_up) {
        engine.node.tick_parked();
        engine.lanes().lanes_mut().for_each(|lane| lane.tick_partitions());
    }
}

impl Engine {
    /// Handles a frame from a peer. Malformed frames, and most messages from another incarnation (cluster identity),
    /// are counted and dropped.
    pub fn frame(&mut self, now: Now, from: NodeId, frame: &Bytes) {
        self.routine_input(now, |engine| {
            engine.take_frame(now, from, frame);
            wake_for_peers(engine);
        });
    }

    /// Handles the arrival of a part of a frame. Drivers call this at most every
    /// [`RECEIVING_REPORT_US`](ringdove_core::frame::RECEIVING_REPORT_US) for each stream.
    pub fn receiving(&mut self, from: NodeId, class: Class) {
        match class {
            Class::Records => self.node.cx.peers.send_control(from, &Message::ReceivingRecords),
            Class::Bulk => self.node.cx.peers.send_control(from, &Message::ReceivingBulk),
            Class::Hot | Class::Control => {}
        }
    }

    fn take_frame(&mut self, now: Now, from: NodeId, frame: &Bytes) {
        let Some((incarnation, mut rest)) = message::open(frame) else {
            self.node.cx.stats.frames_broken += 1;
            return;
        };
        self.node.cx.peers.heard(from, now.mono_us);
        self.node.cx.peers.stated(from, now.mono_us, incarnation);
        self.node.membership.link_live(from, now.mono_us);
        // If the sender's data directory is stale (set back to an older state), its history has forked from the local
        // node's. Only the messages in which the sender describes itself are handled then.
        let is_refused = incarnation.0 != 0 && self.node.directories.refuses(from);
        let foreign = incarnation != self.node.cx.view.table.incarnation;
        let mut batch: Option<Received> = None;
        let mut ahead = ArrayVec::new();
        let posts: bool = !foreign && self.posts_records(from, frame.len());
        while !rest.is_empty() {
            let broken = decode_ahead(&mut rest, &mut ahead);
            if !foreign {
                let delegates: bool = forwarded::delegates(self, from, frame, &ahead);
                self.view().prefetch_keys_of(&ahead, !posts, !delegates);
            }
            for message in ahead.drain(..) {
                if posts
                    && !is_refused
                    && let Some(batch) = &mut batch
                {
                    if let Message::Records(records) = &message
                        && message.is_possible()
                        && self.pack_records(frame, records)
                    {
                        batch.has_records = true;
                        continue;
                    }
                    self.post_records(from, frame, batch);
                }
                if !is_refused
                    || matches!(message, Message::Returned(_) | Message::Store(_) | Message::Build { .. })
                {
                    self.take_message(from, frame, foreign.then_some(incarnation), message, &mut batch);
                }
            }
            if let Err(error) = broken {
                self.node.cx.stats.frames_broken += 1;
                tracing::warn!(%from, %error, "received a frame that doesn't decode; dropping the rest of it");
                // An ack would confirm the records in the part that was lost.
                batch.take().iter_mut().for_each(|batch| self.post_records(from, frame, batch));
                break;
            }
        }
        forwarded::end_frame(self);
        if let Some(mut batch) = batch {
            self.post_records(from, frame, &mut batch);
            if batch.has_records {
                self.schedule.stir(now);
            }
            self.node.cx.peers.acknowledge(from, now.mono_us, batch, self.node.cx.view.config.mutation);
        }
    }

    /// Handles the next message of a frame. `foreign` is the frame's incarnation if it differs from this node's. The
    /// current `batch` is acknowledged when the next batch begins or the frame ends.
    fn take_message(
        &mut self,
        from: NodeId,
        frame: &Bytes,
        foreign: Option<Incarnation>,
        message: Message<'_>,
        batch: &mut Option<Received>,
    ) {
        if !message.is_possible() {
            self.node.cx.stats.refused.sequence += 1;
            return;
        }
        if let Some(incarnation) = foreign
            && !matches!(
                message,
                Message::Table(_)
                    | Message::TablePull { .. }
                    | Message::Join { .. }
                    | Message::ClaimSeeds(_)
                    | Message::Build { .. }
                    | Message::FailureTimeout(_)
                    | Message::Returned(_)
                    | Message::Store(_)
                    | Message::DiskLate(_)
                    | Message::ProposeIncarnation { .. }
                    | Message::TimePull { .. }
                    | Message::Time { .. }
            )
        {
            if let Message::Batch(batch) = &message {
                self.node.cx.peers.note_foreign_batch(from, self.node.cx.view.now.mono_us, batch);
            }
            self.node.cx.stats.refused.incarnation += 1;
            if incarnation > self.table().incarnation || self.node.joining.is_provisional(&self.node.cx.view)
            {
                self.node.cx.queues.pull_table(from);
            }
            return;
        }
        match message {
            Message::Batch(head) => {
                if let Some(earlier) = batch.take() {
                    let cx = &mut self.node.cx;
                    cx.peers.acknowledge(from, cx.view.now.mono_us, earlier, cx.view.config.mutation);
                }
                if self.node.cx.is_implausible_version(head.table_version) {
                    self.node.cx.stats.refused.sequence += 1;
                    return;
                }
                if head.table_version > self.node.cx.view.table.version {
                    self.node.cx.queues.pull_table(from);
                }
                if let Some(load) = &head.load
                    && let Some(peer) = self.node.cx.peers.get(from)
                    && (peer.load.bytes != load.bytes || self.offers.is_deferred(from))
                {
                    self.evict_share(from, load.bytes, load.bytes_max);
                }
                if head.load.is_some() {
                    // If the sender's voters are still changing, the next message of this frame says so.
                    self.node.cx.peers.set_changing_voters(from, false);
                }
                if head.number == 0 {
                    // A batch of records may be much older than the heartbeats that have overtaken it.
                    self.node.cx.peers.correct_leader(&self.node.voting, from, &head);
                }
                self.node.cx.peers.learn_leader(head.term, head.leader);
                *batch = Some(Received::new(head));
            }
            Message::Records(records) => {
                batch.iter_mut().for_each(|batch| batch.has_records = true);
                let taken = self.take_records(from, frame, &records);
                self.note_unpacked(&records, taken);
                if let Err(refusal) = taken {
                    batch.iter_mut().for_each(|batch| batch.refuse(records.partition, refusal));
                }
            }
            Message::Ack(_)
            | Message::Forward { .. }
            | Message::ForwardReply { .. }
            | Message::Commit { .. } => self.message(from, message),
            other => {
                if !is_routine(&other) {
                    self.schedule.stir(self.node.cx.view.now);
                    if !forwarded::may_overtake(&other) {
                        forwarded::take_back_all(self);
                    }
                }
                if !post_chunk(self, from, frame, &other) {
                    self.message(from, other);
                }
                // A table or an order may have undone a script, which the next operation of this frame must not overtake.
                self.collect();
                self.requeue();
            }
        }
    }
}

/// Decodes the next messages of a frame, at most [`AHEAD_MAX`], so that their memory can be prefetched together. Stops
/// after any message that is not on the hot path, because such a message may be large.
///
/// # Errors
/// If a message fails to decode. The messages before it are in `ahead`.
#[inline(always)]
fn decode_ahead<'a>(
    rest: &mut &'a [u8],
    ahead: &mut ArrayVec<Message<'a>, AHEAD_MAX>,
) -> Result<(), message::DecodeError> {
    while !ahead.is_full() && !rest.is_empty() {
        let message = message::next(rest)?;
        let is_hot = matches!(
            message,
            Message::Batch(_)
                | Message::Ack(_)
                | Message::Records(_)
                | Message::Forward { .. }
                | Message::ForwardReply { .. }
                | Message::Commit { .. }
        );
        ahead.push(message);
        if !is_hot {
            break;
        }
    }
    Ok(())
}

/// Whether idle nodes exchange this message. Such a message starts no timer.
fn is_routine(message: &Message<'_>) -> bool {
    matches!(
        message,
        Message::AttestationPull { .. }
            | Message::Attestation(_)
            | Message::TopicsPull { .. }
            | Message::Topics(_)
            | Message::TimePull { .. }
            | Message::Time { .. }
            | Message::Databases(_)
            | Message::Uses(_)
            | Message::Grants(_)
            | Message::Digest { .. }
            | Message::Shortage(_)
            | Message::Links(_)
            | Message::Ceiling(_)
            | Message::Offers { .. }
            | Message::Store(DirectoryMessage::Reached(_))
    ) || matches!(message, Message::Report { report, .. } if matches!(**report, Report::Sizes(_)))
}
