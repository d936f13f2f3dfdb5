//! The primary: executes operations, replicates their effects, and answers when they are committed.
//!
//! - `primary.rs`: executing operations.
//! - `obstacles.rs`: why an operation cannot run now.
//! - `promotion.rs`: how a node's term as primary begins, changes and ends.
//! - `follower.rs`, `sender.rs`, `acks.rs`: the other replicas, messages to them, and their answers.
//! - `sharing.rs`: records that refer to another key's collection instead of repeating its elements.
//! - `stall.rs`: serving reads while there are too few replicas to commit.
//! - `announcements.rs`: when the clients that track keys hear of a write.
//! - `fencing.rs`: the leases that rule out a recovery from an eligible replica.
//! - `blocked.rs`: operations that wait for a key.
//! - `eviction.rs`: deleting expired entries, and those that eviction has chosen.
//! - `script.rs`: operations that run Lua scripts, which may take several time slices.
//! - `transactions/`: transactions on several partitions, and their locks.
//! - `observers/`: the log and the cuts that observers read, and the writes of an import to a standby.
//! - `overtaking.rs`: which replies to other nodes keep their order.
//! - `retries.rs`: exactly-once writes.
//! - `replies.rs`, `pending.rs`: replies that are held back, and the uncommitted writes that reads wait for.

mod acks;
mod announcements;
mod blocked;
mod eviction;
mod fencing;
mod follower;
mod observers;
mod obstacles;
mod overtaking;
mod pending;
mod promotion;
mod replies;
mod retries;
mod script;
mod sender;
mod sharing;
mod stall;
mod takeover;
mod transactions;

pub use follower::{Follower, Stage};
pub use transactions::{LockFigures, PendingTransactions, TransactionId, is_transaction_entry};
pub(crate) use transactions::{NEVER_RUNS, settling_step};

use super::handover::Handover;
use super::persistence::note_shared;
use super::reads::read_string;
use super::{Partition, Replica, Role};
use crate::context::{LaneState, NodeView, Queue, Release, ReleaseCondition};
use crate::waiting::{ReplyTo, WaitReason};
use blocked::{Blocked, Recheck};
pub(super) use pending::Pending;
use ringdove_commands::command::{self, CollectionRead, Flags, Request, Route, Sources, Stored};
use ringdove_commands::op::{MAP_DESTROYED, Op};
use ringdove_core::dedup::DedupTable;
use ringdove_core::ids::{Epoch, MapId, NodeId, PartitionId, Sequence, TableVersion};
use ringdove_core::key::KeyRef;
use ringdove_core::mutants::Mutant;
use ringdove_core::outcome::OpOutcome;
use ringdove_core::resp::ReplyWriter;
use ringdove_core::token::FencingToken;
use ringdove_store::record::RecordLog;
use ringdove_store::{Keyspace, KeyspaceContext};
pub(crate) use script::ScriptJob;
use script::{PausedScript, SnapshotShare};
use smallvec::SmallVec;
use stall::Stall;

