//! Carries operations to primaries on other nodes, and handles their replies. If there is no link to a primary, one
//! other member relays the operation. `forwarding.rs` decides when the operation of a local client is sent.

use super::Node;
use crate::context::{Notice, Refusal};
use crate::message::{ForwardOutcome, Message};
use crate::router::Forwarded;
use crate::waiting::{Parked, ReplyTo, Ticket, WaitReason};
use ringdove_commands::op::{EncodedOp, ReplyBytes};
use ringdove_core::ids::{Epoch, Level, NodeId, PartitionId, TableVersion};
use ringdove_core::mutants::Mutant;
use ringdove_core::outcome::OpOutcome;
use ringdove_core::table::Assignment;

/// The reply to an operation whose keys don't belong to the partition that it names.
pub(crate) const MISDIRECTED: &[u8] =
    b"-ERR the operation was sent to a partition that its keys don't belong to\r\n";

/// A relay only forwards to a primary that has answered a message sent within this time.
const ANSWERED_LATELY_US: u64 = 1_000_000;

/// The table version that a relay puts in a `Stale` reply to say that it has no link to the primary.
pub(crate) const NO_LINK: TableVersion = TableVersion(0);

/// The error for a command that the primary's older build does not have.
const NEEDS_UPGRADE: &[u8] =
    b"-ERR This command is not available until all nodes of the cluster run ringdove 0.2.0 or later\r\n";
const NEEDS_LATEST: &[u8] =
    b"-ERR This command is not available until all nodes of the cluster run ringdove 0.4.0 or later\r\n";

fn has_tag_of_node(forwarded: &Forwarded) -> bool {
    forwarded.op.encoded().tag().is_some_and(|tag| tag.is_of_node())
}

impl Node {
    pub(super) fn send_forward(&mut self, forwarded: Forwarded) {
        let Forwarded { to, deadline_us, .. } = forwarded;
        let patience_ms = (deadline_us.saturating_sub(self.view.now.mono_us) / 1_000) as u32;
        let (id, op) = self.router.forward(forwarded);
        self.stats.forwarded += 1;
        self.peers.send(to, &Message::Forward { id, patience_ms, op: op.encoded().0 });
    }

    /// The next hop for an operation to `primary`: the primary itself or, without a link to it, a member that may
    /// have one.
    pub(super) fn next_hop(&mut self, primary: NodeId, partition: PartitionId) -> Option<NodeId> {
        let Node { view, peers, router, .. } = self;
        let is_usable = |node| peers.takes_operations(node);
        let current_relay = router.relayed_over(partition).filter(|&over| is_usable(over));
        if current_relay.is_some() || is_usable(primary) {
            return current_relay.or(Some(primary));
        }
        if peers.linked(primary) {
            // The answer shows when the primary has entered this incarnation.
            peers.send_heartbeat_now(primary);
            return None;
        }
        if view.config.mutation.is(Mutant::NoRelays) {
            return None;
        }
        let (me, now_us) = (view.me, view.now.mono_us);
        let others = view.table.members.keys().copied().filter(|&node| node != me && node != primary);
        router.relays.choose(primary, now_us, others.filter(|&node| is_usable(node)))
    }

    /// Relays an operation to its primary, on behalf of a node that has no link to that primary. Returns the reason if
    /// that isn't possible.
    pub(crate) fn relay(
        &mut self,
        op: EncodedOp<'_>,
        reply_to: ReplyTo,
        deadline_us: u64,
    ) -> Option<WaitReason> {
        let Node { view, peers, .. } = &*self;
        let assignment = view.table.assignment(op.partition()).filter(|owned| owned.epoch > Epoch(0));
        let Some(&Assignment { primary, .. }) = assignment else { return Some(WaitReason::NoPrimary) };
        // Don't relay to a primary that may just have died, because the outcome would be in doubt. It is better for the
        // client to wait for the next primary.
        let answers = view.now.mono_us < peers.answered_us(primary) + ANSWERED_LATELY_US
            || self.is_vouched_for(primary);
        if !peers.takes_operations(primary) || !answers || !view.table.is_live(primary) {
            self.contact.note_wanted(primary, self.view.now.mono_us);
            return Some(WaitReason::NoPrimary);
        }
        if !peers.has_capacity(primary) {
            return Some(WaitReason::FullLink);
        }
        let mut op = op.to_owned();
        op.set_relay(false);
        self.send_forward(Forwarded::new(reply_to, op, primary, self.view.now.mono_us..deadline_us));
        None
    }

