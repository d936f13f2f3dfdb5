//! Routes operations. Each operation runs on this node, is forwarded to its primary, or waits (`waiting.rs`).

use super::Engine;
use crate::context::{ExecutionTimes, HELD_BACK_BYTES_MIN, HELD_REPLY_BYTES, SCRATCH_BYTES_MAX};
use crate::message::{ForwardOutcome, Interest, Message, RECEIVED_BYTES_MAX};
use crate::node::{MISDIRECTED, Node};
use crate::partition::Partition;
use crate::partition::primary::{Executed, leaves_outage};
use crate::waiting::{Parked, ReplyTo, WaitReason};
use ringdove_commands::command::Flags;
use ringdove_commands::op::{EncodedOp, LOADING, NO_CLUSTER, Op, ReplyBytes, append_error};
use ringdove_core::flow::Withheld;
use ringdove_core::ids::PartitionId;
use ringdove_core::outcome::{OpOutcome, Unavailable};

impl Engine {
    /// Runs an operation if this node is the primary of its partition, or a follower that can answer it. Otherwise, an
    /// operation of a local client is forwarded. Never returns [`Executed::Full`] or [`Executed::Long`].
    #[inline]
    pub(super) fn attempt(
        &mut self,
        op: &Op<'_>,
        reply_to: ReplyTo,
        deadline_us: u64,
        out: &mut Vec<u8>,
    ) -> Executed {
        if self.node.cx.view.needs_exact_memory(op) {
            self.lanes().divide_memory();
        }
        match self.enter(op.partition) {
            Some((partition, lane)) if partition.is_primary() => {
                match partition.execute(lane, op, reply_to, deadline_us, out) {
                    Executed::Full => self.free_memory_and_retry(op, reply_to, deadline_us, out),
                    Executed::Long => self.start_operation(op, reply_to, deadline_us),
                    executed => executed,
                }
            }
            Some((partition, lane)) => {
                let ReplyTo::Local(request_id) = reply_to else {
                    return Executed::NotNow(WaitReason::NoPrimary);
                };
                if op.may_use_replica
                    && let Some(executed) = partition.read_replica(lane, op, request_id, out)
                {
                    return executed;
                }
                let has_held: bool = lane.held_reads.latest(op.partition, request_id.sink).is_some();
                if let Some(read_us) =
                    lane.replica_read_us.filter(|_| op.may_use_replica && partition.serves_clients())
                {
                    self.node.reading.renew_grants(&mut self.node.cx, read_us, op.connected_us);
                }
                if has_held && let Some(reason) = self.forward_held_reads(op.partition, request_id.sink) {
                    return Executed::NotNow(reason);
                }
                if op.spec.flags.has(Flags::AT_PRIMARY) {
                    self.report_uses(op.partition);
                }
                self.node.forward(op, reply_to, deadline_us, out)
            }
            None => {
                if self.lanes.is_busy(op.partition) {
                    return match self.leads(op.partition) {
                        true => Executed::NotNow(WaitReason::Job),
                        false => self.node.forward(op, reply_to, deadline_us, out),
                    };
                }
                if self.view().is_loading() {
                    append_error(out, LOADING.error);
                    return Executed::Failed(LOADING.outcome);
                }
                if self.node.cx.view.table.incarnation.0 == 0 {
                    append_error(out, NO_CLUSTER);
                    return Executed::Failed(OpOutcome::NotRun(Unavailable::NoPrimary));
                }
                append_error(out, "ERR no such partition");
                Executed::Done
            }
        }
    }

    /// Tries to free memory for a write, and then runs the write again. If there is still too little memory, the reply
    /// is an error.
    #[cold]
    fn free_memory_and_retry(
        &mut self,
        op: &Op<'_>,
        reply_to: ReplyTo,
        deadline_us: u64,
        out: &mut Vec<u8>,
    ) -> Executed {
        self.defragment();
        self.free_memory_for_write(op.partition, op.bytes());
        self.lanes.lane_of(op.partition).state.has_freed_memory = true;
        let attempt = self.attempt(op, reply_to, deadline_us, out);
        self.lanes.enter(op.partition).into_iter().for_each(|(_, lane)| lane.has_freed_memory = false);
        self.lanes.divide_memory();
        attempt
    }

    /// Retries a parked operation, which is then answered or parked again.
    pub(super) fn run(&mut self, mut parked: Parked) {
        if super::departures::is_abandoned(&mut self.node, &self.lanes, &parked) {
            return self.node.ops.expire_parked(&mut self.node.cx, &parked, WaitReason::Abandoned);
        }
        if matches!(parked.reply_to, ReplyTo::Local(_)) && parked.op.encoded().map_name().is_swappable() {
            let Some(instead) = self.follow_swap(parked) else { return };
            parked = instead;
        }
        let reason: Option<WaitReason> = match parked.reply_to {
            ReplyTo::Node(node, _) if !self.node.cx.peers.has_capacity(node) => Some(WaitReason::FullLink),
            reply_to => self.run_encoded(parked.op.encoded(), reply_to, parked.deadline_us),
        };
        if reason != Some(parked.reason) {
            self.node.cx.end_wait(&parked);
            parked.since_us = self.node.cx.view.now.mono_us;
        }
        if let Some(reason) = reason {
            self.park_or_refuse(Parked { reason, ..parked });
        }
    }