/// The state that a primary keeps in addition to its replica.
///
/// Fields that every operation reads come first, to reduce cache misses.
#[derive(Default)]
#[repr(C, align(64))]
pub struct Primary {
    /// The other replicas, learners included.
    pub followers: SmallVec<[Follower; 1]>,
    /// Earlier primaries and readers that may still serve reads on a lease from the local node.
    old_leases: Vec<OldLease>,
    /// The handover in progress.
    pub handover: Option<Box<Handover>>,
    /// The script that is paused.
    script: Option<Box<PausedScript>>,
    /// The locks of the distributed transactions that are prepared here.
    locks: Option<Box<transactions::Locks>>,
    /// Set while the partition table lists too few replicas to commit.
    stall: Option<Box<Stall>>,
    /// Set while commits wait for a cut.
    freeze: Option<Box<observers::Frozen>>,
    /// The number of operations executed since this node became the primary.
    operations: u64,
    /// True if the partition table lists eligible (formerly in-sync) replicas, from which the partition could be
    /// recovered without the local replica.
    pub(super) replaceable: bool,
    /// True if the other replicas have not answered for longer than the operation timeout.
    gives_up: bool,
    pending: Pending,
    held_keys: overtaking::HeldKeys,
    /// Replies held back: a queue in [`LaneState::waiters`].
    waiters: Queue,
    /// Effects executed and not yet sent.
    log: RecordLog,
    /// The number of fence rounds sent so far. In a fence round, the followers confirm that the epoch is still current.
    /// A fenced read relies on this instead of leases, and waits for the round that the next flush sends.
    fence_round: u64,
    /// True if fenced reads are waiting for the next round.
    fence_due: bool,
    fence_sent_us: u64,
    poll: fencing::Poll,
    /// Operations that wait for keys.
    blocked: Option<Box<Blocked>>,
    /// The replies to forwarded writes without effects, which the log does not have.
    unrecorded: Option<Box<DedupTable>>,
    /// When this node promised the next epoch.
    pub(super) sealed_us: Option<u64>,
    /// When the first absent replica left the in-sync set; `None` if snapshots must not wait for absent replicas to
    /// return.
    pub(super) absent_since_us: Option<u64>,
    snapshot_share: SnapshotShare,
    /// The distributed transactions that this primary coordinates.
    coordinator: Option<Box<transactions::Coordinator>>,
    /// The numbers of the transactions that this primary has begun in its current term.
    begun: std::ops::Range<u64>,
    /// The last record that another primary is known to have had too.
    inherited: Sequence,
    /// The last record when this primary took over. An earlier primary may have acknowledged all records up to there.
    taken_over: Sequence,
    /// The last record at the handover to this primary. The previous primary had committed it, but may not have said so.
    handed_over: Sequence,
    /// True if a learner was attached beyond the commit position while there were eligible replicas.
    pub(super) has_gap: bool,
    /// See [`Primary::began_with`].
    began_with: (Epoch, Sequence, u64),
    pub(super) progress: super::reads::Progress,
    observers: observers::Observers,
    unannounced: announcements::Unannounced,
}

/// What the methods of `Primary` work on: the state shared with other partitions (`lane`), the replica, and the
/// partition's id and epoch.
pub(super) struct Context<'a> {
    pub lane: &'a mut LaneState,
    pub replica: &'a mut Replica,
    pub id: PartitionId,
    pub epoch: Epoch,
    /// See [`Partition::is_sealed`].
    pub is_sealed: bool,
}

impl Context<'_> {
    /// The estimated work of an operation, for comparison with [`LaneState::short_steps_max`].
    /// `may_share` says whether its records may share collections.
    #[inline(never)]
    fn steps_of(&self, op: &Op<'_>, may_share: bool) -> u64 {
        let (shard, arena) = (&self.replica.shard, &self.lane.memory.arena);
        op.spec.steps(op.args, op.map, Stored { shard, arena, now_ms: self.lane.view.now.wall_ms, may_share })
    }
}

/// An earlier primary or reader, or a node that may have been one, which may still hold a lease from the local node.
#[derive(Clone, Copy, Debug)]
pub(super) struct OldLease {
    pub(super) node: NodeId,
    /// Until when `node` may believe that it holds the lease.
    pub(super) until_us: u64,
    /// Once `node` has this table version, it no longer serves reads under the lease.
    pub(super) version: TableVersion,
    /// True if `node` is in sync, so that commits wait for its ack anyway. If false, nothing commits as long as `node`
    /// may still serve reads.
    pub(super) in_sync: bool,
    /// True if `node` has answered reads as a follower, and not as the primary.
    pub(super) is_follower: bool,
}

impl OldLease {
    /// The lease given to `node`, with the version of the table being installed.
    pub(super) fn of(lane: &LaneState, node: NodeId) -> OldLease {
        let (until_us, version) = (lane.peers.granted_until_us(node), lane.view.table.version);
        OldLease { node, until_us, version, in_sync: false, is_follower: false }
    }

    /// Like [`OldLease::of`], for the read grant of a follower.
    pub(super) fn of_follower(lane: &LaneState, node: NodeId) -> OldLease {
        OldLease { until_us: lane.peers.given_until_us(node), is_follower: true, ..OldLease::of(lane, node) }
    }

    pub(super) fn may_read(&self, lane: &LaneState) -> bool {
        let now_us: u64 = lane.view.now.mono_us;
        let holds: bool = match self.is_follower {
            true => now_us < lane.peers.given_until_us(self.node),
            false => lane.peers.get(self.node).is_some(),
        };
        holds && now_us < self.until_us && !lane.peers.has_table(self.node, self.version)
    }
}

