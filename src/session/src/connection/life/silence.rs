//! Decides how long a Redis or QUIC client may leave its output unread.

use super::Ending;
use ringdove_core::flow::{Holdings, Meter, SILENT_US_MAX};

/// The commands of a client that has read nothing for this long no longer hold up other clients.
const NOTICED_US: u64 = 100_000;
/// The time between two later checks.
const CHECK_US: u64 = 1_000_000;
/// A Redis client that reads none of its replies for this long is disconnected.
const LONG_US_MAX: u64 = 60_000_000;
/// The same if the client has been killed, or if slow clients hold [too much](ringdove_core::flow::SET_ASIDE_BYTES_MAX).
const SHORT_US_MAX: u64 = 1_000_000;
/// A Redis client that has read nothing for this long, and has more to send than the node may hold, is waiting for the node while
/// the node waits for it.
const DEADLOCK_US: u64 = 3_000_000;

/// The client whose socket is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// A Redis client.
    Redis,
    /// A Redis client that has been killed, and still gets its last replies.
    Killed,
    /// A QUIC client.
    Quic,
    /// A QUIC client that [is an observer](crate::Calls::is_observer). It limits its own replies, and is never overdrawn.
    Observer,
}

/// The time in which a client with a full socket has made no progress. All times are on one monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct Silence {
    since_us: u64,
}

impl Silence {
    /// The silence of a client whose socket has just become full, or that has just made progress.
    pub fn since(now_us: u64) -> Silence {
        Silence { since_us: now_us }
    }

    /// When the driver has to report the client's holdings and ask for the [ending](Silence::ending) again.
    pub fn check_at_us(self, now_us: u64) -> u64 {
        let us: u64 = now_us - self.since_us;
        self.since_us + if us < NOTICED_US { NOTICED_US } else { (us / CHECK_US + 1) * CHECK_US }
    }

    /// What to report to the budget for a client with `running` commands. `queued` describes the replies that the connection has
    /// not taken: their number, their total length, and the length of the longest.
    pub fn holdings(
        self,
        now_us: u64,
        own: Holdings,
        running: usize,
        queued: (usize, usize, usize),
    ) -> Holdings {
        let (count, bytes, longest) = queued;
        Holdings {
            output: own.output + bytes,
            arrived: own.arrived + bytes - longest,
            is_unread: true,
            is_answered: now_us - self.since_us >= NOTICED_US || count >= running,
            ..own
        }
    }

    /// Whether the driver has to refuse the rest of the client's pipeline, if the node has no room for it. That counts as progress.
    pub fn may_be_deadlock(self, now_us: u64, reader: Reader) -> bool {
        reader == Reader::Redis && (DEADLOCK_US..LONG_US_MAX).contains(&(now_us - self.since_us))
    }

    /// Why the connection has to be closed, once its [holdings](Silence::holdings) have been reported.
    /// `holds_scarce_messages` tells whether messages wait for the client while the node is short of memory for messages.
    pub fn ending(
        self,
        now_us: u64,
        reader: Reader,
        meter: &Meter,
        holds_scarce_messages: impl FnOnce() -> bool,
    ) -> Option<Ending> {
        let us: u64 = now_us - self.since_us;
        let (scarce_us_max, us_max): (u64, u64) = match reader {
            Reader::Killed if us >= SHORT_US_MAX => return Some(Ending::Finished),
            Reader::Redis | Reader::Killed => (SHORT_US_MAX, LONG_US_MAX),
            Reader::Quic | Reader::Observer => (SILENT_US_MAX, u64::MAX),
        };
        if us >= us_max || (us >= scarce_us_max && (meter.is_excessive() || holds_scarce_messages())) {
            return Some(Ending::Obstructive);
        }
        (meter.is_overdrawn() && reader != Reader::Observer).then_some(Ending::Overdrawn)
    }
}
