//! Dispatches each message from another node to the partition or to the part of the node that handles it.

use super::Engine;
use crate::controller::Report;
use crate::lane::{LaneInput, Lanes};
use crate::message::{Ack, Message};
use crate::node::{Answer, Node, detect_failures};
use crate::peers::{AckFault, Arrival, Mark};
use crate::waiting::{Gone, ReplyTo};
use ringdove_commands::op::EncodedOp;
use ringdove_core::clients::Query;
use ringdove_core::frame::Class;
use ringdove_core::ids::{NodeId, PartitionId};
use ringdove_core::pubsub::Publication;
use std::sync::Arc;

impl Engine {
    pub(super) fn message(&mut self, from: NodeId, message: Message<'_>) {
        let Node { ref mut cx, ref mut ops, ref mut clients, ref mut pubsub, .. } = self.node;
        let now = cx.view.now;
        match message {
            Message::Attach { partition, .. }
            | Message::Attached { partition, .. }
            | Message::SnapshotChunk { partition, .. }
            | Message::SnapshotAck { partition, .. }
            | Message::SnapshotEnd { partition, .. }
            | Message::SnapshotDone { partition, .. }
            | Message::Base { partition, .. }
            | Message::DigestManifest { partition, .. }
            | Message::MissingKeys { partition, .. }
            | Message::Outline { partition, .. }
            | Message::Reserved { partition, .. }
            | Message::Digest { partition, .. }
            | Message::DigestMismatch { partition, .. }
            | Message::Resume { partition }
            | Message::WatchCommits { partition }
            | Message::Commit { partition, .. }
            | Message::Observed { partition }
            | Message::Forked { partition, .. }
            | Message::RepliesReceived { partition, .. }
            | Message::Delta { partition, .. }
            | Message::DeltaAck { partition, .. } => self.partition_message(from, partition, message),
            Message::Reserve { partition, attempt, bytes } => self.reserve(from, partition, attempt, bytes),
            Message::Ack(ack) => self.acked(from, ack),
            Message::Uses(uses) => self.count_uses(uses),
            Message::Grants(message) => self.handle_grant_message(from, message),
            Message::Forward { id, patience_ms, op } => {
                super::forwarded::receive(self, from, id, patience_ms, EncodedOp(op))
            }
            Message::Cancel { id } => self.unblock(Gone::Operation(ReplyTo::Node(from, id))),
            Message::Departed(ids) => {
                ops.router.departures.note_report(from, &ids, now.mono_us, cx.view.config.waiting_max);
            }
            Message::Delayed { partitions, by_ms } => {
                ops.handle_delay(cx, from, partitions.clone(), by_ms);
                self.delay_transactions(from, partitions, u64::from(by_ms) * 1_000);
            }
            Message::Wake { id } => ops.wake(cx, from, id),
            Message::Executed { id, us } => {
                if let Some(reply_to) = ops.router.awaited(from, id).map(|forwarded| forwarded.reply_to) {
                    self.report_execution(reply_to, us.into());
                }
            }
            Message::Claim { partition, id } if self.lanes.is_busy(partition) => {
                ops.relay_claim(cx, from, id);
                self.queue_if_busy(from, partition, &message);
            }
            Message::Claim { partition, id } => {
                if !self.enter(partition).is_some_and(|(partition, lane)| partition.claim(lane, from, id)) {
                    self.node.ops.relay_claim(&mut self.node.cx, from, id);
                }
            }
            Message::ForwardReply { id, outcome, reply } => ops.forward_reply(cx, from, id, outcome, reply),
            Message::Publish { number, sharded, channel, payload } => {
                pubsub.handle_publish(cx, from, number, &Publication { sharded, channel, payload });
            }
            Message::TopicsPull { asked_us, version, has_gap, shared_with } => {
                self.node.handle_topics_pull(from, asked_us, version, has_gap, shared_with)
            }
            Message::AttestationPull { .. } if !self.node.voting.is_leader() => {}
            Message::AttestationPull { asked_us } => self.node.contact.attest(cx, pubsub, from, asked_us),
            Message::Attestation(attestation) => {
                self.node.contact.handle_attestation(cx, pubsub, from, &attestation)
            }
            Message::Topics(update) => pubsub.handle_topics(cx, from, &update),
            Message::TopicsNoted(version) => pubsub.sharing.handle_noted(cx, from, version),
            Message::Events { number, missed, events } => {
                pubsub.handle_events(cx, from, number, missed, events)
            }
            Message::KillScripts { number } => {
                if cx.peers.arrived(from, number) != Arrival::Again {
                    let receivers = self.kill_local_scripts();
                    self.node.cx.peers.send(from, &Message::Published { number, receivers });
                }
            }
            // The previous release sends the second form while it has no cluster.
            Message::Subscribe(interest) | Message::SubscribeForBroadcast(interest) => {
                clients.subscribe(cx, from, interest);
                clients.update_interest(cx, &self.node.surveys);
            }
            Message::Feed { header, items } => clients.handle_feed(cx, &ops.router, from, header, items),
            Message::RedirectBroken(gone) => clients.break_redirects(cx, Some(from), gone),
            Message::Query { number, question } => match cx.peers.arrived(from, number) {
                Arrival::Again => cx.stats.refused.sequence += 1,
                _ => self.start_answering(Arc::new(Query { from, number, question: *question })),
            },
            Message::Answer { number, tally } => {
                self.node.surveys.take_answer(cx, clients, from, number, Answer::Tally(tally))
            }
            Message::Databases(databases) => cx.peers.set_databases(from, databases),
            Message::Published { number, receivers } => {
                self.node.surveys.take_answer(cx, clients, from, number, Answer::Count(receivers))
            }
            Message::Table(table) => self.table_received(from, *table),
            Message::TableStep(step) => self.table_step(from, step),
            Message::TableStepWithPasts(step, pasts) => self.table_step(from, step.with_pasts(pasts)),
            Message::TableDelta(delta) => self.table_delta(from, *delta),
            Message::TablePull { incarnation, version } => self.node.answer_pull(from, incarnation, version),
            Message::TimePull { asked_us } => self.node.clock.send_time(cx, from, asked_us),
            Message::Time { asked_us, incarnation, wall_ms } => {
                let asked =
                    self.node.clock.time.record_time_reply(now.mono_us, from, asked_us, incarnation, wall_ms);
                cx.stats.refused.unasked += u64::from(!asked);
            }
            // A node may only send its own join requests and reports, but a member may relay those of other nodes.
            Message::Join { ref member, relayed } if !cx.may_send_for(from, member.node, relayed) => {
                cx.stats.refused.sender += 1;
            }
            Message::Report { from: reporter, relayed, .. } if !cx.may_send_for(from, reporter, relayed) => {
                cx.stats.refused.sender += 1;
            }
            Message::Returned(returned) => {
                self.node.directories.handle_returned(cx, &mut self.node.controller, from, *returned)
            }
            Message::ProposeIncarnation { asked_us, incarnation, agreed: false } => {
                if self.node.incarnation_proposed(from, asked_us, incarnation) {
                    self.journal().write_promise();
                }
            }
            Message::ProposeIncarnation { asked_us, incarnation, agreed: true } => {
                self.node.recovery.record_consent(cx.view.now, from, asked_us, incarnation);
            }
            Message::Store(news) => self.handle_directory_message(from, news),
            Message::Offers { policy, offers } => self.offers_received(from, policy, offers),
            Message::ClaimSeeds(seeds) => {
                self.node.joining.claims.record(&cx.peers, from, seeds.into_iter().collect())
            }
            Message::Cut(id, step) => self.node.cuts.receive(cx, from, id, *step),
            Message::Rival(notice) => {
                self.node.rivals.record_notice(&cx.view.table, now.mono_us, from, notice)
            }
            Message::ReceivingRecords => cx.peers.note_receiving(from, Class::Records, now.mono_us),
            Message::ReceivingBulk => cx.peers.note_receiving(from, Class::Bulk, now.mono_us),
            Message::VotersChanging => cx.peers.set_changing_voters(from, true),
            Message::DiskFull(is_full) => self.journal().handle_disk_full(from, is_full),
            Message::Ceiling(bytes) => cx.peers.note_ceiling(from, bytes),
            Message::Shortage(shortage) => self.node.shortages.note(cx, from, shortage),
            Message::Links(links) => self.node.link_health.note(cx, from, links),
            Message::Misfit(misfit) => {
                self.node.cross_slot_scripts.keep(&misfit, from, cx.view.now.mono_us);
            }
            Message::DiskLate(is_late) => self.node.directories.record_disk_late(from, is_late),
            Message::Build { version, holds_level } => {
                cx.peers.builds.record_version(from, version, holds_level);
            }
            Message::Silence(suspect, statement) => {
                self.node.detector.hear(cx, &self.node.voting.voters(&cx.view), from, (suspect, statement));
                // An overdue tick first has to account for the pause of this node.
                if now.mono_us < self.next_wake_us() {
                    detect_failures(&mut self.node);
                }
                self.schedule.hurry(now);
            }
            Message::FailureTimeout(us) => cx.note_timeout(from, us),
            // The joining node's build is too old for this cluster, and its link is about to be closed.
            Message::Join { ref member, .. } if cx.is_outdated(&self.node.controller, member.node) => {}
            Message::Join { member, relayed } => {
                if self.node.voting.is_leader() {
                    self.node.note_memory_of(member.node);
                    self.node.controller.join(now, *member);
                } else if !relayed && let Some(leader) = cx.peers.leader {
                    cx.peers.send_control(leader, &Message::Join { member, relayed: true });
                }
            }
            Message::Order { term, order } => {
                cx.peers.learn_leader(term, Some(from));
                match cx.peers.leader == Some(from) && cx.peers.term == term {
                    true => self.order(from, order),
                    false => cx.stats.refused.sender += 1,
                }
            }
            Message::Report { from: reporter, report, relayed } => {
                if matches!(*report, Report::Stop) && cx.view.table.is_live(reporter) {
                    self.node.controller.note_stop(reporter);
                }
                if self.node.voting.is_leader() {
                    cx.count_refused_report(reporter, &report);
                    self.node.controller.report(now, reporter, *report);
                } else if !relayed && let Some(leader) = cx.peers.leader {
                    let report = Message::Report { from: reporter, report, relayed: true };
                    cx.peers.send_control(leader, &report);
                }
            }
            Message::Sealed(sealed) if self.node.voting.is_leader() => {
                self.node.controller.sealed(now, from, sealed);
            }
            // Ignore `Sealed` if this node is no longer the leader.
            Message::Sealed(_) | Message::Unused => {}
            // `Engine::frame` handles batches and records.
            Message::Batch(_) | Message::Records(_) => {}
        }
    }

