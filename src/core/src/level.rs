//! Feature levels, which let members that run different builds work in one cluster.
//!
//! A level is a numbered set of protocol features. Each release speaks its own level and that of the previous release. When a node
//! connects, it states which levels its build supports. A node sends each peer only messages that the peer can read. The partition
//! table stores the level of the cluster. The table, the Raft log and the partitions use only the features of that level. The Raft
//! leader raises the level once every member supports the next one (see `node/upgrade.rs` in the engine). The level never falls.
//!
//! A data directory of an earlier level is [migrated](crate::table::earlier) when its cluster restarts.

use crate::ids::Level;
use std::net::SocketAddr;

/// The release whose newest level is [`Level::OLDEST`].
pub const PREVIOUS_RELEASE: &str = "0.5.0";

impl Level {
    /// The level of the first release.
    pub const FIRST: Level = Level(2);
    /// The oldest level at which this build runs a cluster, which is the newest level of the previous release.
    pub const OLDEST: Level = Level(7);
    /// The newest level that this build supports. Raise it when the messages between nodes first change after a
    /// release; a test detects such changes.
    pub const NEWEST: Level = Level(8);
    /// From this level on, nodes ask each other for the time.
    pub const TIME: Level = Level(3);
    /// From this level on, databases other than 0 exist.
    pub const DATABASES: Level = Level(3);
    /// From this level on, nodes answer clients that speak the protocol of Olric, another distributed cache.
    pub const OLRIC: Level = Level(3);
    /// From this level on, hashes, lists, sets and sorted sets exist, and a value can be copied to another partition.
    pub const COLLECTIONS: Level = Level(3);
    /// From this level on, a command can wait for a key.
    pub const BLOCKING: Level = Level(3);
    /// From this level on, the records of one operation may span several groups.
    pub const SPANNING_RECORDS: Level = Level(3);
    /// From this level on, restarted nodes resume their partitions, and reuse the entries of their old replicas.
    pub const RESTARTS: Level = Level(3);
    /// From this level on, the Raft log admits a member only if its build supports the cluster's level.
    pub const ADMISSION: Level = Level(3);
    /// From this level on, the number of replicas and the keyspace notifications can be changed while the cluster runs.
    pub const SETTINGS: Level = Level(3);
    /// From this level on, voters with a data directory keep their Raft log on disk.
    pub const DURABLE: Level = Level(4);
    /// From this level on, nodes announce the earlier runs of their data directories, and each segment of the journal
    /// lists those runs.
    pub const ANCESTRY: Level = Level(5);
    /// From this level on, a learner that its primary attaches a second time either keeps the records that it has
    /// received, or asks for its snapshot at once. Stand-ins (learners that receive new writes in place of an absent
    /// member) rely on this.
    pub const STAND_INS: Level = Level(4);
    /// From this level on, primaries tell each other how cold the entries are that they could evict.
    pub const EVICTION_OFFERS: Level = Level(4);
    /// From this level on, a named map that only Olric's clients have used can be destroyed.
    pub const TEMPORARY_MAPS: Level = Level(4);
    /// From this level on, `CLIENT NO-TOUCH` also applies to forwarded commands.
    pub const NO_TOUCH: Level = Level(4);
    /// From this level on, streams exist.
    pub const STREAMS: Level = Level(4);
    /// From this level on, primaries run Lua scripts.
    pub const SCRIPTS: Level = Level(4);
    /// From this level on, the catalog stores users.
    pub const USERS: Level = Level(4);
    /// From this level on, nodes answer each other's queries about clients, and send feeds for client-side caching.
    pub const FEEDS: Level = Level(4);
    /// Nodes tell each other when long work delays their replies and acknowledgements.
    pub const JOBS: Level = Level(4);
    /// From this level on, transactions, commands and scripts may use keys of several partitions.
    pub const TRANSACTIONS: Level = Level(4);
    /// From this level on, feeds report the keys that scripts have read.
    pub const SCRIPT_READS: Level = Level(5);
    /// From this level on, the manifests of a snapshot list the digests of entries instead of their versions.
    pub const DIGEST_MANIFESTS: Level = Level(4);
    /// From this level on, members tell each other about a second cluster, and an empty cluster gives way to it.
    pub const RIVALS: Level = Level(5);
    /// From this level on, nodes keep copies of each other's channels and patterns.
    pub const TOPICS: Level = Level(5);
    /// From this level on, the Raft leader removes a member that is down when an operator asks for that.
    pub const FORGET: Level = Level(5);
    /// From this level on, the partition table forgets no copy of a partition before that copy is replaced.
    pub const RETAINED_COPIES: Level = Level(5);
    /// From this level on, the journal says which records are committed, and keeps a replica until its replacement is
    /// completely written.
    pub const JOURNALED_COMMITS: Level = Level(5);
    /// From this level on, a long string that commands change in place is stored and replicated in pages.
    pub const PAGED_STRINGS: Level = Level(5);
    /// From this level on, the record of a renamed or copied large string may refer to the source key.
    pub const SHARED_STRINGS: Level = Level(5);
    /// From this level on, a node that refuses a forwarded operation says what the operation has waited for.
    pub const WAIT_REASONS: Level = Level(5);
    /// From this level on, the questions for a node's key counts and for a sync of its journal are ordinary queries.
    pub const SURVEYS: Level = Level(5);
    /// From this level on, the participants of a distributed transaction agree on its time and on the recent flushes, any of
    /// them can execute its commands, and a transaction that only reads writes no locks.
    pub const TRANSACTION_TERMS: Level = Level(5);
    /// From this level on, a watched key's version names the map in which it was read.
    pub const WATCHED_MAPS: Level = Level(5);
    /// Between nodes that support this level, records have a stream of their own, heartbeats use the control stream, and
    /// a node reports that it is in the middle of receiving data.
    pub const SHARED_LINKS: Level = Level(5);
    /// From this level on, the members of a large cluster rely on the Raft leader's attestations instead of sending
    /// heartbeats to all members, and a link without messages carries no packets.
    pub const RESTING_LINKS: Level = Level(5);
    /// From this level on, replicas are placed by their sizes, and a snapshot begins only when its learner has room for it.
    pub const PLACEMENT_BY_BYTES: Level = Level(5);
    /// From this level on, a learner reuses any data that it has of a partition, and the parts of a large value.
    pub const OUTLINES: Level = Level(5);
    /// From this level on, in-sync followers answer reads, and a change of the replicas waits for their grants.
    pub const REPLICA_READS: Level = Level(5);
    /// From this level on, no member reports a write before it can be read, so followers answer reads despite `BCAST`.
    pub const COMMITTED_FEEDS: Level = Level(6);
    /// From this level on, observers read the log and take cuts, and a cluster can be the standby of another.
    pub const OBSERVERS: Level = Level(5);
    /// From this level on, a node tags every write that it forwards, and repeats it after a failover.
    pub const FORWARD_TAGS: Level = Level(6);
    /// A primary tells the node of a client how long the client's operation has run.
    pub const EXECUTION_TIMES: Level = Level(6);
    /// A follower reports a sample of the reads that it does not report one by one.
    pub const SAMPLED_USES: Level = Level(6);
    /// A node tells the other members what needs an operator's attention at that node.
    pub const SHARED_FINDINGS: Level = Level(6);
    /// From this level on, the catalog marks a standby whose first copy is incomplete.
    pub const FIRST_COPY_MARK: Level = Level(6);
    /// Between nodes that support this level, a member names its seeds to a node without a cluster.
    pub const SEED_CLAIMS: Level = Level(6);
    /// Between nodes that support this level, the leader checks whether a change fits, and members report a lack of memory.
    pub const CAPACITY_CHECKS: Level = Level(6);
    /// From this level on, a leaving member can become `Up` again.
    pub const CANCELLED_LEAVES: Level = Level(6);
    /// From this level on, the catalog records the encodings of named maps.
    pub const MAP_ENCODINGS: Level = Level(6);
    /// From this level on, a client can reserve a missing key while it loads the value, and can wait for a key to change.
    pub const LOADS: Level = Level(6);
    /// From this level on, the partition table records where each log has continued after a restart or a takeover.
    pub const HISTORIES: Level = Level(6);
    /// From this level on, a node takes part in a cut, and sends records to an observer, for all its partitions at once.
    pub const NODE_CUTS: Level = Level(6);
    /// From this level on, the partition table records the basis of the reserve. Nodes that support the level announce how much
    /// memory writes may fill.
    pub const CEILINGS: Level = Level(6);
    /// From this level on, a restarted node tells the controller which outdated replicas it has.
    pub const OLD_REPLICAS: Level = Level(6);
    /// A cluster that forms at this level can have key groups. Nodes that support it tell each other of scripts that need a group.
    pub const KEY_GROUPS: Level = Level(6);
    /// From this level on, a follower holds the read of an uncommitted value, and its primary announces the commit at once.
    pub const HELD_READS: Level = Level(6);
    /// Between nodes that support this level, a read grant can leave partitions out.
    pub const PARTIAL_GRANTS: Level = Level(6);
    /// From this level on, JSON documents and Bloom filters exist.
    pub const MODULE_TYPES: Level = Level(6);
    /// From this level on, the member of a set or a sorted set, and the name of a hash field, may be as long as a value.
    pub const LONG_ELEMENTS: Level = Level(7);
    /// From this level on, each key of a map with an idle time has a replicated deadline.
    pub const IDLE_DEADLINES: Level = Level(7);
    /// From this level on, the cursor of a SCAN states how many partitions the next page is expected to need.
    pub const SCAN_ESTIMATES: Level = Level(7);
    /// From this level on, a primary keeps the replies to forwarded reads, so that a write need not wait for those reads.
    /// Forwarded operations also name their connections.
    pub const KEPT_READS: Level = Level(7);
    /// From this level on, a transaction can call KEYS and SCAN with a pattern whose keys share a slot.
    pub const SLOT_LISTINGS: Level = Level(7);
    /// Nodes that support this level tell each other whether their Redis clients need a password.
    pub const SHARED_PASSWORD_STATES: Level = Level(7);
    /// From this level on, a distributed transaction waits for all its locks at once, and gives way to older transactions.
    pub const RANKED_LOCKS: Level = Level(7);
    /// From this level on, a node reports that the client of a forwarded operation has gone.
    pub const DEPARTURES: Level = Level(7);
    /// From this level on, a primary replicates the [large](crate::dedup::REPLY_BYTES_MAX) replies to writes with effects.
    pub const LARGE_REPLIES: Level = Level(7);
    /// Nodes that support this level state their failure timeouts. From this level on, the voters detect failures directly.
    pub const FAILURE_TIMEOUTS: Level = Level(7);
    /// Nodes that support this level report their faulty links. From this level on, a member can be put into quarantine.
    pub const QUARANTINES: Level = Level(7);
    /// From this level on, `survival` can be changed while the cluster runs.
    pub const CHANGEABLE_SURVIVAL: Level = Level(8);
    /// From this level on, the members without a zone that share a machine are one failure domain.
    pub const MACHINE_DOMAINS: Level = Level(8);
    /// From this level on, the partition table lists the partitions that have lost their data, until an operator acknowledges that.
    pub const RECORDED_LOSSES: Level = Level(8);
    /// From this level on, a node without a configured memory limit derives one from the memory of its machine.
    pub const DEFAULT_MEMORY_LIMIT: Level = Level(8);
    /// From this level on, a node puts back the elements that a blocking pop has taken for a client that has gone.
    pub const RETURNED_POPS: Level = Level(8);
    /// From this level on, a node may join with a data directory that no setting has named.
    pub const DEFAULT_DIRECTORIES: Level = Level(8);

