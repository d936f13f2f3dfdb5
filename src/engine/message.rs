//! Messages between engines.
//!
//! A frame is the sender's incarnation (u64, little-endian) and one or more messages one after the other. [`Records`]
//! have a layout of their own, as there may be one for each write; all other messages are in postcard's. Bulk bytes
//! (records, requests, replies) are borrowed from the frame. If a message does not decode, the rest of its frame is
//! dropped and counted, and its batch is not acknowledged. The transport has bounded the length of the frame before
//! it was read.

mod possible;

pub use possible::NUMBER_MAX;

use super::controller::{Order, Report, Sealed};
use super::ids::{Epoch, Incarnation, Level, NodeId, PartitionId, Sequence, TableVersion, Version};
use super::node::directories::{Returned, StoreNews};
use super::record::{RecordError, take, take_slice};
use super::table::{Assignment, Member, Table};
use serde::{Deserialize, Serialize, Serializer};
use std::sync::Arc;

/// One message between two engines. New ones are appended before [`Message::Records`], with their level
/// in [`Message::since`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Message<'a> {
    /// Opens a batch: the [`Message::Records`] after it in the same frame are answered by one [`Message::Ack`].
    /// Without records it is a heartbeat.
    Batch(Batch),
    /// Acknowledges a batch, and may grant a read lease.
    Ack(Ack),
    /// A client's operation, forwarded to the partition's primary.
    Forward {
        /// The forwarding node's number for it.
        id: u64,
        /// How long the forwarding node still waits, in milliseconds.
        patience_ms: u32,
        /// The encoded operation ([`OwnedOp`](super::op::OwnedOp)).
        #[serde(serialize_with = "at_once")]
        op: &'a [u8],
    },
    /// The answer to a [`Message::Forward`].
    ForwardReply {
        /// The `id` of the [`Message::Forward`].
        id: u64,
        /// The outcome of the operation.
        outcome: ForwardOutcome,
        /// The reply, encoded for the asking client, when the outcome is `Done`.
        #[serde(serialize_with = "at_once")]
        reply: &'a [u8],
    },
    /// The primary attaches a learner: records after `after` follow.
    Attach {
        /// The partition.
        partition: PartitionId,
        /// The primary's epoch.
        epoch: Epoch,
        /// The number of the attempt; grows.
        attempt: u64,
        /// Up to this sequence, the learner gets everything by snapshot only.
        after: Sequence,
    },
    /// The learner is ready for records.
    Attached {
        /// The partition.
        partition: PartitionId,
        /// The attempt.
        attempt: u64,
    },
    /// Part of a snapshot: entries as records, in any order.
    SnapshotChunk {
        /// The partition.
        partition: PartitionId,
        /// The attempt.
        attempt: u64,
        /// 0, 1, 2, …
        number: u32,
        /// The last record that the primary had executed when it made the chunk: the chunk has nothing of later ones.
        as_of: Sequence,
        /// CRC-32 of `entries`.
        crc: u32,
        /// Records ([`crate::engine::record`]).
        #[serde(serialize_with = "at_once")]
        entries: &'a [u8],
        /// Exactly-once state to merge; usually empty.
        #[serde(serialize_with = "at_once")]
        dedup: &'a [u8],
    },
    /// A chunk has been applied.
    SnapshotAck {
        /// The partition.
        partition: PartitionId,
        /// The attempt.
        attempt: u64,
        /// The chunk.
        number: u32,
    },
    /// All chunks are applied: the count and the digest that the copy must have at `sequence`.
    SnapshotEnd {
        /// The partition.
        partition: PartitionId,
        /// The attempt.
        attempt: u64,
        /// Where the comparison holds.
        sequence: Sequence,
        /// Entries.
        count: u64,
        /// The digest.
        digest: u64,
        /// The source's clock: a snapshot has no entries for deletes, and their versions must not be assigned again.
        clock: Version,
    },
    /// The learner's answer to [`Message::SnapshotEnd`].
    SnapshotDone {
        /// The partition.
        partition: PartitionId,
        /// The attempt.
        attempt: u64,
        /// The verdict.
        verdict: SnapshotVerdict,
    },
    /// Anti-entropy: the primary's digest at a sequence that all copies have acknowledged.
    Digest {
        /// The partition.
        partition: PartitionId,
        /// The primary's epoch.
        epoch: Epoch,
        /// Where the digest holds.
        sequence: Sequence,
        /// The digest.
        digest: u64,
    },
    /// The copies differ at equal sequence, which indicates a bug.
    DigestMismatch {
        /// The partition.
        partition: PartitionId,
        /// The primary's epoch.
        epoch: Epoch,
        /// Where they differ.
        sequence: Sequence,
    },
    /// Part of the records that a learner received before its primary died, for an eligible replica that lacks them.
    Overlay {
        /// The partition.
        partition: PartitionId,
        /// The epoch promised for its recovery.
        epoch: Epoch,
        /// 0, 1, 2, …
        number: u32,
        /// CRC-32 of `records`.
        crc: u32,
        /// Records to apply in this order.
        #[serde(serialize_with = "at_once")]
        records: &'a [u8],
        /// With the last part: the state that the eligible replica reaches.
        end: Option<OverlayEnd<'a>>,
    },
    /// Acknowledges a part of an overlay.
    OverlayAck {
        /// The partition.
        partition: PartitionId,
        /// The epoch promised for its recovery.
        epoch: Epoch,
        /// The part.
        number: u32,
    },
    /// The whole partition table.
    Table(Box<Table>),
    /// The changes that lead to the next partition table, for nodes that have the one before.
    TableStep(TableStep),
    /// Asks for the partition table if it is newer than this.
    TablePull {
        /// The sender's incarnation.
        incarnation: Incarnation,
        /// The sender's version.
        version: TableVersion,
    },
    /// A node asks to become a member, or reports changes to its description.
    Join {
        /// The member.
        member: Box<Member>,
        /// Whether a member has relayed it already: it is relayed once at most.
        relayed: bool,
    },
    /// An order from the controller.
    Order {
        /// The Raft term that the controller leads: nodes that know of a later term don't obey.
        term: u64,
        /// What to do.
        order: Order,
    },
    /// A report to the controller, on behalf of `from`.
    Report {
        /// The reporting node.
        from: NodeId,
        /// The report.
        report: Box<Report>,
        /// Whether a member has relayed it already: it is relayed once at most.
        relayed: bool,
    },
    /// To the controller: the answer to a seal.
    Sealed(Sealed),
    /// A publication, for the receiving node's subscribers.
    Publish {
        /// The publishing node's number for it.
        number: u64,
        /// Whether the channel is a sharded one.
        sharded: bool,
        /// The channel.
        #[serde(serialize_with = "at_once")]
        channel: &'a [u8],
        /// The message.
        #[serde(serialize_with = "at_once")]
        payload: &'a [u8],
    },
    /// The answer to a [`Message::Publish`].
    Published {
        /// The publishing node's number.
        number: u64,
        /// The number of subscribers that it was delivered to.
        receivers: u64,
    },
    /// Asks for the receiving node's time.
    TimePull {
        /// When it was sent, on the sender's boot-time clock; echoed by the answer.
        asked_us: u64,
    },
    /// The answer to a [`Message::TimePull`].
    Time {
        /// The `asked_us` of the [`Message::TimePull`].
        asked_us: u64,
        /// The cluster whose time it is; 0 if the answering node is in none and sends its own wall clock.
        incarnation: Incarnation,
        /// The time, in milliseconds since the Unix epoch.
        wall_ms: u64,
    },
    /// The sender's build.
    Build {
        /// Its version.
        version: &'a str,
        /// Whether the sender keeps the cluster at its level.
        holds_level: bool,
    },
    /// The client of a [`Message::Forward`] is gone: if the operation waits for a key, it ends.
    Cancel {
        /// The `id` of the [`Message::Forward`].
        id: u64,
    },
    /// Events of keys, for the receiving node's subscribers.
    Events {
        /// The sending node's number for them.
        number: u64,
        /// Whether the receiving node has missed earlier ones.
        missed: bool,
        /// The events, encoded ([`Event`](super::notifications::Event)).
        #[serde(serialize_with = "at_once")]
        events: &'a [u8],
    },
    /// The sizes of the databases that the sending node leads.
    Databases(Vec<DatabaseLoad>),
    /// The learner asks for its snapshot at once. Sent before [`Message::Attached`], it also asks for outlines: the learner
    /// may have some of the entries.
    Base {
        /// The partition.
        partition: PartitionId,
        /// The attempt.
        attempt: u64,
    },
    /// Part of a snapshot for a learner with an old copy: for each entry the hash of its key and its version.
    Outline {
        /// The partition.
        partition: PartitionId,
        /// The attempt.
        attempt: u64,
        /// The number of the chunk that it is sent as.
        number: u32,
        /// As for [`Message::SnapshotChunk`].
        as_of: Sequence,
        /// Pairs of numbers, little-endian.
        #[serde(serialize_with = "at_once")]
        entries: &'a [u8],
    },
    /// The answer to a [`Message::Outline`].
    Lacks {
        /// The partition.
        partition: PartitionId,
        /// The attempt.
        attempt: u64,
        /// The number of the outline.
        number: u32,
        /// The hashes of the keys whose entries the learner lacks, little-endian.
        #[serde(serialize_with = "at_once")]
        hashes: &'a [u8],
    },
    /// The sender has a data folder. Sent before [`Message::Build`].
    Returned(Box<Returned>),
    /// Whether the sender's disk falls behind with its journal.
    DiskLate(bool),
    /// A node asks one that has returned whether it may continue the cluster with it, and that one agrees.
    Unite {
        /// When the node asked, by its own clock.
        asked_us: u64,
        /// The incarnation that it would begin.
        incarnation: Incarnation,
        /// Whether this is the answer.
        agreed: bool,
    },
    /// There is an element for a [`Message::Forward`] that waits to pop one: does its client still wait?
    Wake {
        /// The `id` of the [`Message::Forward`].
        id: u64,
    },
    /// The answer to a [`Message::Wake`], if the client still waits.
    Claim {
        /// The partition of the operation.
        partition: PartitionId,
        /// The `id` of the [`Message::Forward`].
        id: u64,
    },
    /// News about the sender's data directory, or about the receiver's. From level 4 on.
    Store(StoreNews),
    /// Whether the sender's disk is full, so that primaries refuse the writes that it would have to keep. A node repeats
    /// this while its disk stays full.
    DiskFull(bool),
    /// Consecutive records of one partition, from its primary. Not in postcard's layout, hence the last variant:
    /// serde would number variants after it differently for writing and for reading.
    #[serde(skip)]
    Records(Records<'a>),
}

