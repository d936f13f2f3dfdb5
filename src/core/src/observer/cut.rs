//! The request for a cut, and its result.

use super::{Blob, Moment, Position, SourceSize, appended};
use crate::acl::User;
use crate::catalog::Encodings;
use crate::ids::{HistoryId, Incarnation, Sequence, TableVersion, Version};
use crate::key_groups::KeyGroups;
use crate::role::{ClusterRole, ImportId};
use crate::table::{Schema, Table};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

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
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CutRequest {
    /// What the request does to the partitions.
    pub mode: CutMode,
    /// The table whose schema the observer has.
    pub schema_of: (Incarnation, TableVersion),
    /// The catalog whose definitions the observer has; `None` if it wants none.
    pub definitions_of: Option<(Incarnation, TableVersion)>,
    /// Describes the observer, if it follows the cluster.
    #[serde(with = "appended")]
    pub subscriber: Option<Subscriber>,
}

impl CutRequest {
    /// A request for the figures and the schema of a cluster.
    pub fn look() -> CutRequest {
        CutRequest {
            mode: CutMode::Look,
            schema_of: Default::default(),
            definitions_of: None,
            subscriber: None,
        }
    }
}

/// An import or an export that follows a cluster, as the cluster's status shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscriber {
    /// Identifies the copy.
    pub id: ImportId,
    /// The address of the copy, for operators.
    pub name: String,
    /// How far the copy is behind; `None` until it is complete.
    pub lag_ms: Option<u64>,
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    /// The encodings of the named maps, which travel in [`CutDetails`].
    #[serde(skip)]
    pub encodings: Encodings,
    /// The stored parameters, which travel in [`CutDetails`].
    #[serde(skip)]
    pub parameters: BTreeMap<String, String>,
}

/// The fields that are appended to a [`Cut`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutDetails {
    /// The [digest](Totals::digest) of each partition.
    digests: Vec<Option<u64>>,
    /// If the cluster is a standby, the cut of its own source that it holds.
    origin: Option<Moment>,
    /// What the memory limits of the nodes allow, unless some node has none.
    capacity: Option<SourceSize>,
    key_groups: KeyGroups,
    /// These two fields complete the definitions, if the cut has any.
    encodings: Encodings,
    parameters: BTreeMap<String, String>,
}

/// A position in the log of each partition. A cut that was taken with [`CutMode::Freeze`] is *consistent*: with each write,
/// it contains every write that was acknowledged before that write was sent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Cut {
    /// The incarnation of the cluster.
    pub incarnation: Incarnation,
    /// The other fields of each partition's [`Position`].
    pub positions: Vec<(HistoryId, Sequence)>,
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
    /// The further fields. An observer refuses a cut without them.
    #[serde(with = "appended")]
    pub details: Option<CutDetails>,
}

impl Cut {
    /// Combines the marks of all partitions, in their order, with the table at `time_ms`. `origin` is the moment that a standby
    /// holds. Returns `None` if a partition has a table that this one does not cover.
    pub fn of_marks(
        request: &CutRequest,
        (table, time_ms): (&Table, u64),
        marks: &[Mark],
        origin: Option<Moment>,
    ) -> Option<Cut> {
        let (incarnation, catalog) = (table.incarnation, &table.catalog);
        let is_covered = |mark: &Mark| {
            mark.position.incarnation == incarnation
                && (request.mode != CutMode::Freeze || mark.table <= table.version)
        };
        if marks.len() != table.partitions.len() || !marks.iter().all(is_covered) {
            return None;
        }
        let digests: Vec<Option<u64>> = marks.iter().map(|mark| mark.totals.digest).collect();
        let mut details =
            CutDetails { digests, origin, key_groups: table.key_groups.clone(), ..CutDetails::default() };
        let mut definitions: Option<Definitions> = None;
        if request.definitions_of.is_some_and(|known| known != (incarnation, catalog.version())) {
            details.encodings = catalog.encodings();
            details.parameters =
                catalog.parameters().map(|(name, value)| (name.into(), value.into())).collect();
            definitions = Some(Definitions {
                libraries: catalog.libraries().map(|library| library.code[..].into()).collect(),
                users: catalog.users().cloned().collect(),
                ..Definitions::default()
            });
        }
        Some(Cut {
            incarnation,
            positions: marks.iter().map(|mark| (mark.position.history, mark.position.sequence)).collect(),
            totals: marks.iter().map(|mark| mark.totals).reduce(Totals::and)?,
            time_ms,
            frozen_us: 0,
            role: ClusterRole::of(catalog),
            tokens: catalog.token_incarnation(incarnation),
            versions: (table.version, catalog.version()),
            schema: (request.schema_of != (incarnation, table.version)).then(|| table.schema()),
            definitions,
            details: Some(details),
        })
    }

    /// Notes the highest memory limit among the nodes of the cluster with this table.
    pub fn set_node_limit(&mut self, table: &Table, bytes_max: u64) {
        let (nodes, replicas) = table.spread();
        let capacity =
            SourceSize { bytes: (bytes_max / replicas).saturating_mul(nodes), partition_bytes: bytes_max };
        self.details.iter_mut().for_each(|details| details.capacity = Some(capacity));
    }

    /// The memory of the entries, as far as it is within the cluster's limits. A single write may exceed those limits by any
    /// amount, and a standby with the same limits must follow that write too.
    pub fn size(&self) -> SourceSize {
        let (bytes, partition_bytes) = (self.totals.bytes, self.totals.largest_bytes);
        let most = self
            .details
            .as_ref()
            .and_then(|details| details.capacity)
            .unwrap_or(SourceSize { bytes, partition_bytes });
        SourceSize {
            bytes: bytes.min(most.bytes),
            partition_bytes: partition_bytes.min(most.partition_bytes),
        }
    }

    /// Removes the definitions from the cut, and returns them with all their fields.
    pub fn take_definitions(&mut self) -> Option<Definitions> {
        let mut definitions: Definitions = self.definitions.take()?;
        if let Some(details) = &mut self.details {
            definitions.encodings = std::mem::take(&mut details.encodings);
            definitions.parameters = std::mem::take(&mut details.parameters);
        }
        Some(definitions)
    }

    /// The [digest](Totals::digest) of the partition with this index.
    pub fn digest_of(&self, index: usize) -> Option<u64> {
        *self.details.as_ref()?.digests.get(index)?
    }

    /// The key groups of the cluster.
    pub fn key_groups(&self) -> &KeyGroups {
        self.details.as_ref().map_or(KeyGroups::NONE, |details| &details.key_groups)
    }

    /// The time of the data: that of the cut, or for a standby, that of the source's cut which the standby holds.
    pub fn source_ms(&self) -> u64 {
        self.origin().map_or(self.time_ms, |origin| origin.source_ms)
    }

    /// How old the data was when the cut was taken. Only the data of a standby has an age.
    pub fn lag_ms(&self) -> u64 {
        self.origin().map_or(0, |origin| self.time_ms.saturating_sub(origin.local_ms))
    }

    fn origin(&self) -> Option<Moment> {
        self.details.as_ref()?.origin
    }

    /// The position of the partition with this index.
    pub fn position(&self, index: usize) -> Option<Position> {
        let &(history, sequence) = self.positions.get(index)?;
        Some(Position { incarnation: self.incarnation, history, sequence })
    }
}
