//! The partition table: which nodes hold which partition, as agreed by the voters.
//!
//! A [`Table`] is the state machine behind the Raft log. Entries change it through [`Table::apply`], which is
//! deterministic and total (a change that no longer fits is skipped, never an error). Members receive whole tables,
//! or the changes since the version before; the higher `(incarnation, version)` wins.

mod apply;
mod checks;
mod codec;
mod incarnations;
mod stores;
#[cfg(test)]
mod tests;

pub use apply::Applied;
pub use stores::Stores;

use super::database::Places;
use super::ids::{
    Epoch, Incarnation, Level, MapId, NodeId, PartitionId, Sequence, Slot, TableVersion, VoterId,
};
use super::notifications::Classes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

/// The maximum number of members in a table, the `Down` ones included.
pub const MEMBER_COUNT_MAX: usize = 4_096;
/// The maximum number of named maps in a cluster.
pub const MAP_COUNT_MAX: usize = 1_024;
/// The maximum number of bytes in the name of a map, a member or a zone.
pub const NAME_BYTES_MAX: usize = 255;
/// The maximum number of copies that a partition may be configured to have.
pub const REPLICAS_MAX: u8 = 8;
/// The maximum number of copies of one partition, complete or not.
pub const COPIES_MAX: usize = 32;
/// Removed members whose ids are remembered, so that a late message cannot bring one back.
pub const RETIRED_COUNT_MAX: usize = 256;

/// The partition table, on which all members agree. See `codec` for its encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    /// The incarnation of the cluster.
    pub incarnation: Incarnation,
    /// Grows by one with every applied log entry.
    pub version: TableVersion,
    /// Settings of the whole cluster.
    pub settings: ClusterSettings,
    /// Whether the cluster has had three members at a time, and has not been smaller for long since: then only a
    /// majority continues after failures.
    pub ever_three: bool,
    /// All members, the `Down` ones included until they are forgotten.
    pub members: BTreeMap<NodeId, Member>,
    /// One per partition, by [`PartitionId`]; a table that follows another shares the assignments that stay the same.
    pub partitions: Vec<Arc<Assignment>>,
    /// The survivor whose copies this incarnation began with; `None` in a cluster's first.
    pub carried_by: Option<NodeId>,
    /// The named maps; `maps[i]` is [`MapId`] `i + 1`. Map 0, the unnamed one, has no entry.
    pub maps: Vec<MapDefinition>,
    /// The last [`RETIRED_COUNT_MAX`] members that were removed, oldest first. An id is never used again: a node that
    /// finds its own here starts over as a new node.
    pub retired: Vec<NodeId>,
    /// The level that all members support: the partition table, the Raft log and partitions contain nothing of later
    /// levels.
    pub level: Level,
    /// The events of keys that are published. From level 3 on.
    pub notifications: Classes,
    /// The maps of the databases. From level 3 on.
    pub places: Places,
    /// The number of the last swap of databases that each member has asked for. From level 3 on.
    pub swaps: BTreeMap<NodeId, u64>,
    /// The data directories of the members. From level 4 on.
    pub stores: Stores,
}

/// Settings that are decided when a cluster forms. Only the numbers of copies may change later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// Partitions: a power of two, 1 to 16,384.
    pub partitions: u16,
    /// Copies in all, the primary included.
    pub replicas: u8,
    /// Copies a write needs before it is acknowledged.
    pub min_copies: u8,
    /// Which members may continue when others are lost.
    pub survival: Survival,
}

/// How many copies partitions should have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyCounts {
    /// Copies in all, the primary included.
    pub replicas: u8,
    /// Copies that a write needs before it is acknowledged.
    pub min_copies: u8,
}

impl ClusterSettings {
    /// How many copies partitions should have.
    pub fn copies(&self) -> CopyCounts {
        CopyCounts { replicas: self.replicas, min_copies: self.min_copies }
    }

    /// Whether only the numbers of copies differ: nothing else ever changes.
    pub fn may_become(&self, other: &ClusterSettings) -> bool {
        *self == ClusterSettings { replicas: self.replicas, min_copies: self.min_copies, ..*other }
    }
}

