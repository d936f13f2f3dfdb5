//! The part of the partition table that clients need: the members, and the primary of each partition.

use crate::ids::{Incarnation, NodeId, PARTITION_COUNT_MAX, PartitionId, Slot, TableVersion};
use crate::table::{MemberStatus, Table};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// The maximum number of members in a view.
pub const MEMBERS_MAX: usize = 65_535;

/// The value in [`ClusterView::primaries`] for a partition that has no live primary.
const NO_PRIMARY: u16 = u16::MAX;

/// A client's view of the partition table, about two bytes per partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterView {
    incarnation: Incarnation,
    version: TableVersion,
    members: Vec<ViewMember>,
    /// By partition: an index into `members`, or [`NO_PRIMARY`].
    primaries: Vec<u16>,
    /// The same for a replica in the client's zone. It follows the other fields, and only after a [`ZONE_REQUEST`], because
    /// released clients refuse further bytes.
    #[serde(skip)]
    nearby: Vec<u16>,
}

/// The name of the request with which a client states its zone, as the only argument. Released nodes reply with an error.
///
/// Followers answer the reads of a connection only after this request, and only if they have all writes that were executed
/// before it. A client therefore repeats the request when it leaves a write in doubt.
pub const ZONE_REQUEST: &[u8] = b"RD.ZONE";

/// A member that clients may talk to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewMember {
    /// The node.
    pub node: NodeId,
    /// The UDP address at which the node accepts QUIC connections.
    pub quic: SocketAddr,
}

/// The bytes are not a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot decode the view of the partition table")]
pub struct ViewError;

impl ClusterView {
    /// The view of a table. Members that are down are left out.
    pub fn of(table: &Table) -> ClusterView {
        let members: Vec<ViewMember> = table
            .members
            .values()
            .filter(|member| member.status != MemberStatus::Down)
            .take(MEMBERS_MAX)
            .map(|member| ViewMember { node: member.node, quic: member.quic })
            .collect();
        let primaries = table
            .partitions
            .iter()
            .map(|assignment| {
                // Members come from a map by node id, so they are sorted.
                let found = members.binary_search_by_key(&assignment.primary, |member| member.node);
                found.map_or(NO_PRIMARY, |index| index as u16)
            })
            .collect();
        ClusterView {
            incarnation: table.incarnation,
            version: table.version,
            members,
            primaries,
            nearby: Vec::new(),
        }
    }

    /// The view of a table for a client in `zone`.
    pub fn from_zone(table: &Table, zone: &str) -> ClusterView {
        let mut view: ClusterView = ClusterView::of(table);
        let is_near = |node: &&NodeId| {
            table.members.get(node).is_some_and(|member| {
                member.status == MemberStatus::Up && member.zone.as_deref() == Some(zone)
            })
        };
        let nearby = table.partitions.iter().map(|held| {
            let node: Option<&NodeId> = [&held.primary].into_iter().chain(&held.isr).find(is_near);
            let index =
                node.and_then(|node| view.members.binary_search_by_key(node, |member| member.node).ok());
            index.map_or(NO_PRIMARY, |index| index as u16)
        });
        view.nearby = nearby.collect();
        view
    }

    /// Encodes the view.
    pub fn encode(&self) -> Vec<u8> {
        // Writing plain numbers and addresses to memory has no way to fail.
        let mut bytes: Vec<u8> = postcard::to_vec(self).unwrap_or_default();
        bytes.extend(self.nearby.iter().flat_map(|index| index.to_le_bytes()));
        bytes
    }

    /// Decodes a view.
    ///
    /// # Errors
    /// Fails if the bytes aren't a view, or name impossible members or partitions.
    pub fn decode(bytes: &[u8]) -> Result<ClusterView, ViewError> {
        let (mut view, rest) = postcard::take_from_bytes::<ClusterView>(bytes).map_err(|_| ViewError)?;
        let partitions = view.primaries.len();
        view.nearby = rest.as_chunks().0.iter().map(|&index| u16::from_le_bytes(index)).collect();
        let sound = (rest.is_empty() || rest.len() == 2 * partitions)
            && partitions.is_power_of_two()
            && partitions <= usize::from(PARTITION_COUNT_MAX)
            && view.members.len() <= MEMBERS_MAX
            && view
                .primaries
                .iter()
                .chain(&view.nearby)
                .all(|&at| at == NO_PRIMARY || usize::from(at) < view.members.len());
        if sound { Ok(view) } else { Err(ViewError) }
    }