/// The key hash under which a record that affects all keys is marked as pending.
pub(super) const WHOLE_PARTITION: u64 = 0;

/// The result of an attempt to execute an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Executed {
    /// The reply has been appended to the output.
    Done,
    /// An error raised by the engine, not by the command, has been appended to the output.
    Failed(OpOutcome),
    /// The reply, of this many bytes, is held back and will be delivered later.
    Waiting(usize),
    /// Not executed; try again later.
    NotNow(WaitReason),
    /// Not executed, for lack of memory: make room, and try again.
    Full,
    /// Not executed, because it would take too long: run it in a job.
    Long,
}

impl Partition {
    /// The primary's state, with its context; `None` if this node isn't the primary.
    #[inline(always)]
    pub(super) fn as_primary<'a>(
        &'a mut self,
        lane: &'a mut LaneState,
    ) -> Option<(&'a mut Primary, Context<'a>)> {
        let is_sealed: bool = self.is_sealed();
        let (Role::Primary(primary), Some(replica)) = (&mut self.role, &mut self.replica) else {
            return None;
        };
        Some((primary, Context { lane, replica, id: self.id, epoch: self.epoch, is_sealed }))
    }

    /// Executes an operation; this node must be the primary. It times out at `deadline_us`.
    #[inline]
    pub fn execute(
        &mut self,
        lane: &mut LaneState,
        op: &Op<'_>,
        reply_to: ReplyTo,
        deadline_us: u64,
        out: &mut Vec<u8>,
    ) -> Executed {
        let Some((primary, mut cx)) = self.as_primary(lane) else {
            return Executed::NotNow(WaitReason::NoPrimary);
        };
        if primary.has_paused_script()
            || primary.locks.is_some()
            || op.spec.flags.has_any(Flags::SCRIPT | Flags::DISTRIBUTED | Flags::OBSERVER)
            || cx.lane.view.is_read_only
        {
            if op.spec.flags.has(Flags::OBSERVER) {
                return primary.execute_request(&mut cx, op, (reply_to, deadline_us), out);
            }
            if let Some(executed) = primary.refuse_if_read_only(&mut cx, op, reply_to, out) {
                return executed;
            }
            if op.spec.flags.has(Flags::DISTRIBUTED) {
                return primary.execute_step(&mut cx, op, (reply_to, deadline_us), out);
            }
            if let Some(reason) = primary.lock_in_the_way(&mut cx, op) {
                return Executed::NotNow(reason);
            }
            if primary.has_paused_script() || op.spec.flags.has(Flags::SCRIPT) {
                return primary.execute_script(&mut cx, op, (reply_to, deadline_us), out);
            }
        }
        if cx.is_sealed {
            return Executed::NotNow(WaitReason::Failover);
        }
        if op.spec.flags.has(Flags::PLAIN_READ) && primary.read_at_once(&mut cx, op, out) {
            return Executed::Done;
        }
        if let Some(read) = op.spec.collection_read
            && primary.read_collection_at_once(&mut cx, op, read, out)
        {
            return Executed::Done;
        }
        if let Some(reason) = primary.obstacle_to(&cx, op) {
            return Executed::NotNow(reason);
        }
        if op.spec.may_be_long(op.args)
            && cx.steps_of(op, primary.may_share(cx.lane)) > cx.lane.short_steps_max()
        {
            return Executed::Long;
        }
        if primary.blocked.is_some() {
            primary.serve_earlier_requests(&mut cx, op);
        }
        let executed = match op.spec.flags.has(Flags::BLOCKING) {
            true => primary.run_or_block(&mut cx, op, reply_to, deadline_us, out),
            // No other command waits for a key.
            false => {
                primary.run(&mut cx, op, reply_to, deadline_us, Sources::All, out).unwrap_or(Executed::Done)
            }
        };
        if primary.has_to_serve() {
            primary.serve(&mut cx);
        }
        executed
    }

    /// Loads the fields that an operation needs into the CPU cache, except for the replica's index. Used by
    /// [`EngineView::prefetch`](crate::interface::EngineView::prefetch).
    #[inline]
    pub fn prefetch_role(&self) -> u64 {
        let Role::Primary(primary) = &self.role else { return 0 };
        primary
            .followers
            .iter()
            .fold(u64::from(primary.pending.is_empty()), |read, follower| read ^ follower.acked.0)
    }

    /// Counts a read at a follower as a use of its key.
    pub(crate) fn count_use(&mut self, lane: &mut LaneState, prefix: u32) {
        let Some((primary, cx)) = self.as_primary(lane) else { return };
        if !primary.has_paused_script() {
            let (now, entropy) = (cx.lane.view.now, cx.lane.random());
            cx.replica.shard.count_use(&mut cx.lane.memory.arena, prefix, now, entropy);
        }
    }

    /// Sends the effects executed since the last flush to the followers, and advances the commit position.
    pub fn flush(&mut self, lane: &mut LaneState) {
        let Some((primary, mut cx)) = self.as_primary(lane) else { return };
        if primary.log.count() > 0 {
            primary.send_log(&mut cx);
            cx.replica.tail.trim(cx.replica.commit);
        }
        if primary.fence_due {
            primary.send_fence(&mut cx);
        }
        self.advance_commit(lane);
    }

    /// Sets whether the partition has been unavailable for longer than the operation timeout.
    pub fn give_up(&mut self, gives_up: bool) {
        if let Role::Primary(primary) = &mut self.role {
            primary.gives_up = gives_up;
        }
    }

    /// Whether [`Partition::tick_primary`] has anything to do.
    pub fn wants_tick(&self) -> bool {
        let (Role::Primary(primary), Some(replica)) = (&self.role, &self.replica) else { return false };
        !primary.waiters.is_empty()
            || primary.stall.as_ref().is_some_and(|stall| !stall.waiters.is_empty())
            || primary.blocked.is_some()
            || primary.locks.is_some()
            || primary.coordinator.is_some()
            || !primary.old_leases.is_empty()
            || primary.freeze.is_some()
            || primary.handover.is_some()
            || primary.sealed_us.is_some()
            || primary.followers.iter().any(|follower| {
                !follower.is_in_sync()
                    || follower.lagging_since_us.is_some()
                    || (follower.is_attached()
                        && (follower.acked < replica.last || follower.commit_sent < replica.commit))
            })
    }
}

