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
    /// Records applied as a backup or learner.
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
}

impl Stats {
    /// Adds two sets of counters, field by field.
    pub fn plus(self, other: &Stats) -> Stats {
        let Stats {
            operations,
            hits,
            misses,
            forwarded,
            parked,
            expired_patience,
            in_doubt,
            expired,
            fields_expired,
            evicted,
            published,
            delivered,
            records_applied,
            resent,
            fenced,
            promotions,
            snapshots_sent,
            snapshot_mismatches,
            snapshot_bytes_sent,
            snapshot_bytes_received,
            digests_equal,
            digest_mismatches,
            frames_broken,
            invariant_alarms,
            refused,
            divergent,
            recovered,
            jobs,
            transactions,
            transactions_aborted,
            transaction_conflicts,
            lock_waits,
            cross_slot_scripts,
        } = *other;
        let mut sum = self;
        sum.operations += operations;
        sum.hits += hits;
        sum.misses += misses;
        sum.forwarded += forwarded;
        sum.parked += parked;
        sum.expired_patience += expired_patience;
        sum.in_doubt += in_doubt;
        sum.expired += expired;
        sum.fields_expired += fields_expired;
        sum.evicted += evicted;
        sum.published += published;
        sum.delivered += delivered;
        sum.records_applied += records_applied;
        sum.resent += resent;
        sum.fenced += fenced;
        sum.promotions += promotions;
        sum.snapshots_sent += snapshots_sent;
        sum.snapshot_mismatches += snapshot_mismatches;
        sum.snapshot_bytes_sent += snapshot_bytes_sent;
        sum.snapshot_bytes_received += snapshot_bytes_received;
        sum.digests_equal += digests_equal;
        sum.digest_mismatches += digest_mismatches;
        sum.frames_broken += frames_broken;
        sum.invariant_alarms += invariant_alarms;
        sum.refused = sum.refused.plus(&refused);
        sum.divergent += divergent;
        sum.recovered += recovered;
        sum.jobs += jobs;
        sum.transactions += transactions;
        sum.transactions_aborted += transactions_aborted;
        sum.transaction_conflicts += transaction_conflicts;
        sum.lock_waits += lock_waits;
        sum.cross_slot_scripts += cross_slot_scripts;
        sum
    }
}

impl Refused {
    /// Adds two sets of counters, field by field.
    pub fn plus(self, other: &Refused) -> Refused {
        let Refused { malformed, incarnation, epoch, sequence, unasked, partition, sender, oversize } =
            *other;
        let mut sum = self;
        sum.malformed += malformed;
        sum.incarnation += incarnation;
        sum.epoch += epoch;
        sum.sequence += sequence;
        sum.unasked += unasked;
        sum.partition += partition;
        sum.sender += sender;
        sum.oversize += oversize;
        sum
    }
}
