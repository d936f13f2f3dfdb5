//! Rate-limits incoming handshakes. A handshake costs CPU time before the peer is authenticated, and anyone can start
//! any number of them, so cluster members must not have to wait behind unknown peers. A peer counts as known if the
//! local node maintains a link to its address.

/// The number of handshakes per second that unknown peers and clients may start after the initial burst. A handshake
/// takes up to a millisecond, so this leaves most of the CPU free. The rate suffices for clients, because they stay
/// connected.
const UNKNOWN_PEERS_PER_S: u64 = 200;
const US_PER_S: u64 = 1_000_000;

/// The decision about an incoming connection attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Begin the handshake.
    Accept,
    /// Send a QUIC Retry packet, so that the dialler must first prove that it receives packets at its source address.
    Retry,
    /// Drop the packet. A legitimate dialler will retransmit it.
    Ignore,
}

/// A peer or client that is trying to connect to the local node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dialler {
    /// True if the dialler has proved that it receives packets at its source address.
    pub(super) is_validated: bool,
    /// True if the local node maintains a link to the dialler's address.
    pub(super) known: bool,
}

/// Limits the number of handshakes in progress, and how fast they begin.
#[derive(Debug)]
pub(super) struct Admission {
    /// Maximum number of handshakes in progress with unknown diallers. The same number again is
    /// reserved for known peers.
    max: usize,
    /// A token bucket for handshakes with unknown diallers, measured in microseconds. It refills at [`UNKNOWN_PEERS_PER_S`]
    /// handshakes per second, and holds at most `max` handshakes.
    saved_us: u64,
    at_us: u64,
}

impl Admission {
    pub(super) fn new(max: usize) -> Admission {
        Admission { max, saved_us: Admission::saved_us_max(max), at_us: 0 }
    }

    fn saved_us_max(max: usize) -> u64 {
        (max as u64).saturating_mul(US_PER_S / UNKNOWN_PEERS_PER_S)
    }

    /// Decides whether to admit a dialler, given the number of handshakes in progress.
    pub(super) fn admit(&mut self, now_us: u64, in_progress: usize, dialler: Dialler) -> Verdict {
        let elapsed_us = now_us.saturating_sub(self.at_us);
        self.at_us = self.at_us.max(now_us);
        self.saved_us = self.saved_us.saturating_add(elapsed_us).min(Admission::saved_us_max(self.max));
        // A source address may be spoofed until it has been validated.
        if dialler.known && in_progress < self.max.saturating_mul(2) {
            return if dialler.is_validated || in_progress < self.max / 2 {
                Verdict::Accept
            } else {
                Verdict::Retry
            };
        }
        let cost_us = US_PER_S / UNKNOWN_PEERS_PER_S;
        if in_progress >= self.max || self.saved_us < cost_us {
            return Verdict::Ignore;
        }
        let crowded = in_progress >= self.max / 2 || self.saved_us < Admission::saved_us_max(self.max) / 2;
        if crowded && !dialler.is_validated {
            return Verdict::Retry;
        }
        self.saved_us -= cost_us;
        Verdict::Accept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNKNOWN_PEER: Dialler = Dialler { is_validated: false, known: false };
    const MEMBER: Dialler = Dialler { is_validated: true, known: true };

    #[test]
    fn a_flood_is_slowed_and_members_pass_it() {
        let mut admission = Admission::new(100);
        let (mut accepted, mut validated) = (0, 0);
        for us in 0..100_000u64 {
            // An unknown dialler every 10 µs for a second, with each handshake done at once.
            match admission.admit(us * 10, 0, UNKNOWN_PEER) {
                Verdict::Accept => accepted += 1,
                Verdict::Retry => {
                    let dialler = Dialler { is_validated: true, ..UNKNOWN_PEER };
                    validated += u64::from(admission.admit(us * 10, 0, dialler) == Verdict::Accept);
                }
                Verdict::Ignore => {}
            }
            assert_eq!(admission.admit(us * 10, 0, MEMBER), Verdict::Accept);
        }
        let begun = accepted + validated;
        assert!((280..=320).contains(&begun), "{begun} begun, {validated} of them proved first");
        assert!(validated > 200, "{validated}");
    }

    #[test]
    fn handshakes_that_hang_leave_room_for_members() {
        let mut admission = Admission::new(10);
        let is_validated = Dialler { is_validated: true, ..UNKNOWN_PEER };
        assert_eq!(admission.admit(0, 4, UNKNOWN_PEER), Verdict::Accept);
        assert_eq!(admission.admit(0, 5, UNKNOWN_PEER), Verdict::Retry);
        assert_eq!(admission.admit(0, 9, is_validated), Verdict::Accept);
        assert_eq!(admission.admit(0, 10, is_validated), Verdict::Ignore);
        assert_eq!(admission.admit(0, 10, MEMBER), Verdict::Accept);
        assert_eq!(admission.admit(0, 10, Dialler { is_validated: false, ..MEMBER }), Verdict::Retry);
        assert_eq!(admission.admit(0, 20, MEMBER), Verdict::Ignore);
    }
}
