//! What an observer asks of its source, and what it receives.

use super::Blob;
use crate::acl::User;
use crate::catalog::Encodings;
use crate::ids::{Epoch, Incarnation, MapId, Sequence, TableVersion, Version};
use crate::role::ClusterRole;
use crate::table::Schema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A position in the log of a partition, with what is needed to tell whether a later log still contains it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The incarnation of the cluster.
    pub incarnation: Incarnation,
    /// The epoch since which the partition has lost no write.
    pub lossless_since: Epoch,
    /// The last record.
    pub sequence: Sequence,
}

/// What a request for a cut does to the partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CutMode {
    /// Nothing. The positions need not be consistent.
    Look,
    /// Like `Look`, and the partitions keep their recent records.
    Keep,
    /// Like `Keep`, and the partitions are frozen, so that their positions are consistent.
    Freeze,
}

/// A request for a cut.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct CutRequest {
    /// What the request does to the partitions.
    pub mode: CutMode,
    /// The table whose schema the observer has.
    pub schema_of: (Incarnation, TableVersion),
    /// The catalog whose definitions the observer has; `None` if it wants none.
    pub definitions_of: Option<(Incarnation, TableVersion)>,
}

/// The order to commit no further record.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Freeze {
    /// Identifies the attempt to take a cut.
    pub id: u64,
    /// The freeze ends by itself after this time.
    pub us: u64,
}

/// The figures of one partition, or their combination for several.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// The number of keys.
    pub keys: u64,
    /// The memory of the entries.
    pub bytes: u64,
    /// The memory of the largest partition's entries.
    pub largest_bytes: u64,
    /// The highest version.
    pub clock: Version,
    /// The digest of the keys, which does not depend on the number of partitions. `None` while a distributed transaction or a
    /// script is in progress, or while a primary has records that it cannot commit.
    pub digest: Option<u64>,
    /// Whether the primaries refuse the writes of clients.
    pub is_read_only: bool,
}

impl Totals {
    /// The figures of both.
    pub fn and(self, other: Totals) -> Totals {
        Totals {
            keys: self.keys.saturating_add(other.keys),
            bytes: self.bytes.saturating_add(other.bytes),
            largest_bytes: self.largest_bytes.max(other.largest_bytes),
            clock: self.clock.max(other.clock),
            digest: self.digest.zip(other.digest).map(|(one, other)| one.wrapping_add(other)),
            is_read_only: self.is_read_only && other.is_read_only,
        }
    }
}

/// A partition's share in a cut.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Mark {
    /// The end of the log, which is committed.
    pub position: Position,
    /// The version of the primary's partition table.
    pub table: TableVersion,
    /// The partition's figures at that position.
    pub totals: Totals,
}

/// The contents of the catalog that an observer copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definitions {
    /// The source code of each function library.
    pub libraries: Vec<Blob>,
    /// The users.
    pub users: Vec<Arc<User>>,
    /// The encodings of the named maps. This field ends the message, and is absent if there are no encodings.
    #[serde(skip_serializing_if = "Encodings::is_empty", deserialize_with = "empty_if_absent")]
    pub encodings: Encodings,
}

fn empty_if_absent<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Encodings, D::Error> {
    Ok(Encodings::deserialize(deserializer).unwrap_or_default())
}

/// A position in the log of each partition. A cut that was taken with [`CutMode::Freeze`] is *consistent*: with each write,
/// it contains every write that was acknowledged before that write was sent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Cut {
    /// The incarnation of the cluster.
    pub incarnation: Incarnation,
    /// The other fields of each partition's [`Position`].
    pub positions: Vec<(Epoch, Sequence)>,
    /// The figures of the whole cluster.
    pub totals: Totals,
    /// A consistent cut contains every write that was acknowledged before this time of the cluster.
    pub time_ms: u64,
    /// For how long partitions were frozen.
    pub frozen_us: u64,
    /// The role of the cluster.
    pub role: ClusterRole,
    /// The incarnation in the cluster's fencing tokens.
    pub tokens: Incarnation,
    /// The versions of the partition table and of its catalog.
    pub versions: (TableVersion, TableVersion),
    /// The schema, unless the observer has it.
    pub schema: Option<Schema>,
    /// The definitions, if the observer wants them and lacks them.
    pub definitions: Option<Definitions>,
}

impl Cut {
    /// The position of the partition with this index.
    pub fn position(&self, index: usize) -> Option<Position> {
        let &(lossless_since, sequence) = self.positions.get(index)?;
        Some(Position { incarnation: self.incarnation, lossless_since, sequence })
    }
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
