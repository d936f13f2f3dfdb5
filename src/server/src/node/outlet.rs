//! Keeps the replies that wait for a Redis or QUIC client in the node's budget: while the client reads, while it does not, and after
//! it has gone.

use super::NodeCore;
use super::budget::Account;
use super::messages::Messages;
use super::reply_queue::Replies;
use crate::handoff::Wake;
use ringdove_core::flow::{Holdings, Meter};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// The commands of a client that has read nothing for this long no longer hold up other clients.
const STALL_NOTICED: Duration = Duration::from_millis(100);
/// How long the commands of a client that has gone stay charged. That is longer than the default timeout of operations.
const OUTLAST_MAX: Duration = Duration::from_secs(10);

/// The queues in front of one client, and the client's account.
#[derive(Clone, Copy)]
pub(super) struct Outlet<'a> {
    pub account: &'a Account,
    pub replies: &'a Replies,
    pub messages: &'a Messages,
    pub wake: &'a Wake,
}

impl<'a> Outlet<'a> {
    /// Like [`Account::settle`], and also reports the queued replies.
    pub fn settle(self, meter: &mut Meter, mut holdings: Holdings) -> bool {
        if !self.replies.is_empty() {
            let (_, bytes, longest) = self.replies.measure();
            holdings.arrived += bytes - longest;
        }
        self.account.settle(meter, holdings)
    }

    /// Begins to watch a client whose socket is full. While memory is scarce, the client may read nothing for `silence_max`.
    pub fn stall(self, silence_max: Duration) -> Stall<'a> {
        let now: Instant = Instant::now();
        Stall {
            outlet: self,
            silence_max,
            read_at: now,
            check_at: now,
            awaits_replies: false,
            was_woken: false,
        }
    }

    /// Closes the sink `number` of a client that has gone, once its `running` commands have replied. Those commands stay charged
    /// meanwhile, or clients could exceed the budget by giving up and connecting again.
    pub async fn close(self, core: &NodeCore, number: u64, mut meter: Meter, running: usize) {
        meter.awaits(0);
        meter.note_sent(0);
        self.account.settle(&mut meter, Holdings::default());
        if meter.is_reported() {
            core.end_connection(number);
            let replied = async {
                for _ in 0..running {
                    while self.replies.next().is_none() {
                        self.wake.notified().await;
                    }
                }
            };
            let _still_running = timeout(OUTLAST_MAX, replied).await;
        }
        core.close_sink(number);
    }
}

/// Watches a client whose socket has been full during the current write.
pub(super) struct Stall<'a> {
    outlet: Outlet<'a>,
    silence_max: Duration,
    read_at: Instant,
    check_at: Instant,
    awaits_replies: bool,
    /// Whether the stall has taken a wake-up that was meant for the client's task.
    was_woken: bool,
}

impl Stall<'_> {
    /// Notes that the client has made progress.
    pub fn restart(&mut self) {
        self.read_at = Instant::now();
    }

    /// How long the client has made no progress.
    pub fn silence(&self) -> Duration {
        self.read_at.elapsed()
    }

    /// Reports the output and the queued replies of a client with `running` commands as unread. Returns true if the client has
    /// to be closed, because it has stopped reading and other clients need its memory.
    pub fn check(&mut self, meter: &mut Meter, own: Holdings, running: usize) -> bool {
        let (silence, (count, bytes, longest)) = (self.silence(), self.outlet.replies.measure());
        let is_noticed: bool = silence >= STALL_NOTICED;
        self.check_at = self.read_at
            + if is_noticed { Duration::from_secs(silence.as_secs() + 1) } else { STALL_NOTICED };
        self.awaits_replies = running > 0;
        let holdings = Holdings {
            output: own.output + bytes,
            arrived: own.arrived + bytes - longest,
            is_unread: true,
            is_answered: is_noticed || count >= running,
            ..own
        };
        self.outlet.account.settle(meter, holdings);
        silence >= self.silence_max && (meter.is_excessive() || self.outlet.messages.holds_scarce_memory())
    }

    /// Waits until the next check is due, which is at once if further replies arrive.
    pub async fn check_due(&mut self) {
        tokio::select! {
            () = self.outlet.wake.notified(), if self.awaits_replies => self.was_woken = true,
            () = sleep_until(self.check_at) => {}
        }
    }
}

impl Drop for Stall<'_> {
    fn drop(&mut self) {
        if self.was_woken {
            self.outlet.wake.notify();
        }
    }
}
