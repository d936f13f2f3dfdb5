//! What an import asks of a standby, and what the standby stores for the import.

use super::{Blob, Position, appended};
use crate::ids::{Incarnation, MapId, PartitionId, Sequence, Slot, Version};
use crate::key_groups::KeyGroups;
use crate::role::{ClusterRole, ImportId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The first byte of a [`staged_key`].
const STAGED: u8 = b'v';

/// The key in [`MapId::TRANSACTIONS`] under which a large value is assembled, so that no client sees it incomplete. `from` is
/// the value's partition in the source, and `slot` is the slot of its real key in the standby.
pub fn staged_key(from: PartitionId, slot: Slot) -> [u8; 5] {
    let ([a, b], [c, d]) = (from.0.to_le_bytes(), slot.0.to_le_bytes());
    [STAGED, a, b, c, d]
}

/// The slot in a [`staged_key`]; `None` for any other key.
pub fn staged_slot(map: MapId, key: &[u8]) -> Option<Slot> {
    match (map, key) {
        (MapId::TRANSACTIONS, &[STAGED, _, _, c, d]) => Some(Slot(u16::from_le_bytes([c, d]))),
        _ => None,
    }
}

/// Records of one partition of the source, for one partition of a standby.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Apply {
    /// The import that sends the records.
    pub import: ImportId,
    /// Grows with each request of the import, so that a repeated request has no effect.
    pub serial: u64,
    /// The partition of the source.
    pub from: PartitionId,
    /// The first and the last slot of that partition, to which a clear is limited.
    pub slots: (Slot, Slot),
    /// The new value of [`Applied::reached`], if it changes.
    pub reached: Option<(Incarnation, Sequence)>,
    /// The records, which keep their versions.
    pub records: Blob,
    /// `None` in the first request of an import.
    #[serde(with = "appended")]
    pub terms: Option<ApplyTerms>,
}

/// The conditions under which a standby applies a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplyTerms {
    /// The serial number of the import's previous batch from the same partition to the same partition, or 0.
    pub predecessor: u64,
    /// The batch reflects no record of the source after this one.
    pub position: Option<Position>,
    /// Set if the standby has been full for a while. A node whose share of the source fits then exceeds its memory limit, because
    /// later records will free the memory.
    pub source: Option<SourceSize>,
    /// The key groups to which [`Apply::slots`] refers, if they are not the standby's.
    pub source_groups: Option<KeyGroups>,
}

/// The memory that the entries of a source take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceSize {
    /// The sum of all partitions, without further replicas.
    pub bytes: u64,
    /// The least that the largest partition of the standby has to hold.
    pub partition_bytes: u64,
}

/// What an import has found when it compared the clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// Every key has had the same digest in both clusters at this time of the standby, or later.
    pub equal_ms: Option<u64>,
    /// What clients would miss after a switch, such as users.
    pub warnings: Vec<String>,
}

/// What a partition of a standby has applied from one partition of the source.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Applied {
    /// The partition of the source.
    pub from: PartitionId,
    /// The serial number of the present import's last request.
    pub serial: u64,
    /// No record up to this one may be applied again.
    pub reached: Option<(Incarnation, Sequence)>,
}

/// What a partition of a standby has applied from all partitions of the source that have written to it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct AppliedLogs {
    /// The requests and the records.
    pub batches: Vec<Applied>,
    /// The furthest [`ApplyTerms::position`] of each. A source that lacks one of these positions has lost data that is here.
    #[serde(with = "appended")]
    pub positions: BTreeMap<PartitionId, Position>,
}

/// An entry of a standby.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Held {
    /// The hash of the key.
    pub hash: u64,
    /// The digest of the entry.
    pub digest: u64,
    /// The map of the key.
    pub map: MapId,
    /// The key.
    pub key: Blob,
    /// The kind of the value.
    pub kind: u8,
}

/// The entries between two scan cursors.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Listing {
    /// The entries.
    pub entries: Vec<Held>,
    /// The cursor after the last entry that was visited.
    pub until: u64,
}

/// A part of a value.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Elements {
    /// One record with the elements, or with the whole value if it is no collection. Empty if the key does not exist.
    pub record: Blob,
    /// The sort key of the next part; `None` at the end.
    pub next: Option<Blob>,
}

