//! Counters for metrics and alarms. All of them count from the start of the process.

/// Counters of one engine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Operations executed here as primary.
    pub operations: u64,
    /// Keys that reading commands looked up here and found.
    pub hits: u64,
    /// Keys that reading commands looked up here and did not find.
    pub misses: u64,
    /// Operations forwarded to another primary.
    pub forwarded: u64,
    /// Reads of this node's clients that have needed no other node. Each part of a split command counts.
    pub local_reads: u64,
    /// The other reads of this node's clients.
    pub remote_reads: u64,
    /// Those `local_reads` that a follower has answered.
    pub replica_reads: u64,
    /// Operations that had to wait for a route, for enough replicas or for the end of a handover.
    pub parked: u64,
    /// Operations that were refused, as they could not run before their timeout.
    pub expired_patience: u64,
    /// Writes whose outcome is unknown, as their primary was deposed or a link was lost.
    pub in_doubt: u64,
    /// Entries deleted because they had expired.
    pub expired: u64,
    /// Fields of hashes removed because they had expired.
    pub fields_expired: u64,
    /// Entries evicted to free memory.
    pub evicted: u64,
    /// Messages published through this node.
    pub published: u64,
    /// Messages delivered to subscribers here, once for each subscription.
    pub delivered: u64,
    /// Records applied as an in-sync follower or a learner.
    pub records_applied: u64,
    /// Records sent again.
    pub resent: u64,
    /// Refusals of this node's records because of a later epoch.
    pub fenced: u64,
    /// Times that this node became primary of a partition.
    pub promotions: u64,
    /// Snapshots confirmed complete by their learner.
    pub snapshots_sent: u64,
    /// Snapshots that differed from their source and started over.
    pub snapshot_mismatches: u64,
    /// Snapshots for which the learner had no room when it was first asked.
    pub snapshots_without_room: u64,
    /// Snapshot bytes sent.
    pub snapshot_bytes_sent: u64,
    /// Snapshot bytes received.
    pub snapshot_bytes_received: u64,
    /// Digest comparisons in which a follower matched its primary.
    pub digests_equal: u64,
    /// Digest comparisons in which a follower differed from its primary at the same sequence number. This indicates a
    /// bug.
    pub digest_mismatches: u64,
    /// Frames that did not decode.
    pub frames_broken: u64,
    /// Violations of an invariant that were noticed and contained.
    pub invariant_alarms: u64,
    /// Invalid messages of other nodes, by reason.
    pub refused: Refused,
    /// Writes that were executed here, acknowledged or not, and were dropped because the cluster had continued without
    /// this node and did not have them.
    pub divergent: u64,
    /// Offline partitions that were recovered from a former in-sync replica on this node.
    pub recovered: u64,
    /// Jobs: long commands and large results of other primaries that ran on a worker thread.
    pub jobs: u64,
    /// Distributed transactions that this node has coordinated, and that have taken effect or only read.
    pub transactions: u64,
    /// Distributed transactions that this node has coordinated, and that failed or found a watched key changed.
    pub transactions_aborted: u64,
    /// Attempts of distributed transactions that started again, because keys were locked or a partition was unavailable.
    pub transaction_conflicts: u64,
    /// Times that an operation found its keys locked by a distributed transaction.
    pub lock_waits: u64,
    /// Scripts that ran here, and were undone with a `CROSSSLOT` error.
    pub cross_slot_scripts: u64,
}

/// Counts of messages from other nodes that were refused and had no effect, by reason. Small counts of `epoch`,
/// `sender` and `unasked` are normal around failovers, because messages that were in flight arrive late.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Refused {
    /// Bodies that don't decode or fail their checksum.
    pub malformed: u64,
    /// Messages that carry another incarnation (cluster identity).
    pub incarnation: u64,
    /// Messages for an epoch that has ended, or that this node doesn't know.
    pub epoch: u64,
    /// Messages with impossible sequence numbers, times or versions: higher than any that were sent, or overflowing.
    pub sequence: u64,
    /// Answers that this node never asked for, or no longer waits for.
    pub unasked: u64,
    /// Messages for a partition that the cluster doesn't have.
    pub partition: u64,
    /// Messages from a node that is not entitled to send them.
    pub sender: u64,
    /// Messages that exceed a size limit.
    pub oversize: u64,
}

impl Refused {
    /// The counts by name.
    pub fn named(&self) -> [(&'static str, u64); 8] {
        [
            ("malformed", self.malformed),
            ("incarnation", self.incarnation),
            ("epoch", self.epoch),
            ("sequence", self.sequence),
            ("unasked", self.unasked),
            ("partition", self.partition),
            ("sender", self.sender),
            ("oversize", self.oversize),
        ]
    }

    /// Adds two sets of counters, field by field.
    pub fn plus(self, other: &Refused) -> Refused {
        Refused {
            malformed: self.malformed + other.malformed,
            incarnation: self.incarnation + other.incarnation,
            epoch: self.epoch + other.epoch,
            sequence: self.sequence + other.sequence,
            unasked: self.unasked + other.unasked,
            partition: self.partition + other.partition,
            sender: self.sender + other.sender,
            oversize: self.oversize + other.oversize,
        }
    }
}

impl Stats {
    /// Adds two sets of counters, field by field.
    pub fn plus(self, other: &Stats) -> Stats {
        Stats {
            operations: self.operations + other.operations,
            hits: self.hits + other.hits,
            misses: self.misses + other.misses,
            forwarded: self.forwarded + other.forwarded,
            local_reads: self.local_reads + other.local_reads,
            remote_reads: self.remote_reads + other.remote_reads,
            replica_reads: self.replica_reads + other.replica_reads,
            parked: self.parked + other.parked,
            expired_patience: self.expired_patience + other.expired_patience,
            in_doubt: self.in_doubt + other.in_doubt,
            expired: self.expired + other.expired,
            fields_expired: self.fields_expired + other.fields_expired,
            evicted: self.evicted + other.evicted,
            published: self.published + other.published,
            delivered: self.delivered + other.delivered,
            records_applied: self.records_applied + other.records_applied,
            resent: self.resent + other.resent,
            fenced: self.fenced + other.fenced,
            promotions: self.promotions + other.promotions,
            snapshots_sent: self.snapshots_sent + other.snapshots_sent,
            snapshot_mismatches: self.snapshot_mismatches + other.snapshot_mismatches,
            snapshots_without_room: self.snapshots_without_room + other.snapshots_without_room,
            snapshot_bytes_sent: self.snapshot_bytes_sent + other.snapshot_bytes_sent,
            snapshot_bytes_received: self.snapshot_bytes_received + other.snapshot_bytes_received,
            digests_equal: self.digests_equal + other.digests_equal,
            digest_mismatches: self.digest_mismatches + other.digest_mismatches,
            frames_broken: self.frames_broken + other.frames_broken,
            invariant_alarms: self.invariant_alarms + other.invariant_alarms,
            refused: self.refused.plus(&other.refused),
            divergent: self.divergent + other.divergent,
            recovered: self.recovered + other.recovered,
            jobs: self.jobs + other.jobs,
            transactions: self.transactions + other.transactions,
            transactions_aborted: self.transactions_aborted + other.transactions_aborted,
            transaction_conflicts: self.transaction_conflicts + other.transaction_conflicts,
            lock_waits: self.lock_waits + other.lock_waits,
            cross_slot_scripts: self.cross_slot_scripts + other.cross_slot_scripts,
        }
    }
}