impl Message<'_> {
    /// The first level that has this message: nodes that support only earlier ones can't read a frame with it.
    pub fn since(&self) -> Level {
        match self {
            Message::TimePull { .. }
            | Message::Time { .. }
            | Message::Build { .. }
            | Message::Cancel { .. }
            | Message::Events { .. }
            | Message::Databases(_)
            | Message::Base { .. }
            | Message::Outline { .. }
            | Message::Lacks { .. }
            | Message::Returned(_)
            | Message::DiskLate(_)
            | Message::Unite { .. }
            | Message::Wake { .. }
            | Message::Order { order: Order::Stop(_), .. }
            | Message::Claim { .. } => Level(3),
            Message::Records(Records { goes_on: true, .. }) => Level(3),
            Message::Store(_) | Message::DiskFull(_) => Level(4),
            Message::Report { report, .. } => report.since(),
            Message::Table(table) => table.level,
            _ => Level::FIRST,
        }
    }
}

/// Every write moves messages, so they must be small.
const _: () = assert!(size_of::<Message<'_>>() <= 88);

/// The changes from one partition table to a later one of the same incarnation, when only assignments change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableStep {
    /// The version it starts from.
    pub after: TableVersion,
    /// The version it leads to.
    pub version: TableVersion,
    /// The assignments that changed.
    pub partitions: Vec<(PartitionId, Arc<Assignment>)>,
}

