//! Rate-limits incoming handshakes. A handshake costs CPU time before the peer is authenticated, and anyone can start
//! any number of them, so cluster members must not have to wait behind unknown peers. A peer counts as known if this
//! node maintains a link to its address.

/// The number of handshakes per second that unknown peers and clients may start after the initial burst. A handshake
/// takes up to a millisecond, so this leaves most of the CPU free. The rate suffices for clients, because they stay
/// connected.
const STRANGERS_PER_S: u64 = 200;
const US_PER_S: u64 = 1_000_000;

/// The decision about a dialler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Begin the handshake.
    Accept,
    /// Send a QUIC Retry packet, so that the dialler must first prove that it receives packets at its source address.
    Prove,
    /// Drop the packet. A legitimate dialler will retransmit it.
    Ignore,
}

/// A peer or client that dials this node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dialler {
    /// True if the dialler has proved that it receives packets at its source address.
    pub(super) proved: bool,
    /// True if this node maintains a link to the dialler's address.
    pub(super) known: bool,
}

/// Limits the number of handshakes in progress, and how fast they begin.
#[derive(Debug)]
pub(super) struct Admission {
    /// Maximum number of handshakes in progress with unknown diallers. The same number again is
    /// reserved for known peers.
    max: usize,
    /// A token bucket for handshakes with unknown diallers, measured in microseconds. It refills at [`STRANGERS_PER_S`]
    /// handshakes per second, and holds at most `max` handshakes.
    saved_us: u64,
    at_us: u64,
}

impl Admission {
    pub(super) fn new(max: usize) -> Admission {
        Admission { max, saved_us: Admission::saved_us_max(max), at_us: 0 }
    }

    fn saved_us_max(max: usize) -> u64 {
        (max as u64).saturating_mul(US_PER_S / STRANGERS_PER_S)
    }

    /// Decides about one dialler while `under_way` handshakes are in progress.
    pub(super) fn admit(&mut self, now_us: u64, under_way: usize, dialler: Dialler) -> Verdict {
        let elapsed_us = now_us.saturating_sub(self.at_us);
        self.at_us = self.at_us.max(now_us);
        self.saved_us = self.saved_us.saturating_add(elapsed_us).min(Admission::saved_us_max(self.max));
        // A source address may be spoofed until it has been validated.
        if dialler.known && under_way < self.max.saturating_mul(2) {
            return if dialler.proved || under_way < self.max / 2 { Verdict::Accept } else { Verdict::Prove };
        }
        let cost_us = US_PER_S / STRANGERS_PER_S;
        if under_way >= self.max || self.saved_us < cost_us {
            return Verdict::Ignore;
        }
        let crowded = under_way >= self.max / 2 || self.saved_us < Admission::saved_us_max(self.max) / 2;
        if crowded && !dialler.proved {
            return Verdict::Prove;
        }
        self.saved_us -= cost_us;
        Verdict::Accept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STRANGER: Dialler = Dialler { proved: false, known: false };
    const MEMBER: Dialler = Dialler { proved: true, known: true };

    #[test]
    fn a_flood_is_slowed_and_members_pass_it() {
        let mut admission = Admission::new(100);
        let (mut accepted, mut proved) = (0, 0);
        for us in 0..100_000u64 {
            // An unknown dialler every 10 µs for a second, with each handshake done at once.
            match admission.admit(us * 10, 0, STRANGER) {
                Verdict::Accept => accepted += 1,
                Verdict::Prove => {
                    let dialler = Dialler { proved: true, ..STRANGER };
                    proved += u64::from(admission.admit(us * 10, 0, dialler) == Verdict::Accept);
                }
                Verdict::Ignore => {}
            }
            assert_eq!(admission.admit(us * 10, 0, MEMBER), Verdict::Accept);
        }
        let begun = accepted + proved;
        assert!((280..=320).contains(&begun), "{begun} begun, {proved} of them proved first");
        assert!(proved > 200, "{proved}");
    }

    #[test]
    fn handshakes_that_hang_leave_room_for_members() {
        let mut admission = Admission::new(10);
        let proved = Dialler { proved: true, ..STRANGER };
        assert_eq!(admission.admit(0, 4, STRANGER), Verdict::Accept);
        assert_eq!(admission.admit(0, 5, STRANGER), Verdict::Prove);
        assert_eq!(admission.admit(0, 9, proved), Verdict::Accept);
        assert_eq!(admission.admit(0, 10, proved), Verdict::Ignore);
        assert_eq!(admission.admit(0, 10, MEMBER), Verdict::Accept);
        assert_eq!(admission.admit(0, 10, Dialler { proved: false, ..MEMBER }), Verdict::Prove);
        assert_eq!(admission.admit(0, 20, MEMBER), Verdict::Ignore);
    }
}