    /// Handles the report of `from` that long work delays its answers for these partitions. A relay passes the report on.
    pub(crate) fn handle_delay(&mut self, from: NodeId, partitions: Vec<PartitionId>, by_ms: u32) {
        // The primary and then its followers may each need the time of one job.
        let extension_us_max = self.view.config.job_us_max.saturating_mul(2);
        let (now_us, by_us) = (self.view.now.mono_us, u64::from(by_ms) * 1_000);
        let origins = self.router.extend(now_us, from, &partitions, by_us, extension_us_max);
        let message = Message::Delayed { partitions, by_ms };
        origins.into_iter().for_each(|origin| self.peers.send_control(origin, &message));
    }

    /// Holds back an operation from `node` until that node has received earlier replies.
    pub(crate) fn hold(&mut self, node: NodeId, reply_to: ReplyTo, op: EncodedOp<'_>, deadline_us: u64) {
        if !self.has_room_to_wait() {
            return self.expire(reply_to, op, WaitReason::Overload);
        }
        self.stats.parked += 1;
        self.waiting
            .hold(node, Parked { reply_to, op: op.to_owned(), deadline_us, reason: WaitReason::FullLink });
    }

    /// The number of operations that are in flight to another node, or have not run yet.
    pub(crate) fn pending_operations(&self) -> usize {
        self.router.pending() + self.waiting.len() + self.doubts.len()
    }

    /// Whether one more operation may wait.
    pub(crate) fn has_room_to_wait(&self) -> bool {
        self.pending_operations() < self.view.config.waiting_max
    }

    /// Keeps an operation that has to be sent again, and closes its route.
    fn give_back(&mut self, ticket: Ticket, parked: Parked, should_pause: bool) {
        self.router.routes.close(parked.partition(), should_pause);
        self.waiting.give_back(ticket, parked);
    }

    /// Cancels the blocking operations whose clients are gone, both here and on the primaries that they were forwarded
    /// to.
    pub(crate) fn unblock(&mut self, is_gone: &dyn Fn(ReplyTo) -> bool) {
        for (to, id) in self.router.cancel_waiting(is_gone) {
            self.peers.send(to, &Message::Cancel { id });
        }
        let is_cancelled = |parked: &Parked| parked.op.encoded().waits() && is_gone(parked.reply_to);
        let deferring: Vec<PartitionId> = self.router.routes.deferring().collect();
        let deferred: Vec<Parked> = deferring
            .into_iter()
            .flat_map(|id| self.router.routes.take_deferred(id, &is_cancelled))
            .collect();
        for Parked { reply_to, op, .. } in self.waiting.take_cancelled(is_gone).into_iter().chain(deferred) {
            // The sender takes the cancellation of a tagged operation as proof that no attempt has run.
            match reply_to {
                ReplyTo::Node(..) if op.encoded().may_have_run() && op.encoded().tag().is_some() => {
                    self.refuse(reply_to, op.encoded().partition(), Refusal::InDoubt { age_us: 0 })
                }
                _ => self.expire(reply_to, op.encoded(), WaitReason::Cancelled),
            }
        }
    }

    /// Handles a `Wake` message, in which `from` asks whether the client of a forwarded operation is still waiting. A
    /// relay passes the question on to the client's node.
    pub(crate) fn wake(&mut self, from: NodeId, id: u64) {
        let Some(forwarded) = self.router.awaited(from, id) else { return };
        let partition = forwarded.partition();
        match forwarded.reply_to {
            ReplyTo::Local(_) => self.peers.send(from, &Message::Claim { partition, id }),
            ReplyTo::Node(node, id) => self.peers.send(node, &Message::Wake { id }),
            ReplyTo::Nobody => {}
        }
    }

    /// Passes a `Claim` (the confirmation that a blocked client is still waiting) from `from` on to the primary, if the
    /// local node relayed the operation.
    pub(crate) fn relay_claim(&mut self, from: NodeId, id: u64) {
        if let Some((id, forwarded)) = self.router.forwarded_for(ReplyTo::Node(from, id)) {
            let partition = forwarded.partition();
            self.peers.send(forwarded.to, &Message::Claim { partition, id });
        }
    }