impl TableStep {
    /// The step between two tables; `None` if more than assignments changed.
    pub fn between(before: &Table, now: &Table) -> Option<TableStep> {
        let Table {
            incarnation,
            version,
            settings,
            ever_three,
            members,
            partitions,
            carried_by,
            maps,
            retired,
            level,
            notifications,
            places,
            swaps,
            stores,
        } = now;
        let same = before.incarnation == *incarnation
            && before.settings == *settings
            && before.ever_three == *ever_three
            && before.carried_by == *carried_by
            && before.partitions.len() == partitions.len()
            && before.members == *members
            && before.maps == *maps
            && before.stores == *stores
            && before.retired == *retired
            && before.level == *level
            && before.notifications == *notifications
            && before.places == *places
            && before.swaps == *swaps;
        let changed = before
            .partitions
            .iter()
            .zip(partitions)
            .zip(0..)
            .filter(|((old, new), _)| old != new)
            .map(|((_, new), id)| (PartitionId(id), new.clone()));
        same.then(|| TableStep { after: before.version, version: *version, partitions: changed.collect() })
    }
}

/// The end of an overlay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayEnd<'a> {
    /// The last record that the learner received.
    pub last: Sequence,
    /// The learner's clock.
    pub clock: Version,
    /// Exactly-once state to merge.
    #[serde(serialize_with = "at_once")]
    pub dedup: &'a [u8],
}

