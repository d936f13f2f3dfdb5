//! Dispatches messages about one partition that arrive from its other replicas.

use super::Partition;
use super::recovery::DeltaPart;
use super::snapshot::Content;
use super::snapshot::staging::Received;
use crate::context::LaneState;
use crate::controller::Report;
use crate::message::Message;
use ringdove_core::ids::NodeId;

impl Partition {
    /// Handles a message addressed to this partition. Other kinds of message are ignored.
    pub fn message(&mut self, lane: &mut LaneState, from: NodeId, message: Message<'_>) {
        match message {
            Message::Attach { epoch, attempt, after, .. } => self.attach(lane, from, epoch, attempt, after),
            Message::Attached { attempt, .. } => self.attached(lane, from, attempt),
            Message::SnapshotChunk { attempt, number, as_of, crc, entries, dedup, .. } => {
                let chunk = Received { number, as_of, content: Content::Entries, entries, dedup };
                self.snapshot_chunk(lane, from, attempt, chunk, Some(crc));
            }
            Message::DigestManifest { attempt, number, as_of, entries, .. }
            | Message::Outline { attempt, number, as_of, outline: entries, .. } => {
                let content: Content = match message {
                    Message::DigestManifest { .. } => Content::Manifest,
                    _ => Content::Outline,
                };
                let chunk = Received { number, as_of, content, entries, dedup: &[][..] };
                self.snapshot_chunk(lane, from, attempt, chunk, None);
            }
            Message::SnapshotAck { attempt, number, .. } => self.snapshot_acked(lane, from, attempt, number),
            Message::SnapshotEnd { attempt, sequence, count, digest, clock, .. } => {
                self.snapshot_end(lane, from, attempt, sequence, count, digest, clock);
            }
            Message::SnapshotDone { attempt, verdict, .. } => {
                self.snapshot_done(lane, from, attempt, verdict)
            }
            Message::Resume { .. } => self.resume_follower(lane, from),
            Message::WatchCommits { .. } => self.announce_commits_to(lane, from),
            Message::Commit { epoch, commit, .. } => self.take_commit(lane, from, epoch, commit),
            Message::Observed { .. } => self.note_observed(lane, from),
            Message::Forked { .. } if !self.follows(from) => lane.stats.refused.sender += 1,
            Message::Forked { fork, .. } => {
                self.replica.iter_mut().for_each(|it| it.committed_fork = Some(fork))
            }
            Message::Base { attempt, .. } => self.handle_base(lane, from, attempt),
            Message::Reserved { attempt, has_room, .. } => self.reserved(lane, from, attempt, has_room),
            Message::MissingKeys { attempt, number, hashes, .. } => {
                self.handle_missing_keys(lane, from, attempt, number, hashes)
            }
            Message::Delta { epoch, number, crc, records, end, .. } => {
                self.delta(lane, from, epoch, DeltaPart { number, crc, records, end });
            }
            Message::RepliesReceived { requests, .. } => self.release_replies(lane, requests),
            Message::DeltaAck { epoch, number, .. } => self.delta_acked(lane, from, epoch, number),
            Message::Digest { .. } if !self.follows(from) => lane.stats.refused.sender += 1,
            Message::Digest { epoch, .. } if epoch != self.epoch => lane.stats.refused.epoch += 1,
            Message::Digest { epoch, sequence, digest, .. } => {
                match self.compare_digest(epoch, sequence, digest) {
                    Some(true) => lane.stats.digests_equal += 1,
                    Some(false) => {
                        lane.stats.digest_mismatches += 1;
                        tracing::warn!(
                            partition = %self.id, primary = %from, %sequence,
                            "this node's replica of a partition differs from its primary's; it will be rebuilt"
                        );
                        lane.outbox
                            .send(from, &Message::DigestMismatch { partition: self.id, epoch, sequence });
                    }
                    None => {}
                }
            }
            Message::DigestMismatch { epoch, .. } if epoch != self.epoch => {
                lane.stats.refused.epoch += 1;
            }
            Message::DigestMismatch { .. } if !self.is_followed_by(from) => {
                lane.stats.refused.sender += 1;
            }
            Message::DigestMismatch { epoch, sequence, .. } => {
                lane.stats.digest_mismatches += 1;
                tracing::warn!(
                    partition = %self.id, follower = %from, %sequence,
                    "a follower's replica differs from this primary's; it will be rebuilt from here"
                );
                let sound = false;
                lane.outbox.report(Report::Lagging { partition: self.id, epoch, node: from, sound });
            }
            _ => {}
        }
    }
}