    /// The next level.
    pub fn next(self) -> Level {
        Level(self.0 + 1)
    }

    /// The releases that support this level, for messages.
    pub fn release(self) -> &'static str {
        match self.0 {
            ..=2 => "0.1.0",
            3 => "0.1.1 or later",
            4 => "0.2.0 or later",
            5 => "0.3.0 or later",
            6 => "0.4.0 or later",
            7 => "0.5.0 or later",
            8 => "0.6.0 or later",
            _ => "a later version",
        }
    }

    /// The error message, with the remedy, for a build that only supports levels up to `level_max` and so can't join a
    /// cluster at level `self`.
    pub fn outdates(self, level_max: Level) -> String {
        format!(
            "the cluster is at level {self} (ringdove {}), but one of its nodes supports level {level_max} at most (ringdove \
             {}): on that node, install the version that the other nodes run",
            self.release(),
            level_max.release(),
        )
    }

    /// Whether `reason`, with which a peer has refused this build, says that this build is the outdated one. Every later release
    /// has to keep the words that this function looks for.
    pub fn outdates_this_build(reason: &str) -> bool {
        reason.contains(&format!("supports level {} at most", Level::NEWEST))
    }

    /// The error message, with the ways to upgrade, for a node that has met the node at `peer` in a cluster below [`Level::OLDEST`].
    pub fn older_cluster(peer: SocketAddr) -> String {
        let oldest: Level = Level::OLDEST;
        format!(
            "the node at {peer} runs an earlier version, in a cluster that is not known to have reached level {oldest}, which \
             ringdove {} needs. Upgrade that cluster node by node to {PREVIOUS_RELEASE}, without --hold-level, until `ringdove \
             status` shows level {oldest}. If all its nodes have data directories, you can instead stop them all, and then start \
             this version",
            env!("CARGO_PKG_VERSION"),
        )
    }
}
