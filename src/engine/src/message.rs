//! The messages that nodes exchange, and their wire format.
//!
//! A frame consists of the sender's incarnation (the identity and generation of its cluster, as a little-endian u64),
//! followed by one or more messages. [`Records`] have a custom layout, because there may be one such message per write.
//! All other messages are encoded with postcard. Decoded messages borrow bulk bytes (records, requests, replies) from
//! the frame.
//!
//! If a message cannot be decoded, the rest of its frame is dropped and counted, and its batch is not acknowledged. The
//! transport limits the length of a frame before reading it.

mod attestation;
mod bounds;
mod cut;
mod directories;
mod feeds;
mod grants;
mod links;
mod load;
mod records;
mod rivals;
mod silence;
mod table_step;
mod uses;

pub use attestation::{Attestation, MemberReport, MembersDigest, TopicsLease};
pub use cut::{CutId, CutStep, Share};
pub use directories::{DirectoryMessage, Entry, PROCESSES_MAX, Returned, Store};
pub use feeds::{FeedHeader, Interest};
pub use grants::GrantMessage;
pub use links::LinkReport;
pub use load::{DatabaseLoad, Load};
pub use records::Records;
pub(crate) use rivals::Stance;
pub use rivals::{Rival, RivalNotice};
pub use silence::Statement;
pub use table_step::TableStep;
pub(crate) use uses::{USE_BYTES, USES_MAX, Use};

use crate::controller::{Order, Report, Sealed};
use ringdove_core::catalog::TableDelta;
use ringdove_core::clients::{ConnectionId, Question, Tally};
use ringdove_core::ids::{Epoch, Incarnation, Level, NodeId, PartitionId, Sequence, TableVersion, Version};
use ringdove_core::key_groups::Misfit;
use ringdove_core::limits::OPERATION_BYTES_MAX;
use ringdove_core::outcome::Unavailable;
use ringdove_core::pubsub::TopicsVersion;
use ringdove_core::table::{Fork, Member, Past, Table};
use serde::{Deserialize, Serialize, Serializer};
use std::net::SocketAddr;

/// A frame of operations and replies ends once it has this many bytes. In a longer frame, large values would be copied
/// whenever a buffer grows, and would leave the processor's cache before they are used.
pub(crate) const FULL_FRAME_BYTES: usize = 64 << 10;
/// The most ids in a [`Message::Departed`].
pub const DEPARTED_IDS_MAX: usize = 4_096;
/// The maximum length of the `requests` in a [`Message::RepliesReceived`].
pub(crate) const RECEIVED_BYTES_MAX: usize = 1_024 * ringdove_core::dedup::NAME_BYTES;
/// The maximum number of addresses in a [`Message::ClaimSeeds`].
pub(crate) const CLAIMED_SEEDS_MAX: usize = 2_048;