    /// The incarnation of the cluster: its id, with a generation that grows when survivors continue without a majority.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The version of the partition table from which this view was built.
    pub fn version(&self) -> TableVersion {
        self.version
    }

    /// The members that are not down.
    pub fn members(&self) -> &[ViewMember] {
        &self.members
    }

    /// How many partitions there are: a power of two.
    pub fn partition_count(&self) -> u16 {
        self.primaries.len() as u16
    }

    /// The partition of a slot.
    pub fn partition_of(&self, slot: Slot) -> PartitionId {
        slot.partition(self.partition_count())
    }

    /// The primary of a partition, unless it is down or there is none.
    pub fn primary(&self, partition: PartitionId) -> Option<ViewMember> {
        let &index = self.primaries.get(partition.index())?;
        self.members.get(usize::from(index)).copied()
    }

    /// An in-sync replica of a partition in the client's zone, preferably the primary.
    pub fn nearby(&self, partition: PartitionId) -> Option<ViewMember> {
        self.members.get(usize::from(*self.nearby.get(partition.index())?)).copied()
    }

    /// Whether this view is newer than `other`, or adds the replicas in the client's zone.
    pub fn supersedes(&self, other: &ClusterView) -> bool {
        (self.incarnation, self.version, self.nearby.len())
            > (other.incarnation, other.version, other.nearby.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Epoch;
    use crate::table::{ClusterSettings, Member, Survival};
    use proptest::prelude::*;
    use std::sync::Arc;

    fn table() -> Table {
        let settings =
            ClusterSettings { partitions: 4, replicas: 2, min_copies: 2, survival: Survival::Auto };
        let mut table = Table::new(Incarnation(3), settings);
        table.version = TableVersion(9);
        for (node, status) in [(10, MemberStatus::Up), (20, MemberStatus::Down), (30, MemberStatus::Leaving)]
        {
            let address = SocketAddr::from(([127, 0, 0, 1], 7_000 + node as u16));
            table.members.insert(
                NodeId(node),
                Member {
                    node: NodeId(node),
                    name: String::new(),
                    quic: address,
                    resp: address,
                    admin: address,
                    zone: None,
                    weight: 100,
                    status,
                },
            );
        }
        for (assignment, primary) in table.partitions.iter_mut().zip([10, 20, 30]) {
            let assignment = Arc::make_mut(assignment);
            assignment.primary = NodeId(primary);
            assignment.epoch = Epoch(1);
        }
        table
    }

    #[test]
    fn a_view_lists_only_live_members() {
        let view = ClusterView::of(&table());
        assert_eq!(view.members().len(), 2);
        assert_eq!(view.primary(PartitionId(0)).map(|member| member.node), Some(NodeId(10)));
        assert_eq!(view.primary(PartitionId(1)), None);
        assert_eq!(view.primary(PartitionId(2)).map(|member| member.quic.port()), Some(7_030));
        assert_eq!(view.primary(PartitionId(3)), None);
        assert_eq!(view.primary(PartitionId(400)), None);
        assert_eq!(ClusterView::decode(&view.encode()), Ok(view));
    }

    #[test]
    fn invalid_views_are_refused() {
        let good = ClusterView::of(&table());
        for damage in [
            |view: &mut ClusterView| view.primaries.push(0),
            |view: &mut ClusterView| view.primaries.clear(),
            |view: &mut ClusterView| view.primaries[0] = 2,
            |view: &mut ClusterView| view.primaries = vec![NO_PRIMARY; 32_768],
        ] {
            let mut bad = good.clone();
            damage(&mut bad);
            assert_eq!(ClusterView::decode(&bad.encode()), Err(ViewError));
        }
        let mut long = good.encode();
        long.push(0);
        assert_eq!(ClusterView::decode(&long), Err(ViewError));
    }

    proptest! {
        #[test]
        fn hostile_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let _ = ClusterView::decode(&bytes);
        }
    }
}