/// What an import is doing to its standby.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The import copies or compares keys, so different keys are from different moments.
    Copying {
        /// The share of the source's keys that has been compared.
        percent: u8,
    },
    /// The import applies the writes between two cuts.
    Applying,
    /// The standby holds exactly one cut of the source.
    AtCut,
}

/// The last cut that a standby has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    /// The time of the cut at the source.
    pub source_ms: u64,
    /// A time of the standby that is not later than the cut.
    pub local_ms: u64,
}

/// The progress of a standby's import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The standby to which the progress belongs; see [`ClusterRole::Standby`].
    pub since: ImportId,
    /// What the import is doing.
    pub phase: Phase,
    /// The last cut, unless the first copy is unfinished.
    pub moment: Option<Moment>,
    /// The source's clock at `recorded_ms`.
    pub clock: Version,
    /// The incarnation in the source's fencing tokens.
    pub tokens: Incarnation,
    /// The [`Status::history`] in which the standby has reached `moment`.
    pub history: u64,
    /// When the import last reported, in the standby's time.
    pub recorded_ms: u64,
    /// Why the import does not advance, if it does not.
    pub problem: Option<String>,
    /// An operator waits for a switch until this time of the standby.
    pub switch_until_ms: u64,
    /// Why the last switch has failed.
    pub switch_failure: Option<String>,
    /// True once an operator has begun to open the standby, so that no import may continue.
    pub is_closed: bool,
}

/// The report of an import.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record {
    /// The import that reports.
    pub import: ImportId,
    /// Grows with each request of the import, so that a late request has no effect.
    pub serial: u64,
    /// See [`Progress::phase`].
    pub phase: Phase,
    /// The time of a new cut at the source, and how many milliseconds ago the import asked for that cut.
    pub cut: Option<(u64, u64)>,
    /// See [`Progress::clock`].
    pub clock: Version,
    /// See [`Progress::tokens`].
    pub tokens: Incarnation,
    /// See [`Progress::history`].
    pub history: u64,
    /// See [`Progress::problem`].
    pub problem: Option<String>,
    /// Set if a switch has just failed.
    pub switch_failure: Option<String>,
    /// What the next import needs in order to continue, if that has changed.
    pub resume: Option<Blob>,
    /// See [`Status::findings`].
    #[serde(with = "appended")]
    pub findings: Findings,
}

/// A change of the progress between two reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wish {
    /// A planned switch. The wish ends after a second unless it is renewed, and when another import takes over.
    Switch {
        /// False for a renewal, which has no effect once the switch has failed.
        is_new: bool,
        /// The standby for which the wish is renewed. The renewal has no effect on a later standby of the same cluster.
        #[serde(with = "appended")]
        standby: Option<ImportId>,
    },
    /// The end of the import, once it is not in the middle of applying writes. Only an operator asks for that.
    Close,
    /// Sets [`Progress::problem`], for an import whose writes the standby refuses.
    Problem(ImportId, String),
}

/// The role of a cluster, and the progress of its import.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Status {
    /// The role.
    pub role: ClusterRole,
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The incarnation in the cluster's fencing tokens.
    pub tokens: Incarnation,
    /// The id that the cluster had as a standby when a planned switch last opened it.
    pub switched_as: Option<ImportId>,
    /// The number of partitions.
    pub partitions: u16,
    /// The longest value that the node accepts.
    pub value_bytes_max: u32,
    /// Changes whenever the cluster may have lost writes.
    pub history: u64,
    /// The cluster's time.
    pub now_ms: u64,
    /// The progress of the import, if the cluster is a standby and the import has reported.
    pub progress: Option<Progress>,
    /// See [`Record::resume`].
    pub resume: Option<Blob>,
    /// What the import has last reported about the differences between the clusters.
    #[serde(with = "appended")]
    pub findings: Findings,
}

impl Status {
    /// How far the standby is behind its source, in milliseconds; `None` until the first copy is complete.
    pub fn lag_ms(&self) -> Option<u64> {
        Some(self.now_ms.saturating_sub(self.progress.as_ref()?.moment?.local_ms))
    }
}