/// What the commands know about a partition in an epoch. `sequence` is that of the next record.
#[inline(always)]
pub(super) fn keyspace_context(
    view: &NodeView,
    (partition, epoch): (PartitionId, Epoch),
    sequence: Sequence,
    entropy: u64,
) -> KeyspaceContext<'_> {
    KeyspaceContext {
        now: view.now,
        partition,
        partition_count: view.table.settings.partitions,
        entropy,
        token: FencingToken { incarnation: view.token_incarnation, epoch, sequence },
        maps: &view.table.maps,
        places: &view.table.places,
        limits: view.config.limits,
        level: view.table.level,
    }
}

/// The first key of an operation. Reuses the key's hash if it is already known.
#[inline(always)]
pub(super) fn first_key<'a>(op: &Op<'_>, key: &'a [u8]) -> KeyRef<'a> {
    match op.key_hash {
        Some(hash) => KeyRef { map: op.map, key, hash },
        None => KeyRef::new(op.map, key),
    }
}

impl Primary {
    /// The fast path of a [`Flags::PLAIN_READ`], which nearly all reads take. It applies when no write is pending and
    /// the leases are valid. Returns false if the read has to take the normal path. In that case the only side effect
    /// is that a random number was consumed.
    #[inline(always)]
    fn read_at_once(&mut self, cx: &mut Context<'_>, op: &Op<'_>, out: &mut Vec<u8>) -> bool {
        let Context { lane, replica, .. } = cx;
        let &[_, key] = op.args else { return false };
        if !self.pending.is_empty()
            || !self.held_keys.is_empty()
            || !self.leased(lane)
            || !read_string(replica, lane, op, &first_key(op, key), out)
        {
            return false;
        }
        self.operations += 1;
        lane.stats.operations += 1;
        true
    }

