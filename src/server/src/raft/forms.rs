//! The encoded forms of the values that Raft both sends and stores, and their conversions from and to openraft's types.
//!
//! postcard encodes fields and variants by their order, so these definitions are the format. All releases share it, and
//! `tests/released.txt` has samples. The conversions name every field, so that a field that openraft adds is a compile
//! error.

use super::command::{self, Address, LogCommand, SnapshotTable};
use openraft::EntryPayload;
use ringdove_core::ids::VoterId;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::marker::PhantomData;

/// The largest term or index. openraft adds to these numbers without checking for an overflow.
const COUNTER_MAX: u64 = u64::MAX / 2;
/// The maximum number of sets of voters in a membership. A leader writes one set, or two while the voters change. The limit
/// is higher because openraft allows more, and an entry that the followers refuse would stop all commits.
const VOTER_SETS_MAX: usize = 16;
/// The maximum number of voters and learners in a membership. A group has far fewer.
const NODES_MAX: usize = 1 << 10;

/// A candidate or a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct LeaderId {
    #[serde(deserialize_with = "counter")]
    pub term: u64,
    pub voter: VoterId,
}

/// A vote. Later votes compare as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Vote {
    pub leader: LeaderId,
    /// Whether a majority has granted the vote.
    pub committed: bool,
}

/// The position of an entry in the log, and the leader that created the entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct LogId {
    pub leader: LeaderId,
    #[serde(deserialize_with = "counter")]
    pub index: u64,
}

/// An entry of the log.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub id: LogId,
    pub payload: Payload,
}

/// The content of an entry.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Payload {
    /// The first entry of a leader.
    Blank,
    Command(LogCommand),
    Membership(Membership),
}

/// The voters and learners, encoded as [`MembershipFields`]. Decoding fails if a voter has no address, because openraft
/// assumes that it has one.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "MembershipFields", into = "MembershipFields")]
pub(super) struct Membership(command::Membership);

#[derive(Serialize, Deserialize)]
struct MembershipFields {
    #[serde(deserialize_with = "at_most::<VOTER_SETS_MAX, _, _>")]
    voter_sets: Vec<VoterSet>,
    /// The voters and the learners, in order.
    #[serde(deserialize_with = "at_most::<NODES_MAX, _, _>")]
    nodes: Vec<(VoterId, Address)>,
}

#[derive(Serialize, Deserialize)]
struct VoterSet(#[serde(deserialize_with = "at_most::<NODES_MAX, _, _>")] Vec<VoterId>);

/// The state that results from the entries up to `last`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Snapshot {
    pub last: Option<LogId>,
    /// The entry that introduced `membership`.
    membership_id: Option<LogId>,
    membership: Membership,
    /// Always empty. The format has room for a name of the snapshot, which nothing reads.
    name: String,
    pub table: SnapshotTable,
}

impl From<command::LeaderId> for LeaderId {
    fn from(command::LeaderId { term, node_id }: command::LeaderId) -> LeaderId {
        LeaderId { term, voter: node_id }
    }
}

impl From<LeaderId> for command::LeaderId {
    fn from(LeaderId { term, voter }: LeaderId) -> command::LeaderId {
        command::LeaderId { term, node_id: voter }
    }
}

impl From<command::Vote> for Vote {
    fn from(command::Vote { leader_id, committed }: command::Vote) -> Vote {
        Vote { leader: leader_id.into(), committed }
    }
}

impl From<Vote> for command::Vote {
    fn from(Vote { leader, committed }: Vote) -> command::Vote {
        command::Vote { leader_id: leader.into(), committed }
    }
}

impl From<command::LogId> for LogId {
    fn from(command::LogId { leader_id, index }: command::LogId) -> LogId {
        LogId { leader: leader_id.into(), index }
    }
}

impl From<LogId> for command::LogId {
    fn from(LogId { leader, index }: LogId) -> command::LogId {
        command::LogId { leader_id: leader.into(), index }
    }
}

impl From<command::LogEntry> for Entry {
    fn from(openraft::Entry { log_id, payload }: command::LogEntry) -> Entry {
        let payload = match payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(command) => Payload::Command(command),
            EntryPayload::Membership(membership) => Payload::Membership(Membership(membership)),
        };
        Entry { id: log_id.into(), payload }
    }
}

impl From<Entry> for command::LogEntry {
    fn from(Entry { id, payload }: Entry) -> command::LogEntry {
        let payload = match payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Command(command) => EntryPayload::Normal(command),
            Payload::Membership(Membership(membership)) => EntryPayload::Membership(membership),
        };
        openraft::Entry { log_id: id.into(), payload }
    }
}

impl From<Membership> for MembershipFields {
    fn from(Membership(membership): Membership) -> MembershipFields {
        let voter_sets = membership.get_joint_config().iter();
        MembershipFields {
            voter_sets: voter_sets.map(|set| VoterSet(set.iter().copied().collect())).collect(),
            nodes: membership.nodes().map(|(&voter, &address)| (voter, address)).collect(),
        }
    }
}

impl TryFrom<MembershipFields> for Membership {
    type Error = &'static str;

    fn try_from(MembershipFields { voter_sets, nodes }: MembershipFields) -> Result<Membership, Self::Error> {
        let voter_sets: Vec<BTreeSet<VoterId>> =
            voter_sets.into_iter().map(|VoterSet(voters)| voters.into_iter().collect()).collect();
        let nodes: BTreeMap<VoterId, Address> = nodes.into_iter().collect();
        command::Membership::new(voter_sets, nodes).map(Membership).map_err(|_| "a voter has no address")
    }
}

impl From<command::Snapshot> for Snapshot {
    fn from(command::Snapshot { meta, snapshot }: command::Snapshot) -> Snapshot {
        let command::SnapshotMeta { last_log_id, last_membership } = meta;
        Snapshot {
            last: last_log_id.map(LogId::from),
            membership_id: last_membership.log_id().map(LogId::from),
            membership: Membership(last_membership.membership().clone()),
            name: String::new(),
            table: snapshot,
        }
    }
}

impl From<Snapshot> for command::Snapshot {
    fn from(Snapshot { last, membership_id, membership, name: _, table }: Snapshot) -> command::Snapshot {
        let last_membership = command::StoredMembership::new(membership_id.map(Into::into), membership.0);
        let meta = command::SnapshotMeta { last_log_id: last.map(Into::into), last_membership };
        command::Snapshot { meta, snapshot: table }
    }
}

/// Decodes a term or an index.
fn counter<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let value = u64::deserialize(deserializer)?;
    if value <= COUNTER_MAX { Ok(value) } else { Err(D::Error::custom("term or index too large")) }
}

/// Decodes a list, and fails as soon as the list has more than `MAX` items.
pub(super) fn at_most<'de, const MAX: usize, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    struct Items<const MAX: usize, T>(PhantomData<T>);

    impl<'de, const MAX: usize, T: Deserialize<'de>> Visitor<'de> for Items<MAX, T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "at most {MAX} items")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut input: A) -> Result<Vec<T>, A::Error> {
            let mut items: Vec<T> = Vec::new();
            while let Some(item) = input.next_element()? {
                if items.len() == MAX {
                    return Err(A::Error::invalid_length(MAX + 1, &self));
                }
                items.push(item);
            }
            Ok(items)
        }
    }

    deserializer.deserialize_seq(Items::<MAX, T>(PhantomData))
}