/// The head of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// Numbers the sender's batches to this peer, from 1. 0 is a heartbeat.
    pub number: u64,
    /// When it was sent, on the sender's boot-time clock; echoed by the ack.
    pub sent_us: u64,
    /// The version of the sender's partition table.
    pub table_version: TableVersion,
    /// The highest Raft term that the sender knows of.
    pub term: u64,
    /// The leader of that term.
    pub leader: Option<NodeId>,
    /// The sender's load; only in heartbeats.
    pub load: Option<Box<Load>>,
}

/// The load of a node, which it reports to all others: for status pages, and so that they evict for a full node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// Entries in the partitions it is primary of.
    pub keys: u64,
    /// Bytes its entries take, backups included.
    pub bytes: u64,
    /// Operations since its start.
    pub operations: u64,
    /// Its memory bound; 0 is none.
    pub bytes_max: u64,
    /// Client connections.
    pub clients: u32,
    /// Partitions that it is copying to other nodes.
    pub migrations: u32,
    /// Snapshot bytes it has sent since its start.
    pub snapshot_bytes: u64,
    /// Seconds since its start.
    pub uptime_s: u64,
    /// Bytes of copies that it has yet to send, estimated.
    pub copy_left_bytes: u64,
    /// Copies and primaries that still have to move; reported by the Raft leader.
    pub moves_wanted: u32,
}

/// The size of a database at a node that is primary of it, or of a part of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseLoad {
    /// Its number.
    pub number: u8,
    /// Its keys.
    pub keys: u64,
    /// The bytes that they take.
    pub bytes: u64,
    /// How many bytes it may have, if it is kept together: more would not fit a single node. `None` is no bound.
    pub room: Option<u64>,
}

impl DatabaseLoad {
    /// Whether it is about to reach its bound.
    pub fn is_tight(&self) -> bool {
        self.room.is_some_and(|room| self.bytes >= room / 5 * 4)
    }
}