/// Which members may continue when others are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Survival {
    /// Any survivor until the cluster has had three members; only a majority from then on.
    Auto,
    /// Only ever a majority (safety first: a cluster of two nodes doesn't survive the loss of its voter).
    Majority,
    /// Any survivor, always (availability first: a network split may make two clusters).
    Takeover,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its id.
    pub node: NodeId,
    /// Its name, for humans.
    pub name: String,
    /// Where peers and QUIC clients reach it (UDP).
    pub quic: SocketAddr,
    /// Where Redis clients reach it (TCP).
    pub resp: SocketAddr,
    /// Where the admin HTTP server listens.
    pub admin: SocketAddr,
    /// Failure domain. Copies of a partition share one only if there are fewer zones than copies.
    pub zone: Option<String>,
    /// Share of the partitions relative to other members; 100 is usual, 0 makes a witness.
    pub weight: u16,
    /// Its status.
    pub status: MemberStatus,
}

impl Member {
    /// The address where Redis clients reach it; IPv4 in its own form, not mapped to IPv6.
    pub fn resp_address(&self) -> SocketAddr {
        SocketAddr::new(self.resp.ip().to_canonical(), self.resp.port())
    }
}

/// The status of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberStatus {
    /// Serving.
    Up,
    /// Handing its partitions over before it leaves.
    Leaving,
    /// Declared dead by the controller.
    Down,
}

/// The copies of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// The epoch of `primary`. Zero until the first assignment.
    pub epoch: Epoch,
    /// The epoch at which the partition last began empty, by its first assignment or an operator's accepted loss.
    /// Copies from earlier epochs are void.
    pub origin: Epoch,
    /// The last appointed primary; it may be `Down`. Meaningless at epoch zero.
    pub primary: NodeId,
    /// In-sync replicas: complete copies, the primary included. Empty at epoch zero and after the
    /// last member with data has left.
    pub isr: Vec<NodeId>,
    /// Replicas being built: they already acknowledge writes, but are not yet complete.
    pub learners: Vec<NodeId>,
    /// The version of the table that attached each learner. It identifies the attachment: reports about an earlier
    /// one don't count for this one.
    pub since: BTreeMap<NodeId, TableVersion>,
    /// Eligible replicas: out of the in-sync set, but together with the records that the learners have received
    /// since, they may still hold every acknowledged write. While there are any, the primary reads and commits only
    /// with a learner.
    pub former: Vec<Former>,
}

/// An eligible replica: it was removed from the in-sync set, but the partition may be recovered from it without loss
/// if the others die before a learner is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Former {
    /// The node that holds it.
    pub node: NodeId,
    /// Up to this sequence, its log is the same as that of later epochs: a primary began there without it.
    pub shared_until: Sequence,
}

/// A named map and its defaults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapDefinition {
    /// Its name, 1 to 255 bytes of UTF-8.
    pub name: String,
    /// Its defaults.
    pub defaults: MapDefaults,
}

/// A map's defaults; zero means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapDefaults {
    /// Time to live of entries written without one, in milliseconds.
    pub ttl_ms: u64,
    /// Entries not read or written for this long expire, in milliseconds.
    pub idle_ms: u64,
    /// Maximum bytes of the map's entries on one node; beyond it, the least recently used are evicted.
    pub bytes_max: u64,
}