    /// Runs an operation that another node sent; answers or parks it.
    pub(super) fn run_forwarded(&mut self, reply_to: ReplyTo, op: EncodedOp<'_>, deadline_us: u64) {
        let now_us: u64 = self.node.cx.view.now.mono_us;
        let parked = |reason| Parked::new(reply_to, op.to_owned(), deadline_us, reason, now_us);
        if let Some(reason) = self.must_queue(op, reply_to)
            && (self.node.ops.has_room_to_wait(&self.node.cx) || self.leads(op.partition()))
            && op.open(&self.table().places).is_some_and(|it| it.fits(self.table()))
        {
            let Node { cx, ops, .. } = &mut self.node;
            match cx.view.now.mono_us < deadline_us && !leaves_outage(op, reason) {
                true if ops.has_room_to_wait(cx) => ops.waiting.park(parked(reason)),
                true => ops.expire(cx, reply_to, op, WaitReason::Overload),
                false => ops.expire(cx, reply_to, op, reason),
            }
        } else if let Some(reason) = self.run_encoded(op, reply_to, deadline_us) {
            self.park_or_refuse(parked(reason));
        }
        self.node.ops.note_arrival(&mut self.node.cx, op.partition());
    }

    /// Tells the replicas which replies they need not keep any longer (`router/received.rs`).
    pub(super) fn report_received_replies(&mut self, is_slow_tick: bool) {
        for (partition, requests) in self.node.ops.router.received.take_due(is_slow_tick) {
            let table = self.table().clone();
            for node in table.assignment(partition).into_iter().flat_map(|held| held.copies()) {
                for requests in requests.chunks(RECEIVED_BYTES_MAX) {
                    let message = Message::RepliesReceived { partition, requests };
                    match node == self.me() {
                        true => self.message(node, message),
                        false => self.node.cx.peers.send_control(node, &message),
                    }
                }
            }
        }
    }

    /// Whether this node is the primary of a partition. If the partition's lane is busy, that includes a role that the
    /// lane has not begun or ended yet.
    pub(super) fn leads(&self, partition: PartitionId) -> bool {
        match self.lanes.busy_figures(partition) {
            Some(figures) => figures.is_primary || self.node.cx.view.is_led_here(partition),
            None => self.lanes.get(partition.index()).is_some_and(Partition::is_primary),
        }
    }

    /// Runs an operation and answers it, unless the reply waits for its commit. Returns the reason if it
    /// can't run now.
    fn run_encoded(&mut self, op: EncodedOp<'_>, reply_to: ReplyTo, deadline_us: u64) -> Option<WaitReason> {
        if matches!(reply_to, ReplyTo::Node(..)) && op.wants_relay() && !self.leads(op.partition()) {
            return self.node.ops.relay(&mut self.node.cx, &mut self.node.contact, op, reply_to, deadline_us);
        }
        let Some(opened) = op.open(&self.node.cx.view.table.places) else {
            self.node.cx.stats.refused.malformed += 1;
            self.node.cx.answer(reply_to, ForwardOutcome::Done, b"-ERR malformed operation\r\n");
            return None;
        };
        if self.node.cx.view.is_outdated(op, &opened, reply_to) {
            self.node.cx.answer(reply_to, ForwardOutcome::Stale(self.node.cx.view.table.version), &[]);
            return None;
        }
        if matches!(reply_to, ReplyTo::Node(..)) && !opened.fits(self.table()) {
            self.node.cx.stats.refused.partition += 1;
            self.node.cx.answer(reply_to, ForwardOutcome::Done, MISDIRECTED);
            return None;
        }
        if self.is_input_overlong() && self.leads(op.partition()) {
            return Some(WaitReason::Overload);
        }
        let mut out = std::mem::take(&mut self.scratch);
        let is_tentative: bool = op.is_tentative() && !self.node.cx.has_room_for(reply_to, HELD_REPLY_BYTES);
        let asked = Op { is_tentative, ..opened.as_op() };
        let attempt: Executed = match ExecutionTimes::is_timed(&asked, op) {
            true => self.attempt_timed(&asked, reply_to, deadline_us, &mut out),
            false => self.attempt(&asked, reply_to, deadline_us, &mut out),
        };
        self.conclude(op, reply_to, attempt, &out);
        if out.capacity() <= SCRATCH_BYTES_MAX {
            out.clear();
            self.scratch = out;
        }
        match attempt {
            Executed::NotNow(reason) => Some(reason),
            _ => None,
        }
    }

    /// Like [`Engine::attempt`], for an operation that may be slow.
    #[inline(never)]
    fn attempt_timed(
        &mut self,
        op: &Op<'_>,
        reply_to: ReplyTo,
        deadline_us: u64,
        out: &mut Vec<u8>,
    ) -> Executed {
        self.timed(reply_to, |engine| engine.attempt(op, reply_to, deadline_us, out))
    }

    /// Answers an operation that has run, unless its reply waits for its commit.
    pub(super) fn conclude(
        &mut self,
        op: EncodedOp<'_>,
        reply_to: ReplyTo,
        executed: Executed,
        reply: &[u8],
    ) {
        match (executed, reply_to) {
            (Executed::Failed(outcome), ReplyTo::Local(request_id)) => {
                self.node.cx.queues.complete(request_id, ReplyBytes::of(outcome, reply.to_vec()));
            }
            (Executed::Done, ReplyTo::Node(..))
                if op.is_tentative()
                    && let Some(notice) =
                        Withheld::of(reply, |bytes| self.node.cx.has_room_for(reply_to, bytes)) =>
            {
                self.node.cx.answer(reply_to, ForwardOutcome::Done, &notice.encode());
            }
            (Executed::Done | Executed::Failed(_), _) => {
                if self.node.cx.view.reported != Interest::default() {
                    // The report of a write must precede its reply.
                    self.collect();
                }
                self.node.cx.answer(reply_to, ForwardOutcome::Done, reply);
            }
            // Collect the lanes' output now, so that the size of the pending reply counts against the link's capacity
            // before the next operation runs.
            (Executed::Waiting(bytes), ReplyTo::Node(..)) if bytes >= HELD_BACK_BYTES_MIN => self.collect(),
            _ => {}
        }
    }
}
