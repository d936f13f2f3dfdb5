//! Read grants, under which followers answer reads (`partition/reads.rs`). A grant is valid for one partition table, and makes
//! two promises:
//!
//! - Until the grant ends, its giver commits no write without a follower that may read under that table.
//! - The giver has committed every write that is older than the grant is long. For that,
//!   the holder shortens the grant by the giver's lag.
//!
//! Each partition has a lag of its own, so a stalled partition shortens the grant for no other partition. An unlimited lag leaves out a
//! partition for which the giver cannot make these promises. The holder keeps the time of a grant together with the lags of that grant.
//!
//! As with leases, the holder measures a grant from its request, and the giver from the request's arrival. The length follows from
//! the holder's failure timeout.

use super::Peers;
use crate::message::{GrantMessage, Message};
use ringdove_core::ids::{NodeId, PartitionId, TableVersion};
use std::sync::Arc;

/// A grant is renewed this many times during its length.
const RENEWALS: u64 = 5;
/// The least time between two requests for one table. Each request makes the giver visit all its partitions.
const RETRY_US: u64 = 10_000;

/// The grants that this node holds from one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// The partition table for which the grants are valid.
    pub table_version: TableVersion,
    /// When the grants for all partitions end.
    pub until_us: u64,
    /// The latest grant in which some partitions lag.
    partial: Option<Arc<PartialGrant>>,
}

#[derive(Debug, PartialEq, Eq)]
struct PartialGrant {
    term: Term,
    /// In ascending order.
    lags: Vec<Lag>,
    /// The earliest end among the partitions that the grant does not leave out.
    first_end_us: u64,
}

/// The time of a grant, for a partition without a lag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Term {
    from_us: u64,
    length_us: u64,
}

impl Term {
    /// `None` if the lag leaves nothing of the grant.
    fn end_us(self, lag_us: u64) -> Option<u64> {
        (lag_us < self.length_us).then(|| self.from_us + self.length_us - lag_us)
    }
}

impl PartialGrant {
    #[inline(never)]
    fn covers(&self, partition: PartitionId, at_us: u64) -> bool {
        let lag_us: u64 =
            self.lags.binary_search_by_key(&partition, |&(id, _)| id).map_or(0, |at| self.lags[at].1);
        self.term.end_us(lag_us).is_some_and(|end_us| at_us < end_us)
    }
}

impl Grant {
    /// Whether a grant covers a partition at the time `at_us`.
    #[inline(always)]
    pub fn covers(&self, partition: PartitionId, at_us: u64) -> bool {
        at_us < self.until_us || self.partial.as_ref().is_some_and(|partial| partial.covers(partition, at_us))
    }

    /// Until when the grants cover all partitions that are not left out.
    fn first_end_us(&self) -> u64 {
        self.until_us.max(self.partial.as_ref().map_or(0, |partial| partial.first_end_us))
    }
}

/// A partition's lag: all writes that have reached its primary more than this long ago are committed.
pub(crate) type Lag = (PartitionId, u64);

fn longest_us(lags: &[Lag]) -> u64 {
    lags.iter().map(|&(_, lag_us)| lag_us).max().unwrap_or(0)
}

/// The grants from and to one peer.
#[derive(Debug, Default)]
pub(super) struct Grants {
    pub held: Grant,
    /// The table and the time of this node's latest request.
    requested: (TableVersion, u64),
    /// Answers to requests up to this time are ignored.
    released_us: u64,
    /// Until when the peer may use a grant from this node.
    pub given_until_us: u64,
    /// The latest request that this node has granted, in the peer's time.
    given_for_us: u64,
}

impl Grants {
    /// Stops using the grants that were requested up to now.
    pub fn release(&mut self, now_us: u64) {
        (self.held, self.released_us) = (Grant::default(), now_us);
    }
}

