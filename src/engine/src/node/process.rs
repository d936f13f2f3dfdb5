//! The description, start time and random number generator of this process.

use ringdove_core::table::Member;
use ringdove_core::time::Now;

/// The state that lasts as long as this process, whichever cluster the node is in.
pub(crate) struct Process {
    member: Member,
    started_us: u64,
    entropy: u64,
}

impl Process {
    pub(crate) fn new(member: Member, entropy: u64) -> Process {
        Process { member, started_us: 0, entropy: entropy.rotate_left(32) | 1 }
    }

    /// The description with which this node asks to join a cluster.
    pub(crate) fn member(&self) -> &Member {
        &self.member
    }

    /// The time of the first tick, or 0 before that tick.
    pub(crate) fn started_us(&self) -> u64 {
        self.started_us
    }

    /// Records `now` as the start time if this is the first tick.
    pub(crate) fn record_tick(&mut self, now: Now) {
        if self.started_us == 0 {
            self.started_us = now.mono_us;
        }
    }

    /// The next of this node's pseudo-random numbers.
    pub(crate) fn random(&mut self) -> u64 {
        ringdove_core::random::next_random(&mut self.entropy)
    }
}
