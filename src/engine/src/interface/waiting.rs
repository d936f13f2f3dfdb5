//! Decides what happens to an operation that cannot run: whether it may wait, when it is retried, and when it expires.
//! [`Waiting`](crate::waiting) holds the operations meanwhile.
//!
//! A new operation that cannot run goes through [`Engine::reason_to_refuse`]. Every operation that has waited goes through
//! [`Engine::resume_waiting`].

use super::Engine;
use crate::context::Refusal;
use crate::lane::LaneId;
use crate::message::ForwardOutcome;
use crate::node::{NO_LINK, Node};
use crate::partition::primary::{Holders, PATIENCE_US, leaves_outage};
use crate::waiting::{Footprint, Parked, Queue, ReplyTo, Turn, WaitReason};
use ringdove_commands::op::{EncodedOp, Op, OwnedOp, Submitted};
use ringdove_core::ids::PartitionId;
use ringdove_core::mutants::Mutant;
use ringdove_core::outcome::{RequestId, Unavailable};

impl Engine {
    // ---- Beginning to wait ----

    /// Why a new operation has to wait behind earlier operations of its partition, if it has to.
    ///
    /// An operation of another node never waits for a closed route, nor behind the local operations that do, because the
    /// route may be waiting for that very operation or for its sender.
    #[inline]
    pub(super) fn reason_to_queue(&self, partition: PartitionId, is_local: bool) -> Option<WaitReason> {
        let (waiting, is_closed) = (&self.node.ops.waiting, self.node.ops.router.routes.is_closed(partition));
        match waiting.first_reason(partition) {
            Some(reason) if is_local || !is_closed || waiting.parks_for_others(partition) => {
                Some(reason.passed_on())
            }
            _ => (is_local && is_closed).then_some(WaitReason::Rerouting),
        }
    }

    /// Like [`Engine::reason_to_queue`], for an encoded operation. The steps that release locks never queue, because the
    /// earlier operations may be waiting for those locks.
    #[inline]
    pub(super) fn must_queue(&self, op: EncodedOp<'_>, reply_to: ReplyTo) -> Option<WaitReason> {
        let is_local: bool = !matches!(reply_to, ReplyTo::Node(..));
        self.reason_to_queue(op.partition(), is_local)
            .filter(|_| !op.releases_locks() || self.node.cx.view.config.mutation.is(Mutant::ParkCommit))
            .filter(|_| is_local || op.wants_relay() || !self.returns_forwarded(op.partition()))
    }

    /// Whether the operations that other nodes send to the partition's primary go back at once. If they waited here, they could run
    /// when this node is appointed again, long after their senders have given them up.
    fn returns_forwarded(&self, partition: PartitionId) -> bool {
        !self.leads(partition) && !self.node.cx.view.config.mutation.is(Mutant::RunInLaterEpoch)
    }

    /// Why an operation that would wait for `reason` is refused instead, if it is. Waiting is in vain if the cause has
    /// already outlasted the timeout of operations. An operation that `has_place` has waited or been forwarded before.
    fn reason_to_refuse(
        &self,
        partition: PartitionId,
        reason: WaitReason,
        has_place: bool,
    ) -> Option<WaitReason> {
        match self.lasting_outage(partition) {
            _ if reason == WaitReason::StuckLock => Some(reason),
            // A lack of replicas only concerns the operations that need them.
            Some(outage) if outage != WaitReason::NoReplicas || outage == reason => Some(outage),
            _ if has_place || self.node.ops.has_room_to_wait(&self.node.cx) => None,
            _ if reason.unavailable() == Unavailable::TryAgain => Some(WaitReason::Overload),
            _ => Some(reason),
        }
    }

    /// Parks an operation that a local client has just submitted, or appends its refusal to `out`.
    #[inline(never)]
    pub(super) fn park_submitted(
        &mut self,
        request_id: RequestId,
        op: &Op<'_>,
        deadline_us: u64,
        reason: WaitReason,
        out: &mut Vec<u8>,
    ) -> Submitted {
        if let Some(reason) = self.reason_to_refuse(op.partition, reason, false) {
            let reply =
                Refusal::of(op.may_have_run, reason).reply(&self.node.cx.view, request_id, op.partition);
            self.node.cx.stats.expired_patience += 1;
            self.node.cx.stats.in_doubt += u64::from(op.may_have_run);
            self.node.contact.note_refusal(self.node.cx.view.now.mono_us);
            out.extend_from_slice(&reply);
            return Submitted::Failed(reply.outcome());
        }
        self.node.cx.stats.parked += 1;
        let partition: PartitionId = op.partition;
        let (reply_to, op) = (ReplyTo::Local(request_id), OwnedOp::new(op, &self.node.cx.view.table.places));
        self.node.ops.waiting.park(Parked::new(
            reply_to,
            op,
            deadline_us,
            reason,
            self.node.cx.view.now.mono_us,
        ));
        self.node.ops.note_arrival(&mut self.node.cx, partition);
        Submitted::Pending(0)
    }

