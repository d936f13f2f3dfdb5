//! How an observer reads the records and the keys of its source.

use super::{Blob, appended};
use crate::ids::{HistoryId, Incarnation, MapId, NodeId, PartitionId, Sequence};
use serde::{Deserialize, Serialize};

/// A position in the log of a partition, with what is needed to tell whether a later log still contains it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The incarnation of the cluster.
    pub incarnation: Incarnation,
    /// The history to which the last record belongs.
    pub history: HistoryId,
    /// The last record.
    pub sequence: Sequence,
}

/// A request for the records after a position.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Pull {
    /// The observer's position, if it has one.
    pub after: Option<Position>,
    /// True if the observer begins a copy. It then continues at the end of the log, and `after` only reveals a loss.
    pub begins: bool,
    /// The last record that the observer wants.
    pub until: Sequence,
    /// The approximate size of the part. The records may take four times as much.
    pub bytes_max: u32,
    /// The part that the reply includes if its records reach the end of the log.
    pub wanted: Wanted,
    /// Whether such a reply also includes the prepared transactions and the decisions.
    pub wants_transactions: bool,
    /// The further fields. A node refuses a pull without them.
    #[serde(with = "appended")]
    pub terms: Option<PullTerms>,
}

/// The fields that are appended to a [`Pull`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullTerms {
    /// The records that the node may leave out.
    pub stubs: Stubs,
    /// A further position that the log must contain, because an earlier observer has given its sink the records up to there.
    pub inherited: Option<Position>,
}

/// The records in place of which an observer accepts a *stub*. A stub says that the key's value is unknown, until a later record
/// replaces the value or the observer asks for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stubs {
    /// The observer needs every record.
    #[default]
    None,
    /// Large values that later records replace.
    Replaced,
    /// Also the latest value of a key whose replacements would fill the reply.
    Busy,
}

/// A request for the committed records of several partitions. The node answers at once, with what it has at hand.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodePull {
    /// The wanted records.
    pub ranges: Vec<LogRange>,
    /// The approximate limit of the reply's size.
    pub bytes_max: u32,
    /// The records that the node may leave out.
    pub stubs: Stubs,
}

/// Consecutive records of a partition.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LogRange {
    /// The partition.
    pub partition: PartitionId,
    /// The observer's position.
    pub after: Position,
    /// The last record that the observer wants.
    pub until: Sequence,
}

/// The answer to a [`LogRange`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum NodePulled {
    /// The records, or [`Pulled::Busy`].
    Pulled(Pulled),
    /// This other node is the primary.
    Elsewhere(NodeId),
    /// A long command occupies the partition. A [`Pull`] waits for the end of that command.
    Occupied,
    /// The node cannot continue from the position. Only a [`Pull`] finds out why, because it waits for the primary's leases.
    Unknown,
}

/// A part of a partition's contents that an observer asks for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Wanted {
    /// No part.
    Nothing,

    /// The next keys.
    Keys(KeyRange),
    /// The next elements of a large value.
    Value(ValueRange),
}

/// The keys between two scan cursors.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeyRange {
    /// The first cursor.
    pub from: u64,
    /// The cursor after the last.
    pub until: u64,
    /// The key hash and the digest of each entry that the observer has in the range, as little-endian numbers in the order of
    /// the hashes.
    pub manifest: Blob,
}

/// The elements of a collection from a sort key on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ValueRange {
    /// The map of the key.
    pub map: MapId,
    /// The key.
    pub key: Blob,
    /// The kind of the observer's value, if it has one.
    pub kind: Option<u8>,
    /// The first sort key.
    pub from: Blob,
    /// Consecutive ranges of the observer's elements. The list is empty if the observer has no outdated elements.
    pub digests: Vec<RangeDigest>,
}

/// The digest of the elements between the end of the previous range and a sort key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RangeDigest {
    /// The sort key after the range; `None` if the range has no end.
    pub until: Option<Blob>,
    /// The digest of the observer's elements.
    pub digest: u64,
}

/// The reply to a [`Pull`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Pulled {
    /// The node has sent observers as much as its rate limit allows.
    Busy {
        /// When to ask again.
        wait_us: u64,
    },
    /// The partition no longer keeps the records after the observer's position.
    Behind,
    /// The partition may have lost writes that the observer has received.
    Lost,
    /// Committed records.
    Log {
        /// The records, in groups of whole operations.
        groups: Vec<Blob>,
        /// The position after the records.
        position: Position,
        /// The entries of transactions at `position`, as records.
        transactions: Option<Blob>,
        /// The wanted part, as it was at `position`.
        part: Option<Part>,
    },
}

/// The answer to a [`Wanted`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Part {
    /// The answer to a [`KeyRange`].
    Keys(KeysPart),
    /// The answer to a [`ValueRange`].
    Value(ValuePart),
}

/// The differences between the observer's keys and the partition's, up to a scan cursor.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct KeysPart {
    /// The records that create the missing and the differing entries, in groups of whole entries.
    pub groups: Vec<Blob>,
    /// The differing values that the observer has to ask for.
    pub large: Vec<LargeValue>,
    /// The indexes of the manifest's entries that the partition lacks.
    pub absent: Vec<u32>,
    /// The cursor at which the copy continues.
    pub next: u64,
}

/// A collection that is copied in several parts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LargeValue {
    /// The map of the key.
    pub map: MapId,
    /// The key.
    pub key: Blob,
    /// The kind of the value.
    pub kind: u8,
}

/// The differences between the observer's elements of a value and the partition's, up to a sort key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ValuePart {
    /// One record: the elements of the differing ranges with the value's version and expiry, the whole value if it is no
    /// collection, or a delete if the key does not exist.
    pub record: Blob,
    /// The indexes of the ranges that differ.
    pub differing: Vec<u32>,
    /// The sort key at which the copy continues; `None` at the end.
    pub next: Option<Blob>,
    /// The sort key of the last element of an ordered collection. Later elements arrive as records.
    pub last: Option<Blob>,
}