/// A message between two engines. Add a new variant directly before [`Message::Records`], and state the protocol level
/// that introduces it in [`Message::since`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Message<'a> {
    /// Opens a batch: the [`Message::Records`] after it in the same frame are answered by one [`Message::Ack`].
    /// Without records it is a heartbeat.
    Batch(Batch),
    /// Acknowledges a batch, and may grant a read lease.
    Ack(Ack),
    /// A client's operation, forwarded to the partition's primary.
    Forward {
        /// The id that the forwarding node gave the operation.
        id: u64,
        /// How much longer the forwarding node will wait, in milliseconds.
        patience_ms: u32,
        /// The encoded operation ([`OwnedOp`](ringdove_commands::op::OwnedOp)).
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
    /// The primary asks a learner to attach, that is, to receive and acknowledge all records after the sequence number
    /// `after`.
    Attach {
        /// The partition.
        partition: PartitionId,
        /// The primary's epoch.
        epoch: Epoch,
        /// Identifies this attempt to build the learner's replica. Later attempts have higher numbers.
        attempt: u64,
        /// The learner receives the writes up to this sequence only through the snapshot.
        after: Sequence,
    },
    /// The learner is ready for records.
    Attached {
        /// The partition.
        partition: PartitionId,
        /// The `attempt` of the `Attach` message.
        attempt: u64,
    },
    /// Part of a snapshot: entries as records, in any order.
    SnapshotChunk {
        /// The partition.
        partition: PartitionId,
        /// The `attempt` of the `Attach` message.
        attempt: u64,
        /// The number of the chunk within the attempt, starting at 0.
        number: u32,
        /// The last record that the primary had executed when it made the chunk. The chunk contains no later writes.
        as_of: Sequence,
        /// CRC-32 of `entries`.
        crc: u32,
        /// Records ([`ringdove_store::record`]).
        #[serde(serialize_with = "at_once")]
        entries: &'a [u8],
        /// Stored replies to exactly-once writes, which the learner adds to its own; usually empty.
        #[serde(serialize_with = "at_once")]
        dedup: &'a [u8],
    },
    /// A chunk has been applied.
    SnapshotAck {
        /// The partition.
        partition: PartitionId,
        /// The `attempt` of the `Attach` message.
        attempt: u64,
        /// The chunk.
        number: u32,
    },
    /// Sent after all chunks are applied. Gives the entry count and digest that the replica must have at `sequence`.
    SnapshotEnd {
        /// The partition.
        partition: PartitionId,
        /// The `attempt` of the `Attach` message.
        attempt: u64,
        /// The sequence at which the count and digest were taken.
        sequence: Sequence,
        /// The number of entries.
        count: u64,
        /// The digest.
        digest: u64,
        /// The primary's clock. A snapshot has no entries for deleted keys, but their versions must not be reused.
        clock: Version,
    },
    /// The learner's answer to [`Message::SnapshotEnd`].
    SnapshotDone {
        /// The partition.
        partition: PartitionId,
        /// The `attempt` of the `Attach` message.
        attempt: u64,
        /// The verdict.
        verdict: SnapshotVerdict,
    },
    /// Anti-entropy: the primary's digest, which an in-sync replica compares with its own at the same sequence.
    Digest {
        /// The partition.
        partition: PartitionId,
        /// The primary's epoch.
        epoch: Epoch,
        /// The sequence at which the digest was taken.
        sequence: Sequence,
        /// The digest.
        digest: u64,
    },
    /// The replica's digest differs from the primary's at the same sequence, which indicates a bug.
    DigestMismatch {
        /// The partition.
        partition: PartitionId,
        /// The primary's epoch.
        epoch: Epoch,
        /// The sequence at which the digests differ.
        sequence: Sequence,
    },
    /// Part of a delta: the writes that a learner received before its primary died. The receiver is a formerly in-sync
    /// (eligible) replica that lacks these writes.
    Delta {
        /// The partition.
        partition: PartitionId,
        /// The epoch that both nodes have promised for the partition's recovery.
        epoch: Epoch,
        /// The number of the part, starting at 0.
        number: u32,
        /// CRC-32 of `records`.
        crc: u32,
        /// Records to apply in this order.
        #[serde(serialize_with = "at_once")]
        records: &'a [u8],
        /// Set only in the last part: the state that the eligible replica reaches.
        end: Option<DeltaEnd<'a>>,
    },
    /// Acknowledges one `Delta` message.
    DeltaAck {
        /// The partition.
        partition: PartitionId,
        /// The `epoch` of the `Delta` message.
        epoch: Epoch,
        /// The `number` of the `Delta` message.
        number: u32,
    },
    /// The whole partition table.
    Table(Box<Table>),
    /// The changes that lead to the next partition table, for nodes that have the previous table.
    TableStep(TableStep),
    /// Asks for the receiver's partition table, if it is newer than the sender's.
    TablePull {
        /// The identity and generation of the sender's cluster.
        incarnation: Incarnation,
        /// The version of the sender's partition table.
        version: TableVersion,
    },
    /// A node asks to become a member, or reports changes to its description.
    Join {
        /// The member.
        member: Box<Member>,
        /// True if a member has already relayed this request. A request is relayed at most once.
        relayed: bool,
    },
    /// An order from the controller.
    Order {
        /// The controller's Raft term. A node that knows of a later term ignores the order.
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
        /// True if a member has already relayed this report. A report is relayed at most once.
        relayed: bool,
    },
    /// A member's answer to the controller's [`Order::Seal`], which tells it to accept no more records of an epoch.
    Sealed(Sealed),
    /// A publication, for the receiving node's subscribers.
    Publish {
        /// The id that the publishing node gave the publication.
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
        /// The `number` of the `Publish` message.
        number: u64,
        /// The number of subscribers that received the publication.
        receivers: u64,
    },
    /// Asks for the receiving node's time.
    TimePull {
        /// When the request was sent, on the sender's boot-time clock. The answer echoes this value.
        asked_us: u64,
    },
    /// The answer to a [`Message::TimePull`].
    Time {
        /// The `asked_us` of the [`Message::TimePull`].
        asked_us: u64,
        /// The identity and generation of the answering node's cluster; 0 if that node belongs to no cluster and sends
        /// its own wall clock.
        incarnation: Incarnation,
        /// The time, in milliseconds since the Unix epoch.
        wall_ms: u64,
    },
    /// The sender's build.
    Build {
        /// The program's version.
        version: &'a str,
        /// True if the sender prevents the cluster's protocol level from being raised.
        holds_level: bool,
    },
    /// The client of a [`Message::Forward`] is gone. If the operation is blocked on a key, it is cancelled. So is an
    /// undecided transaction.
    Cancel {
        /// The `id` of the [`Message::Forward`].
        id: u64,
    },
    /// Keyspace notifications, for the receiving node's subscribers.
    Events {
        /// The id that the sending node gave these notifications.
        number: u64,
        /// True if earlier notifications for the receiving node were dropped.
        missed: bool,
        /// The events, encoded ([`Event`](ringdove_core::notifications::Event)).
        #[serde(serialize_with = "at_once")]
        events: &'a [u8],
    },
    /// The sizes of the databases of which the sender is a primary.
    Databases(Vec<DatabaseLoad>),
    /// The learner asks for its snapshot at once. If sent before [`Message::Attached`], this also asks for manifests
    /// instead of entries, because the learner may already have some of the entries.
    Base {
        /// The partition.
        partition: PartitionId,
        /// The `attempt` of the `Attach` message.
        attempt: u64,
    },
    /// A placeholder, which no node sends.
    Unused,
    /// The answer to a [`Message::DigestManifest`].
    MissingKeys {
        /// The partition.
        partition: PartitionId,
        /// The `attempt` of the `Attach` message.
        attempt: u64,
        /// The number of the manifest.
        number: u32,
        /// The hashes of the keys whose entries the learner lacks, little-endian.
        #[serde(serialize_with = "at_once")]
        hashes: &'a [u8],
    },
    /// The sender has a data directory. Sent before [`Message::Build`].
    Returned(Box<Returned>),
    /// Whether the sender's journal writes are falling behind.
    DiskLate(bool),
    /// Proposes a new incarnation (generation) of the cluster to a node that has returned with its data directory, or
    /// accepts that proposal.
    ProposeIncarnation {
        /// When the proposal was sent, on the proposer's clock.
        asked_us: u64,
        /// The proposed incarnation.
        incarnation: Incarnation,
        /// False in the proposal, true in the acceptance.
        agreed: bool,
    },
    /// An element is available for a blocked pop ([`Message::Forward`]). Asks whether the client is still waiting.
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
    /// Information about the data directory of the sender or of the receiver.
    Store(DirectoryMessage),
    /// Whether the sender's disk is full. If so, primaries refuse writes that the sender would have to store. A node
    /// repeats this message while its disk stays full.
    DiskFull(bool),
    /// Asks the receiver to kill its running scripts. The answer is a [`Message::Published`] with their number.
    KillScripts {
        /// The sender's number for this request.
        number: u64,
    },
    /// A partition table without the catalog entries that the receiver already has.
    TableDelta(Box<TableDelta>),
    /// The sender's offers to evict entries, one for each node that is nearly full.
    Offers {
        /// The sender's [`EvictionPolicy`](ringdove_store::EvictionPolicy), as a number.
        policy: u8,
        /// The offers.
        offers: Vec<Offer>,
    },
    /// Starts, renews or ends the sender's subscription to the receiver's feed.
    Subscribe(Interest),
    /// The next writes and commands of the sender, for the tracking and monitoring clients of the receiver.
    Feed {
        /// The position of this message in the feed.
        header: FeedHeader,
        /// The encoded items.
        #[serde(serialize_with = "at_once")]
        items: &'a [u8],
    },
    /// This connection of the sender, to which clients of the receiver redirect their invalidations, has been closed.
    RedirectBroken(ConnectionId),
    /// A question about the receiver's clients.
    Query {
        /// The sender's number for this query.
        number: u64,
        /// The question.
        question: Box<Question>,
    },
    /// The answer to a [`Message::Query`].
    Answer {
        /// The number of the query.
        number: u64,
        /// The answer; `None` if it is too long to be sent.
        tally: Option<Tally>,
    },
    /// The sender has refused records of this partition with [`AppendError::Busy`], and accepts records again.
    Resume {
        /// The partition.
        partition: PartitionId,
    },
    /// Long work has delayed the sender's replies for these partitions. The receiver should wait that much longer for
    /// the operations that it has forwarded.
    Delayed {
        /// The partitions, in ascending order.
        partitions: Vec<PartitionId>,
        /// The delay since the last such message.
        by_ms: u32,
    },
    /// Part of a snapshot for a learner with an old replica. Lists the key hash and the digest of each entry.
    DigestManifest {
        /// The partition.
        partition: PartitionId,
        /// The `attempt` of the `Attach` message.
        attempt: u64,
        /// The chunk number. Manifests and chunks share one numbering.
        number: u32,
        /// As for [`Message::SnapshotChunk`].
        as_of: Sequence,
        /// Pairs of key hash and digest, each a little-endian `u64`.
        #[serde(serialize_with = "at_once")]
        entries: &'a [u8],
    },
    /// The sender is a voter whose Raft log names other voters than its partition table does. This message follows each
    /// of the sender's heartbeats until the log and the table agree.
    VotersChanging,
    /// The sender knows of a second cluster, and says whether it would leave its own cluster for that one.
    Rival(RivalNotice),
    /// Like [`Message::TableStep`], with the [`Past`] of each changed assignment, which that message doesn't encode.
    TableStepWithPasts(TableStep, Vec<Past>),
    /// Asks for a lease on the sender's copy of the receiver's channels and patterns.
    TopicsPull {
        /// When the request was sent, on the sender's boot-time clock. The lease begins then.
        asked_us: u64,
        /// The version of the copy.
        version: TopicsVersion,
        /// True if the copy may have missed a change.
        has_gap: bool,
        /// Set by a Raft leader that wants to share the lease with these members.
        shared_with: Option<MembersDigest>,
    },
    /// A change of the sender's channels and patterns, or the answer to a [`Message::TopicsPull`].
    Topics(#[serde(borrow)] TopicsUpdate<'a>),
    /// The sender's copy of the receiver's channels and patterns has reached this version.
    TopicsNoted(TopicsVersion),
    /// The sender is in the middle of receiving records. Their acknowledgement is late only because the link is slow.
    ReceivingRecords,
    /// Like [`Message::ReceivingRecords`], for snapshots and deltas.
    ReceivingBulk,
    /// Asks the Raft leader for an attestation.
    AttestationPull {
        /// When the request was sent, on the sender's boot-time clock.
        asked_us: u64,
    },
    /// The answer to a [`Message::AttestationPull`].
    Attestation(Box<Attestation>),
    /// Part of a snapshot for a learner with old data. It describes a part of a large value by a digest. The learner answers
    /// with [`Message::SnapshotAck`] if it has that part, and otherwise with the key's hash in [`Message::MissingKeys`].
    Outline {
        /// The partition.
        partition: PartitionId,
        /// The `attempt` of the `Attach` message.
        attempt: u64,
        /// The chunk number. Outlines and chunks share one numbering.
        number: u32,
        /// As for [`Message::SnapshotChunk`].
        as_of: Sequence,
        /// The encoded outline.
        #[serde(serialize_with = "at_once")]
        outline: &'a [u8],
    },
    /// The primary asks a learner with a memory limit to reserve memory for its snapshot.
    Reserve {
        /// The partition.
        partition: PartitionId,
        /// The `attempt` of the `Attach` message.
        attempt: u64,
        /// The size of the primary's replica.
        bytes: u64,
    },
    /// The answer to a [`Message::Reserve`].
    Reserved {
        /// The partition.
        partition: PartitionId,
        /// The `attempt` of the `Attach` message.
        attempt: u64,
        /// Whether the learner has room for the snapshot.
        has_room: bool,
    },
    /// The keys that the sender has read from its followers, and whose primary is the receiver.
    Uses(#[serde(serialize_with = "at_once")] &'a [u8]),
    /// Concerns the reads at followers.
    Grants(GrantMessage),
    /// Like [`Message::Subscribe`], from a node with clients that use `CLIENT TRACKING` with `BCAST`.
    SubscribeForBroadcast(Interest),
    /// The primary tells a follower to keep the recent records of a partition, because the partition has an observer.
    Observed {
        /// The partition.
        partition: PartitionId,
    },
    /// The addresses that a member's seeds resolve to, for a node without a cluster. See `node/claims.rs`.
    ClaimSeeds(Vec<SocketAddr>),
    /// A step of a cut.
    Cut(CutId, Box<CutStep>),
    /// The sender has received the replies to these operations, so the replicas need not keep those replies any longer.
    RepliesReceived {
        /// The partition.
        partition: PartitionId,
        /// The [names](ringdove_core::dedup::RequestTag::name) of the operations.
        #[serde(serialize_with = "at_once")]
        requests: &'a [u8],
    },
    /// What the sender refuses for lack of memory. The message is repeated while the sender refuses anything.
    Shortage(Shortage),
    /// The usage in bytes up to which the sender accepts writes. It precedes each heartbeat of a node with a memory limit.
    Ceiling(u64),
    /// A script that has failed or is slow at the sender, for the status of the other members.
    Misfit(Box<Misfit>),
    /// A forwarded operation has run for a noticeable time. The message precedes the operation's reply.
    Executed {
        /// The id of the operation, as in [`Message::Forward`].
        id: u64,
        /// The time since the last such message, in microseconds.
        us: u32,
    },
    /// A follower that holds reads asks its primary for [`Message::Commit`].
    WatchCommits {
        /// The partition.
        partition: PartitionId,
    },
    /// The primary announces a commit at once.
    Commit {
        /// The partition.
        partition: PartitionId,
        /// The primary's epoch.
        epoch: Epoch,
        /// The last committed record.
        commit: Sequence,
    },
    /// The clients of the operations with these ids have gone, so the operations must not start after an outage of their partitions.
    Departed(Vec<u64>),
    /// The sender's failure timeout in microseconds, which is stated once on each link.
    FailureTimeout(u64),
    /// Concerns a member that may have failed.
    Silence(NodeId, Statement),
    /// The sender's links that are broken or have lost packets. The list replaces the sender's previous one.
    Links(Vec<LinkReport>),
    /// A primary tells the target of its handover which records have survived the partition's latest failover.
    Forked {
        /// The partition.
        partition: PartitionId,
        /// The epoch that the failover began, and the last record that its primary inherited.
        fork: Fork,
    },
    /// Consecutive records of one partition, from its primary. This variant is not encoded with postcard, and must stay
    /// last, because serde would number any later variants differently when writing and when reading.
    #[serde(skip)]
    Records(Records<'a>),
}

impl Message<'_> {
    /// The first level (protocol feature version) that has this message. A node that supports only earlier levels
    /// cannot read a frame that contains the message.
    pub fn since(&self) -> Level {
        match self {
            Message::Table(table) => table.level,
            Message::TableDelta(delta) => delta.table.level,
            Message::Report { report, .. } => report.since(),
            Message::Forked { .. } => Level::RETURNED_POPS,
            _ => Level::OLDEST,
        }
    }
}

/// `Message` values are moved in memory for every write, so the type must stay small.
const _: () = assert!(size_of::<Message<'_>>() <= 88);

/// What a member refuses for lack of memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortage {
    /// Writes that need memory fail with `OOM`.
    pub refuses_writes: bool,
    /// The member has no room for a replica that a partition needs, and has received all those that fit.
    pub refuses_replicas: bool,
}

/// The changes from one version of a node's channels and patterns to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicsUpdate<'a> {
    /// The version to which the changes apply. Version 0 is empty, so changes after it replace any copy.
    pub after: TopicsVersion,
    /// The resulting version.
    pub version: TopicsVersion,
    /// If the update grants a lease, the `asked_us` of the [`Message::TopicsPull`].
    pub asked_us: Option<u64>,
    /// Whether the lease may be shared with the members that the request has named.
    pub is_shareable: bool,
    /// Whether a client has used any node of the cluster as a sentinel.
    pub has_sentinel_clients: bool,
    /// The new counts, as [`Topics::encode`](ringdove_core::pubsub::Topics::encode) writes them.
    #[serde(serialize_with = "at_once")]
    pub counts: &'a [u8],
}

/// Says what a primary could evict to free memory on a node that is nearly full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The node that is nearly full.
    pub node: NodeId,
    /// The size of the primary's partitions that have a replica on `node`.
    pub bytes: u64,
    /// The fields of the [`Coldness`](ringdove_store::Coldness) of the primary's next victims; `None` if the primary
    /// can evict nothing.
    pub coldness: Option<(u8, u64)>,
}