    /// Parks an operation that can't run now, or refuses it.
    pub(super) fn park_or_refuse(&mut self, parked: Parked) {
        let (partition, wants_relay) = (parked.partition(), parked.op.encoded().wants_relay());
        // A node that forwarded an operation routes it again by itself. Only two nodes park an operation on behalf of
        // another node: the primary, and a relay whose link to the primary is full.
        let parks_for_others: bool =
            self.leads(partition) || (wants_relay && parked.reason.unavailable() == Unavailable::TryAgain);
        if matches!(parked.reply_to, ReplyTo::Node(..)) && !parks_for_others {
            let has_no_link: bool = wants_relay && parked.reason == WaitReason::NoPrimary;
            let version = if has_no_link { NO_LINK } else { self.node.cx.view.table.version };
            return self.node.cx.answer(parked.reply_to, ForwardOutcome::Stale(version), &[]);
        }
        let is_overdue: bool = self.node.cx.view.is_overdue(parked.deadline_us)
            || leaves_outage(parked.op.encoded(), parked.reason);
        let has_place: bool = matches!(parked.reply_to, ReplyTo::Local(_));
        match self
            .reason_to_refuse(partition, parked.reason, has_place)
            .or(is_overdue.then_some(parked.reason))
        {
            Some(reason) => self.node.ops.expire_parked(&mut self.node.cx, &parked, reason),
            None => {
                self.node.cx.stats.parked += 1;
                self.node.ops.waiting.park(parked);
            }
        }
    }

    // ---- Continuing ----

    /// Handles an operation that has left its queue. An overdue operation expires, an operation that must not overtake
    /// an earlier operation is parked again, and any other operation is retried.
    pub(super) fn resume_waiting(&mut self, parked: Parked) {
        if self.node.cx.view.now.mono_us >= parked.deadline_us {
            self.node.ops.expire_parked(&mut self.node.cx, &parked, parked.reason);
        } else if self.must_queue(parked.op.encoded(), parked.reply_to).is_some() {
            self.node.ops.waiting.park(parked);
        } else {
            self.run(parked);
        }
    }

    /// Retries the operations that are parked at a partition. Once all further operations would have to queue again, they
    /// stay in their queue unvisited.
    pub(super) fn run_parked(&mut self, id: PartitionId) {
        // While the queue is taken out below, an operation that is taken back would get ahead of it.
        super::forwarded::take_back_for(self, id);
        let takes_turns = |engine: &Engine| {
            let Node { cx, ops, .. } = &engine.node;
            ops.waiting.is_contended(id)
                && !ops.router.routes.is_closed(id)
                && engine.leads(id)
                && !cx.view.config.mutation.is(Mutant::WaiterStopsPartition)
                && !cx.view.config.mutation.is(Mutant::ParkCommit)
        };
        let (is_contended, mut queue) = (takes_turns(self), self.node.ops.waiting.unpark(id));
        if queue.len() > 1 && self.node.cx.view.config.mutation.is(Mutant::LoseLastQueued) {
            queue.pop_back();
        }
        // Whatever holds back the operation of another node also holds back a local one.
        while let Some(parked) = match self.reason_to_queue(id, !queue.has_forwarded()) {
            _ if is_contended => queue.pop_out_of_turn(self.node.cx.view.now.mono_us),
            Some(_) if queue.has_any_for_primary() && self.returns_forwarded(id) => queue.pop_front(),
            Some(_) => queue.pop_out_of_turn(self.node.cx.view.now.mono_us),
            None => queue.pop_front(),
        } {
            self.resume_waiting(parked);
        }
        if !is_contended {
            queue.turns.iter_mut().for_each(|turns| turns.interrupt());
        }
        self.node.ops.waiting.park_rest(id, queue);
        if takes_turns(self) {
            let mut queue: Queue = self.node.ops.waiting.unpark(id);
            let reason: WaitReason = self.run_turns(id, &mut queue);
            queue.turns().end_pass(reason, self.node.cx.view.now.mono_us);
            self.node.ops.waiting.park_rest(id, queue);
        }
        let Node { cx, ops, .. } = &mut self.node;
        for prepare in ops.waiting.take_stopped_prepares(id, cx.view.now.mono_us.saturating_sub(PATIENCE_US))
        {
            ops.expire_parked(cx, &prepare, prepare.reason);
        }
    }