/// The answer to a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    /// The batch.
    pub number: u64,
    /// Its `sent_us`.
    pub echo_us: u64,
    /// Whether this grants the sender of the batch a read lease.
    pub granted: bool,
    /// The version of the answering node's partition table.
    pub table_version: TableVersion,
    /// The partitions of the batch whose records were refused.
    pub refused: Vec<(PartitionId, Refusal)>,
}

/// Why records were refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// Earlier records are missing: send again from this sequence.
    Gap(Sequence),
    /// A later epoch was promised.
    Fenced(Epoch),
    /// The copy isn't attached (yet), or this node's partition table is older.
    Unknown,
}

/// Consecutive records of one partition.
///
/// In a frame, all numbers little-endian: `0xff, partition u16, count u32, len u32, epoch u64, first u64, commit
/// u64`, and the `len` bytes of the records. The first byte is `0xfe` if the operation continues in the next message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Records<'a> {
    /// The partition.
    pub partition: PartitionId,
    /// The primary's epoch.
    pub epoch: Epoch,
    /// The sequence of the first record; with `count` 0, a probe for the follower's last sequence.
    pub first: Sequence,
    /// The number of records.
    pub count: u32,
    /// Whether the operation of the last record continues in the next message; from level 3 on.
    pub goes_on: bool,
    /// Everything up to here is committed.
    pub commit: Sequence,
    /// The records.
    pub records: &'a [u8],
}

impl<'a> Records<'a> {
    /// The first byte. No other message has it: postcard would write it only for a variant number above 127.
    const MARK: u8 = 0xff;
    /// The same, if the operation continues in the next message.
    const MARK_GOES_ON: u8 = 0xfe;
    const HEAD_BYTES: usize = 35;

    fn encode(&self, frame: &mut Vec<u8>) {
        let Records { partition, epoch, first, count, goes_on, commit, records } = self;
        // A group is split far below this, and a record is bounded by `record::Limits`.
        let len = u32::try_from(records.len()).expect("records are bounded");
        let mut head = [if *goes_on { Records::MARK_GOES_ON } else { Records::MARK }; Records::HEAD_BYTES];
        head[1..3].copy_from_slice(&partition.0.to_le_bytes());
        head[3..7].copy_from_slice(&count.to_le_bytes());
        head[7..11].copy_from_slice(&len.to_le_bytes());
        head[11..19].copy_from_slice(&epoch.0.to_le_bytes());
        head[19..27].copy_from_slice(&first.0.to_le_bytes());
        head[27..35].copy_from_slice(&commit.0.to_le_bytes());
        frame.reserve(head.len() + records.len());
        frame.extend_from_slice(&head);
        frame.extend_from_slice(records);
    }

    /// Decodes the bytes after the mark.
    fn decode(goes_on: bool, rest: &mut &'a [u8]) -> Result<Records<'a>, RecordError> {
        let partition = PartitionId(u16::from_le_bytes(take(rest)?));
        let count = u32::from_le_bytes(take(rest)?);
        let len = u32::from_le_bytes(take(rest)?);
        let epoch = Epoch(u64::from_le_bytes(take(rest)?));
        let first = Sequence(u64::from_le_bytes(take(rest)?));
        let commit = Sequence(u64::from_le_bytes(take(rest)?));
        let records = take_slice(rest, len)?;
        Ok(Records { partition, epoch, first, count, goes_on, commit, records })
    }
}

/// The outcome of a forwarded operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForwardOutcome {
    /// Executed; the reply follows.
    Done,
    /// Not executed: the route was stale. With the version of the answering node's partition table.
    Stale(TableVersion),
    /// Not executed: `patience_ms` ran out. With the error to answer.
    Expired(Unavailable),
    /// Unknown: the primary was deposed while the operation waited for its commit.
    InDoubt,
}