    pub(crate) fn answer(&mut self, reply_to: ReplyTo, outcome: ForwardOutcome, reply: &[u8]) {
        match reply_to {
            ReplyTo::Local(request_id) => self.queues.complete(request_id, ReplyBytes::from_slice(reply)),
            ReplyTo::Node(node, id) => self.peers.reply(node, id, outcome, reply),
            ReplyTo::Nobody => {}
        }
    }

    /// Refuses an operation that cannot wait any longer. If an earlier attempt may have run, its outcome is unknown.
    pub(crate) fn expire(&mut self, reply_to: ReplyTo, op: EncodedOp<'_>, reason: WaitReason) {
        // A transaction counts a step that could not run as a conflict, and tries again.
        self.stats.expired_patience += u64::from(!op.is_transaction_step());
        self.refuse(reply_to, op.partition(), Refusal::to(reply_to, op, reason));
    }

    pub(crate) fn refuse(&mut self, reply_to: ReplyTo, partition: PartitionId, refusal: Refusal) {
        self.stats.in_doubt += u64::from(refusal.is_in_doubt() && matches!(reply_to, ReplyTo::Local(_)));
        match refusal.notice(&self.view, reply_to, partition) {
            Some(Notice::Reply(request_id, reply)) => self.queues.complete(request_id, reply),
            Some(Notice::Doubt(request_id, age_us)) => self.report_doubt(request_id, age_us),
            Some(Notice::Answer(node, id, (outcome, bytes))) => self.peers.reply(node, id, outcome, &bytes),
            None => {}
        }
    }

    /// Refuses a forwarded operation whose last attempt has not run.
    fn refuse_forwarded(&mut self, forwarded: &Forwarded, reason: WaitReason) {
        let refusal = Refusal::of(forwarded.op.encoded().may_have_run(), reason);
        self.refuse(forwarded.reply_to, forwarded.partition(), refusal);
    }

    /// Gives up the unanswered operations that were sent to `node`. Reads and exactly-once writes are retried. Other
    /// writes fail with an unknown outcome.
    pub(crate) fn abort_forwarded_to(&mut self, node: NodeId) {
        let (now_us, heard_us) =
            (self.view.now.mono_us, self.peers.get(node).map_or(0, |peer| peer.heard_us));
        for forwarded in self.router.lost(node) {
            let age_us: u64 = now_us.saturating_sub(forwarded.sent_us.max(heard_us));
            self.abort_forwarded(forwarded, age_us);
        }
    }

    /// Keeps the earlier operations of a write's connection from being repeated, because the write may have run.
    fn note_write(&mut self, write: &Forwarded) {
        if let ReplyTo::Local(request_id) = write.reply_to {
            self.router.routes.drain(write.partition());
            self.waiting.note_write(write.partition(), request_id.sink, write.ticket.unwrap_or(Ticket::LAST));
        }
    }

    /// Tells a local client that the outcome of its forwarded write is unknown. `age_us` is that of [`Refusal::InDoubt`].
    pub(super) fn leave_in_doubt(&mut self, write: &Forwarded, age_us: u64) {
        if !write.op.encoded().is_distributed() {
            self.note_write(write);
        }
        self.refuse(write.reply_to, write.partition(), Refusal::InDoubt { age_us });
    }

    fn abort_forwarded(&mut self, mut forwarded: Forwarded, age_us: u64) {
        let writes = forwarded.op.encoded().writes();
        let ReplyTo::Local(_) = forwarded.reply_to else {
            let stale = ForwardOutcome::Stale(self.view.table.version);
            let outcome = if writes { ForwardOutcome::InDoubt } else { stale };
            return self.answer(forwarded.reply_to, outcome, &[]);
        };
        if writes && (forwarded.is_cancelled || !forwarded.op.encoded().may_repeat()) {
            self.leave_in_doubt(&forwarded, age_us);
        } else if forwarded.is_cancelled {
            self.refuse_forwarded(&forwarded, WaitReason::Cancelled);
        } else {
            if writes {
                forwarded.op.set_may_have_run();
            }
            let Forwarded { reply_to, op, deadline_us, ticket, .. } = forwarded;
            let parked = Parked { reply_to, op, deadline_us, reason: WaitReason::NoPrimary };
            match ticket {
                Some(ticket) => self.give_back(ticket, parked, false),
                None => self.waiting.recall(parked),
            }
        }
    }