    /// Retries the operations of a primary whose turns have come, until one of them has to wait for something else than a lock.
    /// Returns the reason for which operations still wait.
    fn run_turns(&mut self, id: PartitionId, queue: &mut Queue) -> WaitReason {
        let Some(holders) = self.enter(id).and_then(Holders::of) else { return WaitReason::Job };
        let (report, view) = (holders.report(), &self.node.cx.view);
        for prepare in queue.begin_pass(view.table.version, report, &|parked| Footprint::of(parked, view)) {
            self.node.ops.expire_parked(&mut self.node.cx, &prepare, WaitReason::Cancelled);
        }
        let mut last: Option<Turn> = None;
        while let Some((waiter, has_met_lock)) = queue.turns().next(last) {
            let Some(holders) = self.enter(id).and_then(Holders::of) else { return WaitReason::Job };
            let turn: Turn = *last.insert(waiter.turn);
            if has_met_lock && holders.hold_up(&waiter.footprint) {
                continue;
            }
            let reason: Option<WaitReason> = queue.take_turn(turn, |parked| {
                let reply_to: ReplyTo = parked.reply_to;
                self.resume_waiting(parked);
                self.node.ops.waiting.take_last(id, reply_to)
            });
            // The beginning of a job parks the operations that its lane has given back.
            let first: Option<WaitReason> = self.node.ops.waiting.first_reason(id);
            if let Some(obstacle) = reason.filter(|&reason| reason != WaitReason::Lock).or(first) {
                return obstacle;
            }
            if let (Some(footprint), Some(holders)) =
                (queue.turns().note_lock(turn), self.enter(id).and_then(Holders::of))
            {
                holders.contest(footprint, turn.rank);
            }
        }
        WaitReason::Lock
    }

    /// Retries the operations that are parked for a lane, beginning with the partition that has waited longest.
    pub(super) fn run_parked_of(&mut self, lane: LaneId) {
        let waiting = &self.node.ops.waiting;
        let mut partitions: Vec<PartitionId> =
            waiting.partitions().filter(|&id| self.lanes.lane_id(id) == Some(lane)).collect();
        ringdove_core::sort::by_key(&mut partitions, |&id| waiting.first(id).map(|first| first.deadline_us));
        partitions.into_iter().for_each(|id| self.run_parked(id));
        self.settle();
    }

    /// Retries the held operations of other nodes, as far as their links have room for the replies now.
    #[inline]
    pub(super) fn run_held(&mut self) {
        while let Node { cx, ops, .. } = &mut self.node
            && let Some(parked) = ops.waiting.next_held(|node, first| {
                cx.peers.has_capacity(node) || cx.view.now.mono_us >= first.deadline_us
            })
        {
            self.resume_waiting(parked);
        }
    }

    /// Parks the operations that have to be routed again, and marks their partitions as runnable.
    #[inline]
    pub(super) fn requeue(&mut self) {
        let node: &mut Node = &mut self.node;
        node.ops.waiting.park_recalled(|partition| node.cx.queues.mark_runnable(partition));
        while let Some(partition) = node.ops.router.routes.next_advanced() {
            node.send_deferred(partition);
        }
        // Returned operations were sent before the recalled ones, so they end up ahead of them.
        for (partition, should_pause) in node.ops.router.routes.reopen() {
            node.ops.park_deferred(&node.cx, partition);
            let has_departed = |it| node.ops.router.departures.includes(it);
            for parked in node.ops.waiting.park_returned(partition, &has_departed) {
                node.ops.expire_parked(&mut node.cx, &parked, WaitReason::Overtaken);
            }
            if !should_pause {
                node.cx.queues.mark_runnable(partition);
            }
        }
        if !node.ops.waiting.swapped.is_idle() {
            self.end_swap();
        }
    }
}