impl Peers {
    /// Asks `node` for a grant, unless the last request is recent, and the grant covers the writes before `needed_us`.
    pub(crate) fn request_grant(&mut self, node: NodeId, now_us: u64, needed_us: u64) {
        let table_version: TableVersion = self.table_version;
        let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.linked) else { return };
        let (version, requested_us) = peer.grants.requested;
        let held: &Grant = &peer.grants.held;
        let suffices: bool = held.table_version == table_version
            && held.first_end_us() > needed_us + self.config.timeout.held_grant_us();
        let pause_us: u64 = if suffices { self.config.timeout.grant_us() / RENEWALS } else { RETRY_US };
        if version != table_version || now_us >= requested_us + pause_us {
            peer.grants.requested = (table_version, now_us);
            self.send(node, &Message::Grants(GrantMessage::Request { sent_us: now_us, table_version }));
        }
    }

    /// Answers the request that `node` has sent at `echo_us`, with a grant for this node's table. `lags` omits the partitions
    /// without any lag.
    pub(crate) fn give_grant(&mut self, node: NodeId, now_us: u64, echo_us: u64, mut lags: Vec<Lag>) {
        let Some(grant_us) = self.peers.get(&node).map(|peer| peer.timeout.grant_us()) else { return };
        let table_version: TableVersion = self.table_version;
        let grant: GrantMessage = match longest_us(&lags) {
            0 => GrantMessage::Grant { echo_us, table_version, lag_us: 0 },
            _ => {
                ringdove_core::sort::by_key(&mut lags, |&(id, _)| id);
                GrantMessage::Partial { echo_us, table_version, lags }
            }
        };
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.grants.given_until_us = now_us + grant_us;
        peer.grants.given_for_us = peer.grants.given_for_us.max(echo_us);
        self.note(node);
        self.send_control(node, &Message::Grants(grant));
    }

    /// Takes the answer to the request of `echo_us`. `lag_us` applies to all partitions, and `lags` to single ones.
    pub(crate) fn take_grant(
        &mut self,
        node: NodeId,
        echo_us: u64,
        table_version: TableVersion,
        lag_us: u64,
        lags: Vec<Lag>,
    ) {
        let Some(grants) = self.peers.get_mut(&node).map(|peer| &mut peer.grants) else { return };
        if (grants.released_us + 1..=grants.requested.1).contains(&echo_us)
            && table_version == self.table_version
        {
            let term = Term {
                from_us: echo_us,
                length_us: self.config.timeout.held_grant_us().saturating_sub(lag_us),
            };
            if grants.held.table_version != table_version {
                grants.held = Grant { table_version, ..Grant::default() };
            }
            grants.held.until_us = grants.held.until_us.max(term.end_us(longest_us(&lags)).unwrap_or(0));
            if !lags.is_empty() {
                let ends = lags.iter().filter_map(|&(_, lag_us)| term.end_us(lag_us));
                let first_end_us: u64 = ends.min().unwrap_or(term.from_us + term.length_us);
                grants.held.partial = Some(Arc::new(PartialGrant { term, lags, first_end_us }));
            }
            self.note(node);
        }
    }

    /// Stops using the grant from `node`, and says so. The lanes must learn of that before the message leaves.
    pub(crate) fn release_grant(&mut self, node: NodeId, now_us: u64) {
        if let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.grants.requested.1 > 0) {
            peer.grants.release(now_us);
            self.note(node);
            self.send_control(node, &Message::Grants(GrantMessage::Release { sent_us: now_us }));
        }
    }

    /// Notes that `node` uses no grant that it has requested up to `sent_us`.
    pub(crate) fn grant_released(&mut self, node: NodeId, sent_us: u64) {
        if let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.grants.given_for_us <= sent_us) {
            peer.grants.given_until_us = 0;
            self.note(node);
        }
    }

    /// The nodes that may be using a grant from this node.
    pub(crate) fn grant_holders(&self, now_us: u64) -> impl Iterator<Item = NodeId> + '_ {
        self.iter().filter(move |(_, peer)| now_us < peer.grants.given_until_us).map(|(node, _)| node)
    }

    /// Asks all holders to release their grants.
    pub(crate) fn recall_grants(&mut self, now_us: u64) {
        for node in self.grant_holders(now_us).collect::<Vec<NodeId>>() {
            self.send_control(node, &Message::Grants(GrantMessage::Recall));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::PeerConfig;

    const PEER: NodeId = NodeId(7);
    const VERSION: TableVersion = TableVersion(3);

    fn peers() -> Peers {
        let mut peers = Peers::new(PeerConfig::default());
        peers.link_up(PEER, 1);
        peers.table_version = VERSION;
        peers.peers.get_mut(&PEER).unwrap().grants.requested = (VERSION, 500);
        peers
    }

    #[test]
    fn a_grant_counts_only_for_a_request_that_was_sent_and_not_released() {
        for (echo_us, version, lag_us, until_us) in [
            (400, VERSION, 0, 950_400),
            (400, VERSION, 900_000, 50_400),
            (400, VERSION, u64::MAX, 0),
            (400, VERSION.next(), 0, 0),
            (300, VERSION, 0, 0),
            (u64::MAX, VERSION, 0, 0),
        ] {
            let mut peers = peers();
            peers.release_grant(PEER, 300);
            peers.take_grant(PEER, echo_us, version, lag_us, Vec::new());
            assert_eq!(peers.peers[&PEER].grants.held.until_us, until_us, "{echo_us} {version} {lag_us}");
        }
    }

    #[test]
    fn the_time_of_a_grant_covers_no_partition_that_it_leaves_out() {
        let mut peers = peers();
        peers.take_grant(PEER, 100, VERSION, 0, Vec::new());
        peers.take_grant(PEER, 400, VERSION, 0, vec![(PartitionId(1), u64::MAX)]);
        // An earlier grant that arrives late must not lend its list to the time of the later one.
        peers.take_grant(PEER, 200, VERSION, 0, vec![(PartitionId(2), u64::MAX)]);
        let covered =
            |at_us| [0, 1, 2].map(|id| peers.peers[&PEER].grants.held.covers(PartitionId(id), at_us));
        assert_eq!(covered(950_099), [true; 3]);
        assert_eq!(covered(950_100), [true, true, false]);
        assert_eq!(covered(950_200), [false; 3]);
    }

    #[test]
    fn a_lag_shortens_a_grant_only_for_its_partition() {
        let mut peers = peers();
        peers.take_grant(PEER, 400, VERSION, 0, vec![(PartitionId(1), 300), (PartitionId(2), 200)]);
        let held = &peers.peers[&PEER].grants.held;
        for (id, end_us) in [(0, 950_400), (1, 950_100), (2, 950_200)] {
            assert!(
                held.covers(PartitionId(id), end_us - 1) && !held.covers(PartitionId(id), end_us),
                "{id}"
            );
        }
    }

    #[test]
    fn a_late_release_ends_no_later_grant() {
        let mut peers = peers();
        peers.give_grant(PEER, 1_000, 70, Vec::new());
        for (sent_us, holders) in [(69, 1), (70, 0)] {
            peers.grant_released(PEER, sent_us);
            assert_eq!(peers.grant_holders(2_000).count(), holders);
        }
    }
}