    /// Passes a message to the partition `id`, now or when its lane returns from a job.
    fn partition_message(&mut self, from: NodeId, id: PartitionId, message: Message<'_>) {
        if self.queue_if_busy(from, id, &message) {
            return;
        }
        if let Message::SnapshotChunk { entries, .. } = &message {
            self.free_memory_for_chunk(id, entries.len());
        }
        match self.enter(id) {
            Some((partition, lane)) => partition.message(lane, from, message),
            None => self.node.cx.stats.refused.partition += 1,
        }
    }

    /// Handles the acknowledgement of a batch: tells each partition whether its records were accepted.
    fn acked(&mut self, from: NodeId, ack: Ack) {
        if ack.refused.len() > self.lanes.len() {
            self.node.cx.stats.refused.oversize += 1;
            return;
        }
        if self.node.cx.is_implausible_version(ack.table_version) {
            self.node.cx.stats.refused.sequence += 1;
            return;
        }
        let mut marks = match self.node.cx.peers.acked(from, self.node.cx.view.now.mono_us, &ack) {
            Err(AckFault::Impossible) => return self.node.cx.stats.refused.sequence += 1,
            Err(AckFault::UnexpectedAnswer) => return self.node.cx.stats.refused.unasked += 1,
            Ok(marks) => marks,
        };
        if ack.number == 0 {
            self.node.controller.heartbeat_answered(self.node.cx.view.now, from, ack.echo_us);
        }
        if ack.table_version > self.node.cx.view.table.version && self.node.contact.is_large() {
            // A resting peer sends no heartbeat that would announce its table.
            self.node.cx.queues.pull_table(from);
        }
        if ack.refused.is_empty() {
            self.post_marks(from, &mut marks);
        }
        prefetch(&self.lanes, &marks);
        for &mark in &marks {
            if ack.refused.iter().any(|(partition, _)| *partition == mark.partition) {
                continue;
            }
            if let Some((partition, lane)) = self.enter(mark.partition) {
                partition.acked(lane, from, mark);
                lane.schedule_notifications();
            } else if let Some(absence) = self.lanes.absence_of(mark.partition) {
                absence.queue(LaneInput::Acked(from, mark));
            }
        }
        for (id, refusal) in ack.refused {
            // A mark describes one `Records` message of the batch. The partition's first mark is enough: if it belongs
            // to the current attempt to build the follower's replica, so do all later marks.
            // The refusal may concern any of the messages, so it is outdated only if the last one is.
            let mut own = marks.iter().filter(|mark| mark.partition == id);
            let mark =
                own.next().map(|first| Mark { round: own.next_back().unwrap_or(first).round, ..*first });
            match (self.lanes.lane_id(id), mark) {
                (Some(lane), Some(mark)) => self.tell_lane(lane, LaneInput::Refused(from, mark, refusal)),
                (Some(_), None) => self.node.cx.stats.refused.unasked += 1,
                (None, _) => self.node.cx.stats.refused.partition += 1,
            }
        }
    }
}

/// Reads the partitions whose records were acknowledged, so that their cache misses overlap.
fn prefetch(partitions: &Lanes, marks: &[Mark]) {
    let marked = || marks.iter().filter_map(|mark| partitions.get(mark.partition.index()));
    let read = marked().fold(0, |read, partition| read ^ partition.promised.0);
    std::hint::black_box(marked().fold(read, |read, partition| read ^ partition.prefetch_role()));
}
