//! Notices that a node keeps refusing a connection's commands because the node lacks a majority.
//!
//! The client of a load balancer only reaches another node after it has lost its connection, so [`Life`](super::life::Life) closes such a
//! connection. Only a refusal leads to that, so an operator who merely asks for the node's state stays connected.

use super::Connection;
use super::life::Driver;

/// How long a connection's commands are refused before the connection is closed.
const REFUSED_US_MAX: u64 = 1_000_000;
/// The beginnings of the errors that the lack of a majority can cause. The last two are those of Olric's commands.
const ERRORS: [&str; 5] = ["-CLUSTERDOWN", "-TRYAGAIN", "-INDOUBT", "-CLUSTERQUORUM", "-OPERATIONTIMEOUT"];

/// The refusals of a connection since a partition has last served one of its commands.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// The time of the first refusal, on the driver's clock.
    since_us: Option<u64>,
    /// Whether there has been a refusal since the last call of [`Connection::close_if_refused`].
    pub is_new: bool,
}

impl Refusals {
    /// Notes an encoded error.
    #[cold]
    pub fn note_error(&mut self, reply: &[u8]) {
        self.is_new |= ERRORS.iter().any(|error| reply.starts_with(error.as_bytes()));
    }

    /// Notes that a partition has served a command, which needs a majority.
    #[inline(always)]
    pub fn note_service(&mut self) {
        *self = Refusals::default();
    }
}

impl Connection {
    /// Reacts to a new refusal, and returns whether the connection closes because of it. The commands that have begun still get
    /// their replies. Subscribers and blocked clients stay, because they continue by themselves once the majority is back.
    #[cold]
    pub(super) fn close_if_refused(&mut self, driver: &impl Driver) -> bool {
        if !driver.sends_clients_away() {
            self.pipeline.refusals = Refusals::default();
            return false;
        }
        let now_us: u64 = driver.now_us();
        let info = &self.pipeline.session.info;
        let stays: bool = !info.subscriptions.is_none()
            || info.is_monitor
            // A closing connection gets no invalidations, so it must not wait for replies.
            || (info.tracking.is_some() && self.is_waiting())
            || self.runs_long()
            || self.pipeline.split.is_some();
        let refusals: &mut Refusals = &mut self.pipeline.refusals;
        refusals.is_new = false;
        let closes: bool = now_us >= *refusals.since_us.get_or_insert(now_us) + REFUSED_US_MAX && !stays;
        self.pipeline.closing |= closes;
        closes
    }
}
