//! Bugs that can be injected (feature `mutants`), to check that the simulator catches each.
//!
//! A mutant is part of the engine's configuration, like everything else that determines the engine's behaviour. Without
//! the feature, no mutant can be set, and every check for one is resolved at compile time.

/// A bug that can be injected. Each variant describes the wrong behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A learner drops the records that it has received whenever it is attached again, and does not ask for a snapshot.
    StandInForgets,
    /// A follower accepts records of any epoch, from any node.
    SkipEpochCheck,
    /// A write is acknowledged before the followers have it.
    AcknowledgeEarly,
    /// A primary serves reads without a lease.
    IgnoreLease,
    /// A learner wipes its existing replica when it is attached again.
    WipeOnReattach,
    /// Followers delete expired entries by their own clocks.
    BackupsExpire,
    /// The source of a handover drops its replica before the new epoch is committed to the Raft log.
    DropSourceEarly,
    /// Retried requests are executed again.
    NoDedup,
    /// The queue of operations that wait for a handover loses its last one.
    LoseLastQueued,
    /// The survivor with the fewest records becomes primary.
    PromoteLowest,
    /// Snapshot chunks bring back keys that were deleted while the snapshot was being sent.
    ResurrectDeleted,
    /// Followers that have promised a later epoch continue to grant leases to the old primary.
    LeaseDespiteSeal,
    /// A snapshot lacks a chunk, but counts as complete because its entry count and digest are not checked.
    CompleteTooEarly,
    /// Acks for an earlier attempt to attach a learner count for the current one.
    CountStaleAcks,
    /// A node whose seeds don't answer forms a cluster that serves at once.
    FormUnanswered,
    /// A leaving node considers its data safe even if the only other replicas are on nodes that are also leaving.
    RelyOnLeavers,
    /// Members that do not answer are treated as permanently dead.
    TakeSilenceForDeath,
    /// A node assumes that Raft can commit whenever it sees a majority of the members, however few of them are voters.
    CountMembersForVoters,
    /// A node that joins a cluster keeps the wall clock of its own machine.
    KeepOwnTime,
    /// The records of one multi-key operation may be split over several groups. Random runs hardly ever catch this bug,
    /// because the groups usually travel in one frame, but `src/sim/tests/directed/transaction.rs` does.
    SplitOperations,
    /// A node announces a new partition table before all its lanes use it.
    AnnounceTableEarly,
    /// Every request for an unavailable partition waits for the full timeout, instead of failing at once when the
    /// outage has already lasted that long.
    WaitForEachRequest,
    /// The replies to the first two parts of a split command are swapped.
    SwapParts,
    /// A connection assigns each reply to its oldest pending command, whichever command the reply belongs to.
    AnswerFirst,
    /// The cluster's level is raised even if some members do not support the new level.
    RaiseUnasked,
    /// The record of a renamed or copied collection refers to the source key instead of carrying the elements, even
    /// though a learner may lack that key.
    ShareWithLearners,
    /// Operations are never relayed, so they only reach primaries to which their node has a direct link. This mutant
    /// and the next are for `src/sim/src/partial.rs`.
    NoRelays,
    /// A follower without a link counts as lagging only once a write waits for it.
    IdleReplicasStay,
    /// A node that returns with its data directory continues the cluster, no matter which members are missing. This
    /// mutant and the next two are for `src/sim/tests/directed/disks.rs`.
    ReturnAlone,
    /// A learner reports its replica as complete before the replica is on disk.
    ReportUnsaved,
    /// A learner does not write the records that it receives to its journal.
    ForgetReceived,
    /// With `--sync always`, replies and messages are sent before the changes that they report are synced. This bug is
    /// in the simulated driver.
    ReplyUnsynced,
    /// A copy of a data directory is trusted as if it were the original.
    TrustReplicas,
    /// Replay at startup continues past a hole that a power cut left in the journal. This bug is in the simulated
    /// driver.
    ReplayPastHole,
    /// A returning node promises a later epoch while leases granted by its previous process may still be valid. Random
    /// runs do not catch this bug, because those leases expire before a member is declared down, but a test in the
    /// engine's `interface/seals.rs` does.
    ForgetEarlierLeases,
    /// Writes may fill all memory, leaving no reserve for rebuilding the replicas of a lost node.
    NoReserve,
    /// A partition that continues after an outage doesn't keep its absent in-sync replicas as eligible replicas.
    ForgetAbsent,
    /// Returning nodes ignore their Raft logs, and continue without one member that their partition table lists as
    /// live.
    ContinueWithoutOne,
    /// Returning nodes ignore their Raft logs, and count a member as present if a directory that once had that member's
    /// address has returned.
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
        Mutant::TrustReplicas,
        Mutant::ForgetAbsent,
        Mutant::StandInForgets,
    ];
}

/// The bug injected into an engine, if any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mutation(#[cfg(feature = "mutants")] Option<Mutant>);

impl Mutation {
    /// Selects `mutant` as the bug to inject.
    #[cfg(feature = "mutants")]
    pub fn of(mutant: Mutant) -> Mutation {
        Mutation(Some(mutant))
    }

    /// Whether `mutant` is the injected bug. Always false without the feature `mutants`.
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