    /// Like [`Primary::read_at_once`], but for a collection. If it returns false, only the collection's last access may
    /// have changed.
    #[inline(never)]
    fn read_collection_at_once(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        read: &CollectionRead,
        out: &mut Vec<u8>,
    ) -> bool {
        let Context { lane, replica, .. } = cx;
        let may_idle = op.map != MapId(0) && lane.view.table.map_defaults(op.map).idle_ms > 0;
        if may_idle
            || op.no_touch
            || !op.spec.accepts(op.args.len())
            || !self.pending.is_empty()
            || !self.held_keys.is_empty()
            || !self.leased(lane)
        {
            return false;
        }
        let (key, now, entropy) = (first_key(op, op.args[1]), lane.view.now, lane.random());
        let steps_max = lane.short_steps_max();
        let Some(collection) =
            replica.shard.plain_collection(&mut lane.memory.arena, &key, read.kind, now, entropy)
        else {
            return false;
        };
        let is_answered = op.spec.is_short_read(&collection, op.args, steps_max)
            && (read.reply)(&collection, op.args, &mut ReplyWriter::new(out, op.proto)).is_ok();
        self.operations += u64::from(is_answered);
        lane.stats.operations += u64::from(is_answered);
        lane.stats.hits += u64::from(is_answered);
        is_answered
    }

    /// Whether a write fits in memory and on disk on all nodes that hold a replica.
    #[inline(always)]
    fn has_capacity(&self, lane: &LaneState, op: &Op<'_>) -> bool {
        let bytes = op.bytes();
        lane.fits_in_memory(bytes)
            && (lane.has_freed_memory || lane.fits_without_freeing(bytes))
            && (!lane.view.is_tight || self.fits_other_limits(lane, op))
    }

    #[cold]
    fn fits_other_limits(&self, lane: &LaneState, op: &Op<'_>) -> bool {
        let is_full = |follower: &Follower| lane.view.full.contains(&follower.node);
        self.out_of_disk(lane, op.bytes()).is_none()
            && !self.followers.iter().any(is_full)
            && !lane.view.outgrown.contains(&op.map)
    }

    /// The error for a write that does not fit.
    #[cold]
    fn capacity_error(&self, lane: &LaneState, op: &Op<'_>) -> String {
        self.out_of_disk(lane, op.bytes()).map_or_else(|| lane.view.out_of_memory(op.map), str::to_owned)
    }

