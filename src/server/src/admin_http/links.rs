//! The parts of `/v1/cluster` that describe the links between the members.

use serde::{Deserialize, Serialize};

/// The state of a link between two members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LinkState {
    /// The link works.
    #[default]
    Up,
    /// The link keeps losing 8 % of its packets or more.
    Lossy,
    /// The members have no link.
    Broken,
}

/// A link that is lossy or broken, although neither of its members is down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultyLinkView {
    /// The node ids of the two members.
    pub nodes: Vec<String>,
    /// The state of the link.
    pub state: LinkState,
    /// The recent loss of packets in the worse direction.
    pub loss_percent: u8,
}

/// The member that gets no partitions, because all its links have lost packets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuarantineView {
    /// The member's node id.
    pub node: String,
    /// For how long the member's links have been clean, in seconds.
    pub clean_s: u64,
    /// The quarantine ends when `clean_s` reaches this value.
    pub needed_s: u64,
}