/// One change of the partition table. A log entry is a list of them ([`TableEntry`]).
///
/// Changes of a partition name the epoch they were decided at and are skipped at any other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableChange {
    /// Updates the description of a member, status included. Below level 3, it also adds members.
    PutMember(Member),
    /// Sets a member's status. A `Leaving` member doesn't become `Up` again.
    SetStatus(NodeId, MemberStatus),
    /// Removes a member that no assignment names any more, or that leaves while no other member can take over its
    /// copies.
    RemoveMember(NodeId),
    /// First assignment of an unassigned partition (epoch 0 → 1), empty on all owners.
    Assign {
        /// The partition.
        partition: PartitionId,
        /// Its first primary.
        primary: NodeId,
        /// The other owners.
        backups: Vec<NodeId>,
    },
    /// A new copy starts to attach.
    AddLearner {
        /// The partition.
        partition: PartitionId,
        /// Its epoch.
        epoch: Epoch,
        /// The node that gets the copy.
        node: NodeId,
    },
    /// A learner is given up.
    RemoveLearner {
        /// The partition.
        partition: PartitionId,
        /// Its epoch.
        epoch: Epoch,
        /// The learner.
        node: NodeId,
    },
    /// The primary reports that the learner is complete.
    Complete {
        /// The partition.
        partition: PartitionId,
        /// Its epoch.
        epoch: Epoch,
        /// The learner.
        node: NodeId,
        /// Its attachment, as [`Assignment::since`] names it.
        since: TableVersion,
    },
    /// A complete copy that is not the primary is no longer needed, or its holder is gone.
    ///
    /// A live holder's copy goes only while enough live complete copies remain (invariant f).
    RemoveReplica {
        /// The partition.
        partition: PartitionId,
        /// Its epoch.
        epoch: Epoch,
        /// The holder.
        node: NodeId,
    },
    /// A complete copy whose live holder cannot keep up is taken out of the ack set, though fewer copies than wanted
    /// remain: otherwise writes would wait for it forever. Never the primary's.
    RemoveLagging {
        /// The partition.
        partition: PartitionId,
        /// Its epoch.
        epoch: Epoch,
        /// The holder.
        node: NodeId,
        /// Whether its log is a prefix of the primary's, so that the partition may be recovered from it if the
        /// primary is lost before another copy is complete.
        sound: bool,
    },
    /// The sealed survivors `isr` continue under `primary` at `epoch + 1`. Learners stay attached.
    Failover {
        /// The partition.
        partition: PartitionId,
        /// Its epoch so far.
        epoch: Epoch,
        /// The next primary, one of `isr`.
        primary: NodeId,
        /// The complete copies that remain, a subset of those before.
        isr: Vec<NodeId>,
        /// The last record of the next primary; `u64::MAX` if the primary stays the same.
        last: Sequence,
    },
    /// No in-sync replica is live: `primary`, which has an eligible replica or had just become complete, takes over
    /// with its copy at `epoch + 1`.
    ///
    /// Unless an operator `accepted` the loss, the table must still list that copy as a learner or an eligible
    /// replica.
    Recover {
        /// The partition.
        partition: PartitionId,
        /// Its epoch so far.
        epoch: Epoch,
        /// The next primary, the only copy.
        primary: NodeId,
        /// Whether acknowledged writes may be missing, by an operator's decision.
        accepted: bool,
    },
    /// The drained primary hands over to an in-sync replica: `epoch + 1`.
    Handover {
        /// The partition.
        partition: PartitionId,
        /// Its epoch so far.
        epoch: Epoch,
        /// The next primary.
        to: NodeId,
    },
    /// The primary withdraws a handover: `epoch + 1`, same primary.
    CancelHandover {
        /// The partition.
        partition: PartitionId,
        /// Its epoch so far.
        epoch: Epoch,
    },
    /// An operator accepts the loss of an offline partition: `epoch + 1`, empty on new owners.
    AcceptLoss {
        /// The partition.
        partition: PartitionId,
        /// Its epoch so far.
        epoch: Epoch,
        /// The next primary.
        primary: NodeId,
        /// The other owners.
        backups: Vec<NodeId>,
    },
    /// Defines a named map, or changes its defaults.
    DefineMap(MapDefinition),
    /// Fewer than three members have been left for long, as the others left on purpose: any survivor may continue
    /// alone again.
    Shrunk,
    /// The survivors of a takeover start a new incarnation. The version continues to grow.
    NewIncarnation(Incarnation),
    /// All members support this level. Builds that don't can't read this entry.
    RaiseLevel(Level),
    /// Sets how many copies partitions should have. From level 3 on.
    SetCopies(CopyCounts),
    /// Adds a member whose build supports this level. From level 3 on. At any other level it is skipped: the level may
    /// have risen since the decision.
    Admit(Member, Level),
    /// Sets which events of keys are published. From level 3 on.
    Notify(Classes),
    /// Exchanges the keys of two databases: `epoch + 1` for both partitions, whose primaries have promised that. From
    /// level 3 on.
    Swap {
        /// The request.
        swap: Swap,
        /// The member that asks for it.
        by: NodeId,
        /// The epochs of the databases' partitions so far.
        epochs: [Epoch; 2],
    },
    /// Nodes have returned with the copies that their earlier processes had of an offline partition, which continues at
    /// `epoch + 1`. From level 3 on.
    Return {
        /// The partition.
        partition: PartitionId,
        /// Its epoch so far.
        epoch: Epoch,
        /// The nodes, the next primary first. Their copies are equal.
        isr: Vec<NodeId>,
    },
    /// Adds or updates a member whose data directory has this voter id. It is skipped while another process of that
    /// directory is live. From level 4 on.
    Enter(Member, VoterId),
    /// Records the Raft voters after a change of them, for the members that have no Raft log. From level 4 on.
    NoteVoters(Vec<VoterId>),
    /// As [`TableChange::Return`], where the nodes have the copies of in-sync replicas. The in-sync replicas that are not
    /// among them become eligible replicas. From level 4 on.
    Resume {
        /// The partition.
        partition: PartitionId,
        /// Its epoch so far.
        epoch: Epoch,
        /// The nodes, the next primary first. Their copies are equal.
        isr: Vec<NodeId>,
        /// The last record of these copies.
        last: Sequence,
        /// The in-sync replicas whose directories are away or have shorter logs.
        absent: Vec<NodeId>,
    },
}

