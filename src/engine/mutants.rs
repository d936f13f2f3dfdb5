//! Bugs that can be injected (feature `mutants`), to check that the simulator catches each.
//!
//! A mutant is part of the configuration, like everything else that determines what an engine does. Without the
//! feature there is nothing to set, and every check is resolved at compile time.

use super::lane::LaneState;
use super::partition::Partition;
use super::record::RecordLog;
use super::store::{FencingToken, Keyspace, KeyspaceContext};

/// A bug: what the engine does wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A learner drops the records that it has received whenever it is attached again, and does not ask for a snapshot.
    StandInForgets,
    /// A backup takes records of any epoch, from any node.
    SkipEpochCheck,
    /// A write is acknowledged before the backups have it.
    AcknowledgeEarly,
    /// A primary serves reads without a lease.
    IgnoreLease,
    /// A learner wipes its earlier copy when it is attached again.
    WipeOnReattach,
    /// Backups delete expired entries by their own clock.
    BackupsExpire,
    /// The source of a handover drops its copy before the new epoch is committed to the Raft log.
    DropSourceEarly,
    /// Retried requests are executed again.
    NoDedup,
    /// The queue of operations that wait for a handover loses its last one.
    LoseLastQueued,
    /// The survivor with the fewest records becomes primary.
    PromoteLowest,
    /// Chunks of a snapshot bring back what was deleted meanwhile.
    ResurrectDeleted,
    /// Backups that have promised a later epoch continue to grant leases to the old primary.
    LeaseDespiteSeal,
    /// Snapshots count as complete without a check of count and digest, and a chunk is missing.
    CompleteTooEarly,
    /// Acks for an earlier attempt to attach a learner count for the current one.
    CountStaleAcks,
    /// A node whose seeds don't answer forms a cluster that serves at once.
    FormUnanswered,
    /// A leaving node relies on copies on other leaving nodes.
    RelyOnLeavers,
    /// Silent members count as dead for good.
    TakeSilenceForDeath,
    /// A majority of the members is enough to decide, however few of them vote.
    CountMembersForVoters,
    /// A node that joins a cluster keeps the wall clock of its own machine.
    KeepOwnTime,
    /// The records of one operation on several keys may be split over several groups. Whole clusters hardly ever
    /// notice, as these mostly travel in one frame; `sim/transaction_tests.rs` does.
    SplitOperations,
    /// A node announces a new partition table before all its lanes use it.
    AnnounceTableEarly,
    /// Each request for a partition that is not served waits as long as the first.
    WaitForEachRequest,
    /// The replies to the first two parts of a split command are swapped.
    SwapParts,
    /// A connection gives each reply to the first command that waits.
    AnswerFirst,
    /// The level of a cluster is raised whatever its members support.
    RaiseUnasked,
    /// Records of renamed and copied collections name only the other key, though learners may lack it.
    ShareWithLearners,
    /// Operations reach only primaries that their node has a link to. This and the next two are for `sim/partial.rs`.
    NoRelays,
    /// A backup without a link counts as missing only when a write needs it.
    IdleCopiesStay,
    /// A node that returns with its data folder continues the cluster, whichever members are missing. This and the next
    /// two are for `sim/disk_tests.rs`.
    ReturnAlone,
    /// A learner reports a copy as complete that is not on its disk.
    ReportUnsaved,
    /// The records that a learner receives aren't in its journal.
    ForgetReceived,
    /// With `--sync always`, replies and messages leave before the disk has what they tell of. This is a bug of the simulated
    /// driver.
    ReplyUnsynced,
    /// A copied data folder counts as the one that the node wrote.
    TrustCopies,
    /// A start reads on behind a part of the journal that a power cut has taken. This is a bug of the simulated driver.
    ReplayPastHole,
    /// A node that returns promises a later epoch while leases of its earlier process may be valid. Whole clusters don't
    /// notice, as members are declared down later than that; a test in `interface/seals.rs` does.
    ForgetEarlierLeases,
    /// Writes may fill all of the memory, though the copies of a lost node will need some of it.
    NoReserve,
    /// A partition that continues after an outage doesn't keep its absent in-sync replicas as eligible replicas.
    ForgetAbsent,
    /// Nodes that return don't use their Raft logs, and continue without one member that their table lists as live.
    ContinueWithoutOne,
    /// Nodes that return don't use their Raft logs, and count a member as present if a directory is back that once had its
    /// address.
    CountAddresses,
}

impl Mutant {
    /// The mutants that the simulator's clients have to catch.
    pub const ALL: [Mutant; 25] = [
        Mutant::SkipEpochCheck,
        Mutant::AcknowledgeEarly,
        Mutant::IgnoreLease,
        Mutant::WipeOnReattach,
        Mutant::BackupsExpire,
        Mutant::DropSourceEarly,
        Mutant::NoDedup,
        Mutant::LoseLastQueued,
        Mutant::PromoteLowest,
        Mutant::ResurrectDeleted,
        Mutant::LeaseDespiteSeal,
        Mutant::CompleteTooEarly,
        Mutant::CountStaleAcks,
        Mutant::FormUnanswered,
        Mutant::RaiseUnasked,
        Mutant::ShareWithLearners,
        Mutant::RelyOnLeavers,
        Mutant::TakeSilenceForDeath,
        Mutant::CountMembersForVoters,
        Mutant::KeepOwnTime,
        Mutant::WaitForEachRequest,
        Mutant::SwapParts,
        Mutant::AnswerFirst,
        Mutant::AnnounceTableEarly,
        Mutant::ReplyUnsynced,
    ];

    /// The mutants that the random outages of nodes with data directories have to catch.
    pub const OF_OUTAGES: [Mutant; 5] = [
        Mutant::ContinueWithoutOne,
        Mutant::CountAddresses,
        Mutant::TrustCopies,
        Mutant::ForgetAbsent,
        Mutant::StandInForgets,
    ];
}

/// The bug of an engine, if any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mutation(#[cfg(feature = "mutants")] Option<Mutant>);

impl Mutation {
    /// An engine with this bug.
    #[cfg(feature = "mutants")]
    pub fn of(mutant: Mutant) -> Mutation {
        Mutation(Some(mutant))
    }

    /// Whether the engine has this bug; never without the feature.
    #[inline(always)]
    pub fn is(self, mutant: Mutant) -> bool {
        #[cfg(feature = "mutants")]
        let has = self.0 == Some(mutant);
        #[cfg(not(feature = "mutants"))]
        let has = {
            let _ = mutant;
            false
        };
        has
    }
}

impl Partition {
    /// The effect of [`Mutant::BackupsExpire`]: deletes expired entries of this copy without replicating it.
    pub(super) fn expire_by_own_clock(&mut self, lane: &mut LaneState, budget: usize) {
        let Some(copy) = &mut self.copy else { return };
        let context = KeyspaceContext {
            now: lane.facts.now,
            partition: self.id,
            partition_count: lane.facts.table.settings.partitions,
            entropy: 0,
            token: FencingToken {
                incarnation: lane.facts.table.incarnation,
                epoch: self.epoch,
                sequence: copy.last,
            },
            maps: &lane.facts.table.maps,
            places: &lane.facts.table.places,
            limits: lane.facts.config.limits,
            level: crate::engine::ids::Level::NEWEST,
        };
        let mut unheard = RecordLog::default();
        let mut keys =
            Keyspace::new(&mut copy.shard, &mut lane.memory.arena, &mut copy.hlc, &mut unheard, context);
        keys.sweep_expired(budget);
        keys.sweep_elements(budget);
    }
}
