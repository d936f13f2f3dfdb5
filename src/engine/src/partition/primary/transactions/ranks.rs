//! The order in which transactions get their locks.
//!
//! A transaction asks all participants at once, and waits at each of them for its turn (`waiting/turns.rs`). Its *rank* is the time at which it
//! began, so most partitions receive the transactions in that order anyway. Where a younger transaction has taken a lock first, the
//! participant asks the coordinator of that transaction to *give way*: unless the transaction has all its locks, it starts a new attempt
//! with the same rank. The oldest transaction never gives way. This scheme is known as *wound-wait*.
//!
//! Ranks only decide who waits. An attempt that gives way aborts like any other, so safety does not depend on ranks or clocks.

use super::locks::Locks;
use super::step::{Pass, Prepare, Step};
use crate::context::LaneState;
use crate::partition::{Partition, Role};
use crate::waiting::{Footprint, WaitReason};
use ringdove_commands::command::Flags;
use ringdove_commands::command::distributed::{LockSet, Request};
use ringdove_commands::op::{EncodedOp, Op};
use ringdove_core::database::DatabaseMaps;
use ringdove_core::mutants::Mutant;
use ringdove_core::table::Table;
use serde::{Deserialize, Serialize};

/// The age of a transaction. A lower rank has priority.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Rank {
    pub began_ms: u64,
    /// Orders the transactions of one millisecond.
    pub lot: u64,
}

impl Rank {
    /// The rank of a transaction that begins now.
    pub(super) fn new(lane: &mut LaneState) -> Rank {
        let lot: u64 = lane.view.now.mono_us << u32::BITS | lane.random() >> u32::BITS;
        Rank { began_ms: lane.view.now.wall_ms, lot }
    }
}

/// The rank of a step, and the keys that the step needs in its partition.
pub(crate) fn locks_of_step<'a>(op: &Op<'a>, table: &Table) -> (Option<Rank>, LockSet<'a>) {
    let request = |words: &'a [&'a [u8]]| Request::parse(words, table).ok();
    let (rank, request): (Option<Rank>, Option<Request<'a>>) = match Step::parse(op.args) {
        Some(Step::Prepare(Prepare { rank, terms, words, .. }))
            if terms.is_none_or(|it| it.pass != Pass::Repeat) =>
        {
            (rank, request(words))
        }
        Some(Step::Run { words, .. }) => {
            (None, request(words).filter(|it| it.only_partition(op.partition) == Some(op.partition)))
        }
        Some(Step::Settle) => return (None, LockSet { keys: Vec::new(), is_whole: true }),
        _ => (None, None),
    };
    (rank, request.map(|it| it.lock_set(op.partition)).unwrap_or_default())
}

/// Whether an operation is a `PREPARE` that does not wait for this reason, because the partition may stay unavailable for long. Its
/// transaction releases the locks in its other partitions meanwhile.
pub(crate) fn leaves_outage(op: EncodedOp<'_>, reason: WaitReason) -> bool {
    let is_outage: bool = match reason {
        WaitReason::NoPrimary | WaitReason::Failover | WaitReason::Rerouting | WaitReason::Order => true,
        WaitReason::NoReplicas => op.writes(),
        _ => false,
    };
    let is_ranked = |op: Op<'_>| {
        op.spec.flags.has(Flags::DISTRIBUTED)
            && matches!(Step::parse(op.args), Some(Step::Prepare(Prepare { rank: Some(_), .. })))
    };
    is_outage && op.open(&DatabaseMaps::UNSWAPPED).is_some_and(|opened| is_ranked(opened.as_op()))
}

impl Partition {
    /// The latest rank that holds a lock.
    pub(crate) fn latest_holder(&self) -> Rank {
        let Role::Primary(primary) = &self.role else { return Rank::default() };
        let held = primary.participant.locks().into_iter().flat_map(|locks| locks.held.values());
        held.filter_map(|held| held.rank).max().unwrap_or_default()
    }

    /// Whether an operation with this footprint has to keep waiting for locks. If so, the transactions that hold them and are younger
    /// than `rank` are asked to give way. `is_read` is false if the operation may log a record.
    pub(crate) fn contest(
        &mut self,
        lane: &mut LaneState,
        footprint: &Footprint,
        rank: Rank,
        is_read: bool,
    ) -> bool {
        let Some((primary, mut cx)) = self.as_primary(lane) else { return false };
        let names: Option<&[u64]> = footprint.keys.as_deref();
        let reason = |locks: &Locks| locks.hold_up_names(names, is_read);
        let is_locked: bool = primary.participant.locks().and_then(reason) == Some(WaitReason::Lock);
        if is_locked && !cx.lane.view.config.mutation.is(Mutant::NeverGiveWay) {
            primary.participant.ask_to_give_way(&mut cx, names, rank);
        }
        is_locked
    }
}
