//! Handles the replies of pending commands. Each reply moves to the output once the replies to all earlier commands
//! have done so.

use super::{OpId, OpOutcome, PART_BITS, Pending, Pipeline, Progress, State};
use crate::command::{Flags, lookup};
use crate::session::calls::Followed;
use crate::session::{Backend, Host};
use ringdove_core::mutants::Mutant;
use ringdove_core::time::Now;
use smallvec::SmallVec;

impl Pending {
    /// Whether this is a blocking command such as BLPOP. If the primary of its key dies, it is unknown whether the
    /// command popped an element. The connection is then closed, because clients written for a single server are
    /// prepared for a lost connection, but not for an error.
    pub(super) fn waits_for_key(&self) -> bool {
        lookup(self.name.as_bytes()).is_some_and(|spec| spec.flags.has(Flags::BLOCKING))
    }
}

/// Whether the reply to a blocking command says that the command has found nothing.
fn is_cancellation(reply: &[u8]) -> bool {
    reply.starts_with(b"-TRYAGAIN") || matches!(reply, b"*-1\r\n" | b"$-1\r\n" | b"_\r\n")
}

impl Pipeline {
    pub(super) fn complete(&mut self, op_id: OpId, outcome: OpOutcome, reply: &[u8], host: &mut impl Host) {
        match self.scripts.follow(op_id, reply, host.backend()) {
            Followed::Unchanged => {}
            Followed::Pending => return,
            Followed::Replied(reply) => return self.complete(op_id, reply.outcome(), &reply, host),
        }
        self.note_script_reply(reply, host);
        if self.blocked.is_some() {
            self.follow_users(host);
        }
        let now = host.now();
        let number = op_id.0 >> PART_BITS;
        let first = self.next - self.pending.len() as u64;
        let Some(at) = number.checked_sub(first).map(|at| at as usize) else { return };
        let at = if host.backend().mutation().is(Mutant::AnswerFirst) { 0 } else { at };
        let Some(pending) = self.pending.get_mut(at) else { return };
        match std::mem::replace(&mut pending.state, State::Waiting(0)) {
            State::Waiting(bytes) => {
                self.pending_bytes -= bytes;
                // An XREADGROUP without BLOCK is no barrier, and gets its error like any other write.
                let is_barrier = self.barrier && at + 1 == self.pending.len();
                match outcome == OpOutcome::InDoubt && is_barrier && self.pending[at].waits_for_key() {
                    true => self.close_without_reply(at),
                    false => self.store_reply(at, reply, now),
                }
            }
            State::Gathering(mut fan_out) => {
                let mut whole = Vec::new();
                match fan_out.take(op_id, outcome, reply, host.backend(), &mut whole) {
                    Some(OpOutcome::InDoubt) if fan_out.blocks() => self.close_without_reply(at),
                    Some(_) => self.store_reply(at, &whole, now),
                    None => {
                        if !fan_out.has_more() && at + 1 == self.pending.len() {
                            self.barrier = false;
                        }
                        self.pending[at].state = State::Gathering(fan_out);
                    }
                }
            }
            State::Publishing(bytes, commands) => {
                self.pending_bytes -= bytes;
                let reply = self.publish_all(&commands, reply, host);
                self.store_reply(at, &reply, now);
            }
            State::Watching(count, Some(mut fan_out)) => {
                let mut whole = Vec::new();
                match fan_out.take(op_id, outcome, reply, host.backend(), &mut whole) {
                    Some(_) => {
                        let reply = self.session.take_versions(count, &whole);
                        self.store_reply(at, &reply, now);
                    }
                    None => self.pending[at].state = State::Watching(count, Some(fan_out)),
                }
            }
            State::Watching(count, None) => {
                let reply = self.session.take_versions(count, reply);
                self.store_reply(at, &reply, now);
            }
            State::Translating(bytes, mut translated) => {
                self.pending_bytes -= bytes;
                let mut whole = Vec::new();
                match translated.take((op_id, outcome, reply), host, &mut whole) {
                    Progress::Done => self.store_reply(at, &whole, now),
                    Progress::Waiting(bytes) => {
                        self.pending_bytes += bytes;
                        self.pending[at].state = State::Translating(bytes, translated);
                    }
                    Progress::Sleeping(us) => {
                        host.sleep(op_id, us);
                        self.pending[at].state = State::Translating(0, translated);
                    }
                }
            }
            State::Sequenced(mut sequenced) => {
                self.end_step(&mut sequenced, reply, host);
                self.pending[at].state = State::Sequenced(sequenced);
            }
            State::Confirming(confirmations) => {
                self.pending_bytes -= confirmations.len();
                self.store_reply(at, &confirmations, now);
            }
            State::Asking(request) => {
                self.end_request(*request, !reply.starts_with(b"-"));
                self.store_reply(at, reply, now);
            }
            idle @ (State::Ready(_) | State::Deferred(_)) => self.pending[at].state = idle,
        }
        self.resume_deferred(host);
        if self.unblocking.is_some() {
            self.end_unblocking(host);
        }
        self.resume_sequenced(host);
    }

    /// Closes the connection without a reply to `pending[at]`, the last command.
    #[cold]
    fn close_without_reply(&mut self, at: usize) {
        self.next -= (self.pending.len() - at) as u64;
        self.pending.truncate(at);
        self.closing = true;
    }

    /// Stores the reply of `pending[at]`, and moves all replies that are next in order to the output.
    pub(super) fn store_reply(&mut self, at: usize, reply: &[u8], now: Now) {
        let denial: Option<Vec<u8>>;
        let mut reply = reply;
        let was_interrupted = self.has_given_up || self.unblocking.is_some();
        if was_interrupted && at + 1 == self.pending.len() && self.pending[at].waits_for_key() {
            let is_cancelled = is_cancellation(reply);
            reply = self.unblocked_reply(reply, is_cancelled);
            if is_cancelled && self.has_given_up {
                // Clients such as ioredis still read after closing their side, and would report the cancellation.
                return self.close_without_reply(at);
            }
        }
        if self.blocked.is_some() && at + 1 == self.pending.len() {
            denial = self.blocked.take().and_then(|blocked| blocked.into_denial(is_cancellation(reply)));
            reply = denial.as_deref().unwrap_or(reply);
        }
        self.end_wait(at, reply, now);
        if at + 1 == self.pending.len() {
            self.barrier = false;
        }
        if at > 0 {
            let pending = &mut self.pending[at];
            let kept = if pending.wants_reply { reply } else { b"" };
            self.pending_bytes += kept.len();
            pending.state = State::Ready(SmallVec::from_slice(kept));
            return;
        }
        if self.pending[0].wants_reply {
            self.reply_of(self.pending[0].read);
            self.output.extend_from_slice(reply);
        }
        self.pending.pop_front();
        while let Some(&Pending { state: State::Ready(_), read, .. }) = self.pending.front() {
            self.reply_of(read);
            if let Some(Pending { state: State::Ready(reply), .. }) = self.pending.pop_front() {
                self.output.extend_from_slice(&reply);
                self.pending_bytes -= reply.len();
            }
        }
        self.trim_prefixes();
    }
}