/// The state that a replica reaches once it has applied all parts of a `Message::Delta`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeltaEnd<'a> {
    /// The last record that the learner received.
    pub last: Sequence,
    /// The learner's clock.
    pub clock: Version,
    /// The learner's stored replies to exactly-once writes, which the receiver adds to its own.
    #[serde(serialize_with = "at_once")]
    pub dedup: &'a [u8],
}

/// The header of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// Numbers the sender's batches to this peer, from 1. 0 is a heartbeat.
    pub number: u64,
    /// When the batch was sent, on the sender's boot-time clock. The ack echoes this value.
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

/// The answer to a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    /// The number of the acknowledged batch.
    pub number: u64,
    /// The batch's `sent_us`.
    pub echo_us: u64,
    /// Whether this grants the sender of the batch a read lease.
    pub granted: bool,
    /// The version of the answering node's partition table.
    pub table_version: TableVersion,
    /// The partitions of the batch whose records were refused.
    pub refused: Vec<(PartitionId, AppendError)>,
}

/// Why records were refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendError {
    /// Earlier records are missing: send again from this sequence.
    Gap(Sequence),
    /// The receiver has promised this later epoch, and accepts no records of earlier ones.
    Fenced(Epoch),
    /// Any other reason. Usually the receiver is a learner that has not attached yet, or has an older partition table
    /// than the sender.
    Unknown,
    /// The partition's lane is busy with long work. The receiver sends [`Message::Resume`] afterwards.
    Busy {
        /// True if that work is to apply earlier records of this partition.
        is_applying: bool,
    },
}