    /// Handles the reply to a forwarded operation.
    pub(crate) fn forward_reply(&mut self, from: NodeId, id: u64, outcome: ForwardOutcome, reply: &[u8]) {
        let Some(forwarded) = self.router.answered(from, id) else {
            self.stats.refused.unasked += 1;
            return;
        };
        if let ForwardOutcome::Stale(version) = outcome
            && version > self.view.table.version
        {
            self.queues.pull_table(from);
        }
        let ReplyTo::Local(request_id) = forwarded.reply_to else {
            return self.answer(forwarded.reply_to, outcome, reply);
        };
        let has_no_link = outcome == ForwardOutcome::Stale(NO_LINK);
        match (from == forwarded.primary, has_no_link) {
            (true, _) => {}
            (false, true) => self.router.relays.refused(forwarded.primary, from, self.view.now.mono_us),
            (false, false) => self.router.relays.passed(forwarded.primary),
        }
        match outcome {
            ForwardOutcome::Done => {
                if forwarded.ticket.is_some() {
                    self.router.routes.confirm(forwarded.partition(), self.view.now.mono_us);
                    // A primary that lacks replicas returns the writes without effects that it has held back, and remains
                    // the primary. Below level 6, they must not run after this one.
                    if self.router.routes.is_closed(forwarded.partition())
                        && from == forwarded.primary
                        && forwarded.op.encoded().writes()
                    {
                        self.note_write(&forwarded);
                    }
                }
                self.router.conclude(&forwarded, Some(reply.len()));
                // An earlier release calls an operation malformed if it does not know the command.
                let reply: &[u8] = match self.view.table.level {
                    level if level >= Level::LOADS || reply != b"-ERR malformed operation\r\n" => reply,
                    level if level < Level::SCRIPTS => NEEDS_UPGRADE,
                    _ => NEEDS_LATEST,
                };
                match ReplyBytes::from_node(reply) {
                    // The client knows nothing of this node's tag.
                    reply if reply.outcome() == OpOutcome::Forgotten && has_tag_of_node(&forwarded) => {
                        self.refuse(forwarded.reply_to, forwarded.partition(), Refusal::InDoubt { age_us: 0 })
                    }
                    reply => self.queues.complete(request_id, reply),
                }
            }
            // Don't retry: the next primary would pop an element for a client that is gone.
            ForwardOutcome::Stale(_) if forwarded.is_cancelled => {
                self.refuse_forwarded(&forwarded, WaitReason::Cancelled)
            }
            ForwardOutcome::Stale(_) => {
                let Forwarded { reply_to, op, deadline_us, primary, ticket, .. } = forwarded;
                let id = op.encoded().partition();
                let moved = self.view.table.assignment(id).is_some_and(|owned| owned.primary != primary);
                let is_swapped = op.encoded().moved_to(&self.view.table).is_some();
                // Retry at once if there is another node to ask: the table names a different primary by now, or another
                // relay may have a link.
                let has_other_node: bool = moved || has_no_link || is_swapped;
                if has_other_node {
                    self.queues.mark_runnable(id);
                }
                self.stats.parked += 1;
                let parked = Parked { reply_to, op, deadline_us, reason: WaitReason::Rerouting };
                match ticket {
                    Some(ticket) => self.give_back(ticket, parked, !has_other_node),
                    None => self.waiting.park(parked),
                }
            }
            ForwardOutcome::Expired(kind) => {
                self.router.conclude(&forwarded, None);
                match WaitReason::decode(kind, reply) {
                    // The primary has looked the tag up before it let the operation wait for its key.
                    reason @ WaitReason::Cancelled if has_tag_of_node(&forwarded) => {
                        self.refuse(forwarded.reply_to, forwarded.partition(), Refusal::NotRun(reason))
                    }
                    reason => self.refuse_forwarded(&forwarded, reason),
                }
            }
            ForwardOutcome::InDoubt => self.abort_forwarded(forwarded, Refusal::age_us_in(reply)),
        }
    }
}