/// Why an operation could not run before its timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unavailable {
    /// The partition is changing hands.
    ChangingHands,
    /// Fewer copies than `min_copies`.
    CopiesShort,
    /// No majority or no primary.
    NoPrimary,
}

impl Unavailable {
    /// The RESP error, without the leading `-`.
    pub fn resp_error(self) -> &'static str {
        match self {
            Unavailable::ChangingHands => "TRYAGAIN The partition is changing hands; retry in 100 ms",
            Unavailable::CopiesShort => "NOREPLICAS Not enough live copies to take the write",
            Unavailable::NoPrimary => "CLUSTERDOWN No primary for this key answers",
        }
    }
}

/// The learner's verdict on a finished snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotVerdict {
    /// Count and digest are equal: the copy is complete.
    Equal,
    /// They differ: start over.
    Different,
    /// The learner isn't at that sequence: compare again.
    NotYet,
}

/// Serializes a slice at once. Serde takes it for a sequence and would pass its bytes one by one, with the same
/// result.
fn at_once<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// Starts a frame.
pub fn begin(incarnation: Incarnation, frame: &mut Vec<u8>) {
    frame.extend_from_slice(&incarnation.0.to_le_bytes());
}

/// Appends a message to a frame.
pub fn append(message: &Message<'_>, frame: &mut Vec<u8>) {
    if let Message::Records(records) = message {
        return records.encode(frame);
    }
    struct Tail<'v>(&'v mut Vec<u8>);
    impl postcard::ser_flavors::Flavor for Tail<'_> {
        type Output = ();
        fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
            self.0.push(byte);
            Ok(())
        }
        fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
            self.0.extend_from_slice(bytes);
            Ok(())
        }
        fn finalize(self) -> postcard::Result<()> {
            Ok(())
        }
    }
    // Writing to a Vec cannot fail, and every field has a known length.
    let result = postcard::serialize_with_flavor(message, Tail(frame));
    debug_assert!(result.is_ok());
}

/// Splits the incarnation off a frame.
pub fn open(frame: &[u8]) -> Option<(Incarnation, &[u8])> {
    let (head, rest) = frame.split_first_chunk::<8>()?;
    Some((Incarnation(u64::from_le_bytes(*head)), rest))
}

/// Decodes the next message of a frame, advancing `rest`.
#[inline]
pub fn next<'a>(rest: &mut &'a [u8]) -> Result<Message<'a>, postcard::Error> {
    if let Some((&mark @ (Records::MARK | Records::MARK_GOES_ON), mut behind)) = rest.split_first() {
        let records = Records::decode(mark == Records::MARK_GOES_ON, &mut behind)
            .map_err(|_| postcard::Error::DeserializeUnexpectedEnd)?;
        *rest = behind;
        return Ok(Message::Records(records));
    }
    let (message, tail) = postcard::take_from_bytes(rest)?;
    *rest = tail;
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_borrows_the_records() {
        let records = Message::Records(Records {
            partition: PartitionId(7),
            epoch: Epoch(3),
            first: Sequence(9),
            count: 2,
            goes_on: false,
            commit: Sequence(8),
            records: b"abc",
        });
        let pull = Message::TablePull { incarnation: Incarnation(1), version: TableVersion(2) };
        let mut frame = Vec::new();
        begin(Incarnation(42), &mut frame);
        append(&records, &mut frame);
        append(&pull, &mut frame);
        let (incarnation, mut rest) = open(&frame).unwrap();
        assert_eq!(incarnation, Incarnation(42));
        assert_eq!(next(&mut rest).unwrap(), records);
        assert_eq!(next(&mut rest).unwrap(), pull);
        assert!(rest.is_empty());
    }

    proptest::proptest! {
        #[test]
        fn hostile_frames_are_refused_not_fatal(bytes: Vec<u8>) {
            if let Some((_, mut rest)) = open(&bytes) {
                while !rest.is_empty() && next(&mut rest).is_ok() {}
            }
        }
    }
}