/// The outcome of a forwarded operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForwardOutcome {
    /// Executed; the reply follows.
    Done,
    /// Not executed, because the route was stale. Contains the version of the answering node's partition table.
    Stale(TableVersion),
    /// Not executed, because `patience_ms` ran out. Contains the kind of refusal. The reply is the
    /// encoded [`WaitReason`](crate::waiting::WaitReason).
    Expired(Unavailable),
    /// Unknown: the primary was deposed while the operation waited for its commit.
    InDoubt,
}

/// Builds the answer to a forwarded operation. A reply that is too large to send is replaced by an error.
pub(crate) fn forward_reply(id: u64, outcome: ForwardOutcome, reply: &[u8]) -> Message<'_> {
    let reply = if reply.len() > OPERATION_BYTES_MAX { ringdove_commands::op::REPLY_TOO_LONG } else { reply };
    Message::ForwardReply { id, outcome, reply }
}

/// The learner's verdict on a finished snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotVerdict {
    /// The entry count and digest match, so the replica is complete.
    Equal,
    /// The count or the digest differs, so the snapshot must start over.
    Different,
    /// The learner is not at the sequence given in `SnapshotEnd`, or its replica is not on disk yet. The primary should
    /// ask again.
    NotYet,
}

/// Serializes a byte slice in one call. By default, serde treats a slice as a sequence and passes the bytes one by one,
/// which gives the same output more slowly.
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
    // Writing to a Vec cannot fail, and every field has a known length.
    let result = postcard::to_extend(message, frame);
    debug_assert!(result.is_ok());
}

/// Splits the incarnation off a frame.
pub fn open(frame: &[u8]) -> Option<(Incarnation, &[u8])> {
    let (head, rest) = frame.split_first_chunk::<8>()?;
    Some((Incarnation(u64::from_le_bytes(*head)), rest))
}

/// Why a message cannot be decoded.
pub type DecodeError = postcard::DeserializerError<postcard::UnexpectedEnd, std::convert::Infallible>;

/// Decodes the next message of a frame, advancing `rest`.
// With `#[inline]`, each crate that calls this function would compile the decoders of all messages again.
pub fn next<'a>(rest: &mut &'a [u8]) -> Result<Message<'a>, DecodeError> {
    if let Some((&mark @ (Records::MARK | Records::MARK_GOES_ON), mut behind)) = rest.split_first() {
        let records = Records::decode(mark == Records::MARK_GOES_ON, &mut behind)
            .map_err(|_| <DecodeError as serde::de::Error>::custom("invalid records"))?;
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
