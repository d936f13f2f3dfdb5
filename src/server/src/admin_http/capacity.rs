//! The parts of `/v1/cluster` that say where memory would not suffice.

use serde::{Deserialize, Serialize};

/// A zone or a member whose replicas the other members would have no memory for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShortfallView {
    /// The name of the zone or of the member.
    pub name: String,
    /// Whether `name` is that of a zone.
    pub is_zone: bool,
    /// The memory that all replicas would take after the loss, as a percentage of the other members' limits.
    pub percent: u64,
    /// The largest partition, if the memory would suffice in total, and only the sizes of the partitions prevent a placement. Only
    /// the leader reports such a shortfall.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<u16>,
}

/// A partition that is about to outgrow the answering node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargePartitionView {
    /// The partition.
    pub partition: u16,
    /// The size of the node's replica, in bytes.
    pub bytes: u64,
    /// The memory that writes may fill on the node, in bytes.
    pub bytes_max: u64,
    /// The database that makes the partition large, if that is the cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<u8>,
    /// The key group that makes the partition large, as `key_groups` lists it, if that is the cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_group: Option<String>,
}
