//! The settings of membership.

use super::wire::SWIM_BYTES_MAX;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

/// The settings of the membership protocol. In simulations with the defaults, no healthy node was declared down at 30%
/// packet loss, and every killed node was detected within seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipConfig {
    /// The interval between probes. Each probe goes to one member, in random round-robin order.
    pub probe_period_ms: u64,
    /// The time to wait for a direct answer before asking other members to probe. It should be less than half of
    /// `probe_period_ms`, to leave time for the indirect answer.
    pub probe_rtt_ms: u64,
    /// The number of members that are asked to probe indirectly.
    pub indirect_probes: usize,
    /// The time that a suspect has to refute a suspicion, in a cluster of up to ten members. In larger clusters, the
    /// time grows with the logarithm of the number of members.
    pub suspect_ms: u64,
    /// The interval between gossip rounds, which pass on membership updates.
    pub gossip_period_ms: u64,
    /// The number of members that receive updates in each gossip round.
    pub gossip_fanout: usize,
    /// The maximum number of times that this node passes on one update.
    pub transmissions_max: u8,
    /// The interval at which members that are down are invited to rejoin, in case a network split has healed.
    pub announce_down_period_ms: u64,
    /// The number of members that are invited to rejoin in each round.
    pub announce_down_fanout: usize,
    /// How often a node that has no live member to talk to announces itself again to its seeds.
    pub join_period_ms: u64,
    /// The interval at which this node exchanges its whole member list with a random member.
    pub push_pull_period_ms: u64,
    /// How long a member that is down is still included in state exchanges. This must be well below
    /// `remove_down_after_ms`, or nodes would keep reminding each other of dead members forever.
    pub push_pull_down_ms: u64,
    /// The time after which a member that is down is forgotten.
    pub remove_down_after_ms: u64,
    /// The time without any datagram after which this node assumes that its own network has failed and postpones
    /// its suspicions.
    pub deaf_after_ms: u64,
    /// How late a suspicion's timer may fire before this node assumes that it was paused and postpones the
    /// suspicion.
    pub stall_ms: u64,
    /// The maximum time for which a lack of datagrams postpones a suspicion. The limit is needed because all other
    /// members may really be dead.
    pub deaf_postpone_ms_max: u64,
    /// A QUIC link counts as live if it has received something within this time. A suspect with a live link is not
    /// declared down.
    pub link_live_ms: u64,
    /// Maximum members known at once, including those that are down. At the limit, those that have been down for
    /// longest are forgotten first; if no member is down, datagrams that name more members are refused.
    pub members_max: usize,
}

impl Default for MembershipConfig {
    fn default() -> Self {
        MembershipConfig {
            probe_period_ms: 500,
            probe_rtt_ms: 200,
            indirect_probes: 3,
            suspect_ms: 1_500,
            gossip_period_ms: 100,
            gossip_fanout: 3,
            transmissions_max: 12,
            announce_down_period_ms: 5_000,
            announce_down_fanout: 2,
            join_period_ms: 1_000,
            push_pull_period_ms: 5_000,
            push_pull_down_ms: 30_000,
            remove_down_after_ms: 3_600_000,
            deaf_after_ms: 1_500,
            stall_ms: 500,
            deaf_postpone_ms_max: 10_000,
            link_live_ms: 1_000,
            members_max: 4_096,
        }
    }
}

impl MembershipConfig {
    /// The time in microseconds that a suspect has to refute a suspicion, in a cluster of `members` nodes: `suspect_ms
    /// × max(1, log₁₀ members)`. The logarithm is interpolated linearly between powers of ten, so that every machine
    /// computes the same result.
    pub(super) fn suspect_us(&self, members: usize) -> u64 {
        let base_us = self.suspect_ms.saturating_mul(1_000);
        let members = members.max(1) as u64;
        let decades = members.ilog10();
        if decades == 0 {
            return base_us;
        }
        let floor = 10u64.pow(decades);
        let within = base_us.saturating_mul(members - floor) / (9 * floor);
        base_us.saturating_mul(u64::from(decades)).saturating_add(within)
    }

    /// The settings of foca.
    pub(super) fn foca(&self) -> foca::Config {
        let periodic = |period_ms: u64, fanout: usize| {
            Some(foca::PeriodicParams {
                frequency: Duration::from_millis(period_ms.max(1)),
                num_members: at_least_one(fanout),
            })
        };
        foca::Config {
            probe_period: Duration::from_millis(self.probe_period_ms.max(2)),
            probe_rtt: Duration::from_millis(self.probe_rtt_ms.clamp(1, self.probe_period_ms.max(2) - 1)),
            num_indirect_probes: at_least_one(self.indirect_probes),
            max_transmissions: NonZeroU8::new(self.transmissions_max).unwrap_or(NonZeroU8::MIN),
            suspect_to_down_after: Duration::from_millis(self.suspect_ms.max(1)),
            remove_down_after: Some(Duration::from_millis(self.remove_down_after_ms.max(1))),
            max_packet_size: at_least_one(SWIM_BYTES_MAX),
            notify_down_members: true,
            // foca's periodic announcements are unnecessary, because the full state exchange does their job better.
            periodic_announce: None,
            periodic_announce_to_down_members: periodic(
                self.announce_down_period_ms,
                self.announce_down_fanout,
            ),
            periodic_gossip: periodic(self.gossip_period_ms, self.gossip_fanout),
        }
    }
}

fn at_least_one(count: usize) -> NonZeroUsize {
    NonZeroUsize::new(count).unwrap_or(NonZeroUsize::MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspicion_grows_with_the_logarithm_of_the_cluster() {
        let config = MembershipConfig::default();
        assert_eq!(config.suspect_us(0), 1_500_000);
        assert_eq!(config.suspect_us(10), 1_500_000);
        assert_eq!(config.suspect_us(55), 2_250_000);
        assert_eq!(config.suspect_us(100), 3_000_000);
        assert_eq!(config.suspect_us(1_000), 4_500_000);
    }

    #[test]
    fn invalid_settings_are_clamped_for_foca() {
        let config = MembershipConfig {
            probe_period_ms: 0,
            probe_rtt_ms: 9,
            indirect_probes: 0,
            transmissions_max: 0,
            ..MembershipConfig::default()
        }
        .foca();
        assert!(config.probe_rtt < config.probe_period);
    }
}