/// A request to swap two databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Swap {
    /// Its number: a member counts its requests, so that none is granted twice.
    pub number: u64,
    /// The two databases.
    pub databases: [u8; 2],
}

/// One entry of the Raft log.
pub type TableEntry = Vec<TableChange>;

impl Table {
    /// An empty table: no member, no assignment.
    pub fn new(incarnation: Incarnation, settings: ClusterSettings) -> Table {
        Table {
            incarnation,
            version: TableVersion(0),
            settings,
            ever_three: false,
            members: BTreeMap::new(),
            partitions: vec![Arc::default(); usize::from(settings.partitions)],
            carried_by: None,
            maps: Vec::new(),
            retired: Vec::new(),
            level: Level::FIRST,
            notifications: Classes::NONE,
            places: Places::default(),
            swaps: BTreeMap::new(),
            stores: Stores::default(),
        }
    }

    /// Whether this table replaces `other` at a member that holds `other`.
    pub fn supersedes(&self, other: &Table) -> bool {
        (self.incarnation, self.version) > (other.incarnation, other.version)
    }

    /// The assignment of a partition; `None` beyond the partition count.
    pub fn assignment(&self, partition: PartitionId) -> Option<&Assignment> {
        self.partitions.get(partition.index()).map(Arc::as_ref)
    }

    /// The partition of a slot.
    pub fn partition_of(&self, slot: Slot) -> PartitionId {
        slot.partition(self.settings.partitions)
    }

    /// The id of a named map.
    pub fn map_id(&self, name: &str) -> Option<MapId> {
        let index = self.maps.iter().position(|map| map.name == name)?;
        Some(MapId(index as u16 + 1))
    }

    /// Whether a map of this name exists or may be added.
    pub fn takes_map(&self, name: &str) -> bool {
        let fits = (1..=NAME_BYTES_MAX).contains(&name.len()) && self.maps.len() < MAP_COUNT_MAX;
        fits || self.map_id(name).is_some()
    }

    /// The defaults of a map; none for the unnamed or an unknown one.
    pub fn map_defaults(&self, map: MapId) -> MapDefaults {
        match map.0 {
            0 => MapDefaults::default(),
            n => self.maps.get(usize::from(n) - 1).map(|map| map.defaults).unwrap_or_default(),
        }
    }