    /// The error for a write if a disk with a replica of this partition has no space for it.
    fn out_of_disk(&self, lane: &LaneState, bytes: usize) -> Option<&'static str> {
        lane.view.out_of_disk(bytes, self.followers.iter().map(|follower| follower.node))
    }

    /// Runs an operation, and logs its effects. A blocking pop takes elements only from the keys that `sources` allows.
    ///
    /// # Errors
    /// Returns `Recheck` if a blocking command found nothing and may wait for its key.
    #[inline(always)]
    fn run(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        reply_to: ReplyTo,
        deadline_us: u64,
        sources: Sources,
        out: &mut Vec<u8>,
    ) -> Result<Executed, Recheck> {
        let start = out.len();
        if op.map != MapId(0) && cx.lane.view.table.is_destroyed(op.map) {
            ReplyWriter::new(out, op.proto).error(MAP_DESTROYED);
            return Ok(Executed::Done);
        }
        if op.spec.is_write() {
            if let Some(executed) = self.answer_retry(cx, op, reply_to, out) {
                return Ok(executed);
            }
            if op.spec.flags.has(Flags::DENYOOM) && !self.has_capacity(cx.lane, op) {
                if !cx.lane.has_freed_memory {
                    return Ok(Executed::Full);
                }
                ReplyWriter::new(out, op.proto).error(&self.capacity_error(cx.lane, op));
                op.exactly_once.iter().for_each(|tag| self.keep_unrecorded(cx, op, tag, &out[start..]));
                return Ok(Executed::Done);
            }
        }
        self.operations += 1;
        cx.lane.stats.operations += 1;
        let is_metered = op.spec.flags.has_any(Flags::METERED.and(Flags::TRANSACTION));
        let arena_bytes_max = if is_metered { cx.lane.arena_bytes_max() } else { u64::MAX };
        let (logged, ((lookups, hits), at_ms)) = self.with_keyspace(cx, |keys| {
            keys.arena_bytes_max = arena_bytes_max;
            let Op { args, map, proto, key_hash, large, .. } = *op;
            keys.counts_uses = !op.no_touch;
            command::execute(op.spec, Request { args, map, proto, key_hash, large, sources }, keys, out);
            (keys.lookups_and_hits(), keys.retry_at_ms())
        });
        if at_ms != 0 && op.spec.flags.has(Flags::BLOCKING) && Primary::may_wait(cx.lane, deadline_us) {
            // The command may have deleted an expired entry.
            self.account_as_housekeeping(cx, logged);
            out.truncate(start);
            return Err(Recheck { at_ms });
        }
        if op.spec.flags.has_any(Flags::READONLY.and(Flags::TRANSACTION)) {
            cx.lane.stats.hits += hits;
            cx.lane.stats.misses += lookups - hits;
        }
        Ok(self.conclude(cx, op, reply_to, logged, out, start))
    }

    /// Ends an operation that has logged `logged` effects. Releases its reply, which is `out[start..]`, or holds the
    /// reply back.
    #[inline(always)]
    fn conclude(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        reply_to: ReplyTo,
        logged: usize,
        out: &mut Vec<u8>,
        start: usize,
    ) -> Executed {
        // A write without effects is treated like a read, because running the write again does no harm.
        if logged > 0 && op.spec.is_write() {
            return self.conclude_write(cx, op, reply_to, logged, out, start);
        }
        if let Some(tag) = &op.exactly_once {
            self.keep_unrecorded(cx, op, tag, &out[start..]);
        }
        let wrote = self.account_as_one(cx, logged, ReplyTo::Nobody);
        if wrote {
            cx.replica.housekeeping.add(logged, cx.replica.last, cx.replica.commit);
        }
        let sequence = if wrote && self.stall.is_none() {
            cx.replica.last
        } else {
            self.pending_sequence(op, cx.replica)
        };
        let condition = match op.spec.flags.has(Flags::FENCED) {
            true => self.next_fence(cx),
            false => ReleaseCondition::Leases,
        };
        self.answer(cx, reply_to, Release { sequence, condition }, Some(op), out, start)
    }

    /// Like [`Primary::conclude`], for an operation that must not run again.
    #[inline(always)]
    fn conclude_write(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        reply_to: ReplyTo,
        mut logged: usize,
        out: &mut Vec<u8>,
        start: usize,
    ) -> Executed {
        if let Some(tag) = &op.exactly_once {
            logged += self.remember(cx, tag, &out[start..]);
        }
        self.account_as_one(cx, logged, reply_to);
        let release = Release { sequence: cx.replica.last, condition: ReleaseCondition::Commit };
        self.answer(cx, reply_to, release, Some(op), out, start)
    }

    /// Like [`Primary::account`], for effects that replicas must apply all at once. `by` has requested them.
    #[inline(always)]
    fn account_as_one(&mut self, cx: &mut Context<'_>, logged: usize, by: ReplyTo) -> bool {
        if logged > 1 && !cx.lane.view.config.mutation.is(Mutant::SplitOperations) {
            // Without followers the log is empty, and this does nothing.
            self.log.join_last(logged);
        }
        self.account_for(cx, logged, by)
    }

    /// The number of operations executed since this node became the primary.
    pub fn operations(&self) -> u64 {
        self.operations
    }

    /// The epoch in which this node became the primary, and the last record and the digest of its replica at that time.
    pub fn began_with(&self) -> (Epoch, Sequence, u64) {
        self.began_with
    }

    /// The number of replicas that take part in every write, including this one.
    pub fn ack_set_len(&self) -> usize {
        1 + self.followers.iter().filter(|follower| follower.is_attached()).count()
    }

    /// Whether records are kept for followers, including those that a stalled primary waits for.
    #[inline]
    fn has_subscribers(&self) -> bool {
        !self.followers.is_empty() || self.stall.is_some()
    }

    /// Number of executed effects that are not sent yet.
    pub fn unsent(&self) -> usize {
        self.log.count()
    }

    /// The last record that may be committed once the whole ack set (the in-sync replicas and attached learners) has it.
    ///
    /// - Nothing is committed on fewer than `min_copies` copies.
    /// - A cut freezes the commit position for a moment.
    /// - Commits wait until no earlier primary can still serve reads that would miss these records.
    /// - While there are eligible replicas, commits also wait for a learner that is reattaching, because its records
    ///   would otherwise have a gap.
    #[inline]
    fn commit_limit(&mut self, lane: &LaneState) -> Sequence {
        if !self.old_leases.is_empty() {
            self.drop_expired_leases(lane);
        }
        let is_awaited = |follower: &Follower| {
            !follower.is_attached()
                && (follower.holds_commits(lane.view.now.mono_us)
                    || (self.replaceable && follower.is_reattaching()))
        };
        if self.old_leases.iter().any(|old_lease| !old_lease.in_sync) || self.followers.iter().any(is_awaited)
        {
            return Sequence(0);
        }
        let limit: Sequence = match &self.stall {
            None if self.is_short(lane) => Sequence(0),
            Some(_) if !lane.view.config.mutation.is(Mutant::CommitAlone) => self.stalled_limit(lane),
            _ => Sequence::MAX,
        };
        if self.freeze.is_some() { limit.min(self.frozen_limit(lane)) } else { limit }
    }

    /// Whether an earlier primary may still serve reads under a lease from the local node. While that is so, no learner
    /// may become complete. A complete replica could be the next primary, and would commit without waiting for leases
    /// that it did not grant itself.
    pub(super) fn has_old_leases(&mut self, lane: &LaneState) -> bool {
        self.drop_expired_leases(lane);
        !self.old_leases.is_empty()
    }

    /// Drops the earlier primaries that can no longer read on a lease from the local node.
    fn drop_expired_leases(&mut self, lane: &LaneState) {
        self.old_leases.retain(|old_lease| old_lease.may_read(lane));
    }

    /// Whether fewer replicas take part in writes than the required minimum.
    #[inline]
    fn is_short(&self, lane: &LaneState) -> bool {
        self.ack_set_len() < lane.view.replicas_min()
    }

    /// Whether this node has a quorum, and holds a valid lease from every replica that must acknowledge writes. While
    /// the table lists eligible (formerly in-sync) replicas, its leases must also rule out a recovery from those.
    #[inline(always)]
    fn leased(&self, lane: &LaneState) -> bool {
        let now_us = lane.view.now.mono_us;
        let leased = self
            .followers
            .iter()
            .filter(|follower| follower.is_attached())
            .all(|follower| now_us < lane.peers.lease_until_us(follower.node))
            && (!self.replaceable || self.is_leased_against_recovery(lane));
        (leased && lane.view.sees_majority()) || lane.view.config.mutation.is(Mutant::IgnoreLease)
    }

    /// Calls `run` with the partition's keyspace. Returns the number of effects that it logged, and its result.
    #[inline(always)]
    fn with_keyspace<R>(
        &mut self,
        cx: &mut Context<'_>,
        run: impl FnOnce(&mut Keyspace<'_>) -> R,
    ) -> (usize, R) {
        let &mut Context { ref mut lane, ref mut replica, id: partition, epoch, .. } = cx;
        let entropy = lane.random();
        let context = keyspace_context(&lane.view, (partition, epoch), replica.last.next(), entropy);
        let log = if self.has_subscribers() {
            self.log.set_sharing(self.may_share(lane));
            &mut self.log
        } else {
            if !lane.lone_log.counts_only() {
                lane.lone_log.set_sharing(true);
            }
            &mut lane.lone_log
        };
        let before = log.count();
        let mut keys =
            Keyspace::new(&mut replica.shard, &mut lane.memory.arena, &mut replica.hlc, log, context);
        keys.mutation = lane.view.config.mutation;
        keys.eviction = lane.view.config.eviction;
        keys.may_expire = !lane.view.is_read_only;
        keys.stream_block_len_max = lane.view.config.stream_block_len_max;
        if let Some(notifications) = &mut lane.notifications
            && notifications.classes.is_on()
        {
            notifications.begin(partition, replica.last, before);
            keys.notifications = Some(notifications);
        }
        let result = run(&mut keys);
        lane.stats.expired += keys.expired_by_lookups();
        (log.count() - before, result)
    }

    /// Like [`Primary::account_for`], for effects that no client has requested.
    #[inline(always)]
    fn account(&mut self, cx: &mut Context<'_>, logged: usize) -> bool {
        self.account_for(cx, logged, ReplyTo::Nobody)
    }

    /// Like [`Primary::account`], for effects that change no reply: the expiry of entries, and their access times.
    fn account_as_housekeeping(&mut self, cx: &mut Context<'_>, logged: usize) {
        if self.account(cx, logged) {
            cx.replica.housekeeping.add(logged, cx.replica.last, cx.replica.commit);
        }
    }

    /// Assigns sequences to the last `logged` effects, and writes them to the journal. If no follower has to
    /// acknowledge them, they are normally committed at once. Otherwise their keys are marked as pending, so that reads
    /// wait for the commit. Returns whether there were any effects.
    #[inline(always)]
    fn account_for(&mut self, cx: &mut Context<'_>, logged: usize, by: ReplyTo) -> bool {
        if logged == 0 {
            return false;
        }
        let &mut Context { ref mut lane, ref mut replica, id, epoch, .. } = cx;
        replica.last = Sequence(replica.last.0 + logged as u64);
        let is_alone = !self.has_subscribers();
        let log = if is_alone { &mut lane.lone_log } else { &mut self.log };
        if let Some(journal) = &mut lane.journal {
            let (first, from) = (Sequence(replica.last.0 - logged as u64 + 1), log.count() - logged);
            journal.operation(id, epoch, first, log, from);
            if lane.compacting == Some(id) {
                note_shared(&mut lane.shared, log.records_since(from));
            }
        }
        if let Some(blocked) = &mut self.blocked {
            log.hashes_since(log.count() - logged).for_each(|key| blocked.note_written(key));
        }
        if let Some(backlog) = &mut replica.backlog {
            let records: &[u8] = log.records_since(log.count() - logged);
            lane.observed.appended_bytes +=
                backlog.append(&lane.view, (replica.last, logged as u64), records);
        }
        let is_committed: bool = self.followers.iter().all(|follower| !follower.is_attached())
            && self.commit_limit(lane) == Sequence::MAX;
        if lane.view.reported.writes {
            self.note_writes(lane, (id, replica), logged, by);
            if is_committed {
                self.announce(lane, (id, replica), replica.last);
            }
        }
        if is_committed {
            replica.committed(replica.last);
            self.pending.clear();
        } else if self.stall.is_none() {
            // A stalled primary logs only housekeeping.
            let log = if is_alone { &lane.lone_log } else { &self.log };
            for hash in log.hashes_since(log.count() - logged) {
                self.pending.insert(hash.unwrap_or(WHOLE_PARTITION), replica.last, replica.commit);
            }
        }
        if is_alone {
            // These records are not kept, and a tail must reach the end of the log.
            lane.lone_log.clear();
            if !replica.tail.is_empty() {
                replica.tail.trim(Sequence::MAX);
            }
        } else {
            lane.dirty(id);
        }
        true
    }

    /// The sequence that must be committed before a read of the operation's keys may be answered. If none of the keys
    /// has uncommitted writes, this is the current commit position.
    #[inline]
    fn pending_sequence(&self, op: &Op<'_>, replica: &Replica) -> Sequence {
        if self.pending.is_empty() {
            return replica.commit;
        }
        let hash = |key: &[u8]| KeyRef::new(op.map, key).hash;
        let mut keys = op.spec.keys.of(op.args).peekable();
        if keys.peek().is_some() && !op.spec.flags.has(Flags::ANY_KEY) {
            return self.pending_of(Some(keys.map(hash)), replica);
        }
        // Naming the keys of a transaction only pays if the other writes may never be committed.
        let names_keys: bool = self.stall.is_some()
            && op.spec.route == Route::Slot
            && op.spec.flags.has(Flags::TRANSACTION)
            && !op.spec.flags.has(Flags::SCRIPT)
            && !command::has_unnamed_keys(op.args);
        self.pending_of(names_keys.then(|| command::transaction_keys(op.args).map(hash)), replica)
    }

    /// Like [`Primary::pending_sequence`], for the keys with these hashes, or else for all keys.
    #[inline]
    fn pending_of(&self, hashes: Option<impl Iterator<Item = u64>>, replica: &Replica) -> Sequence {
        match hashes {
            _ if self.pending.is_empty() => replica.commit,
            Some(hashes) => hashes
                .chain([WHOLE_PARTITION])
                .filter_map(|hash| self.pending.get(hash))
                .fold(replica.commit, Sequence::max),
            None => self.stall.as_ref().map_or(replica.last, |stall| stall.written),
        }
    }
}