    /// Whether `node` is a member that is not `Down`.
    pub fn is_live(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|member| member.status != MemberStatus::Down)
    }

    /// Whether `node` was a member and was removed (one of the last [`RETIRED_COUNT_MAX`]).
    pub fn is_retired(&self, node: NodeId) -> bool {
        self.retired.contains(&node)
    }

    /// The members that are given partitions: `Up` and with a weight, by id.
    pub fn owners(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| member.is_owner())
    }

    /// The members that could take over the copies of leaving ones, now or once they, or nodes in their place, are
    /// back.
    pub fn successors(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| member.weight > 0 && member.status != MemberStatus::Leaving)
    }

    /// Copies each partition should have now: `replicas`, or one on each owner if they are fewer.
    pub fn replicas_wanted(&self) -> usize {
        usize::from(self.settings.replicas).min(self.owners().count())
    }

    /// Whether only a majority of the members continues when the others are lost.
    pub fn goes_by_majority(&self) -> bool {
        match self.settings.survival {
            Survival::Auto => self.ever_three,
            Survival::Majority => true,
            Survival::Takeover => false,
        }
    }

    /// Copies a write needs now: `min_copies`, or one on each member with data if they are fewer; at
    /// least 1.
    ///
    /// `Down` members count in clusters that need a majority to continue; the survivor of a small cluster continues
    /// alone. `Leaving` members don't count.
    pub fn copies_needed(&self) -> usize {
        let by_majority = self.goes_by_majority();
        let counts = |member: &&Member| match member.status {
            MemberStatus::Up => true,
            MemberStatus::Leaving => false,
            MemberStatus::Down => by_majority,
        };
        let members = self.members.values().filter(|member| member.weight > 0).filter(counts).count();
        usize::from(self.settings.min_copies.min(self.settings.replicas)).min(members.max(1))
    }

    /// Whether any partition was ever assigned.
    pub fn has_begun(&self) -> bool {
        self.partitions.iter().any(|assignment| assignment.epoch > Epoch(0))
    }

    /// Whether a partition is offline: it was assigned, and no live member has a complete copy of it.
    pub fn is_dead(&self, partition: PartitionId) -> bool {
        self.assignment(partition).is_some_and(|assignment| {
            assignment.epoch > Epoch(0) && !assignment.isr.iter().any(|&node| self.is_live(node))
        })
    }

    /// The name of a member, for humans; empty for other nodes.
    pub fn name_of(&self, node: NodeId) -> &str {
        self.members.get(&node).map_or("", |member| &member.name)
    }

    /// Whether some partition has fewer complete copies than its members allow.
    pub fn is_short_of_copies(&self) -> bool {
        self.short_of_copies().next().is_some()
    }

    /// The assignments of served partitions that lack a copy which learners are making.
    pub fn restoring(&self) -> impl Iterator<Item = &Arc<Assignment>> {
        self.short_of_copies().filter(|held| self.is_live(held.primary) && !held.learners.is_empty())
    }

    fn short_of_copies(&self) -> impl Iterator<Item = &Arc<Assignment>> {
        let wanted = self.replicas_wanted();
        let live = |held: &Assignment| held.isr.iter().filter(|&&node| self.is_live(node)).count();
        self.partitions.iter().filter(move |held| live(held) < wanted)
    }

    /// All partition ids, in order.
    pub fn partition_ids(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.partitions.len()).map(|index| PartitionId(index as u16))
    }
}

impl Member {
    /// A member that serves, with the usual weight and in no zone, with the same address for all listeners.
    pub fn up(node: NodeId, name: String, address: SocketAddr) -> Member {
        let (quic, resp, admin) = (address, address, address);
        Member { node, name, quic, resp, admin, zone: None, weight: 100, status: MemberStatus::Up }
    }

    /// Whether this member is given partitions: `Up` and with a weight.
    pub fn is_owner(&self) -> bool {
        self.status == MemberStatus::Up && self.weight > 0
    }
}

impl Assignment {
    /// Whether `node` holds a copy, complete or not.
    pub fn holds(&self, node: NodeId) -> bool {
        self.isr.contains(&node) || self.learners.contains(&node)
    }

    /// Names the attachment of a learner; `None` if it isn't one.
    pub fn attachment(&self, node: NodeId) -> Option<TableVersion> {
        self.since.get(&node).copied()
    }

    /// All nodes that must acknowledge a write: the in-sync replicas, then the learners.
    pub fn ack_set(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.isr.iter().chain(&self.learners).copied()
    }
}
