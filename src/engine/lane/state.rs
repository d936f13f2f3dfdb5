//! State that the partitions of a lane share.

use super::{Facts, Memory, Outbox, PeerFact, PeerFacts, Returns, SnapshotPace};
use crate::engine::config::EngineConfig;
use crate::engine::ids::{NodeId, PartitionId};
use crate::engine::journal::Buffer;
use crate::engine::notifications::Notifications;
use crate::engine::partition::partition_set::PartitionSet;
use crate::engine::partition::primary::{Follower, Waiter};
use crate::engine::partition::queues::Queues;
use crate::engine::partition::saving::SharedKey;
use crate::engine::record::RecordLog;
use crate::engine::stats::Stats;
use crate::engine::store::{Eviction, Shard};
use std::collections::VecDeque;

/// A node that has returned is given its partitions within this time.
const PLACED_WITHIN_US: u64 = 1_000_000;
/// A node that has ended counts as down within this time after its link has.
const DOWN_WITHIN_US: u64 = 10_000_000;

/// State that the partitions of a lane share.
pub struct LaneState {
    /// Facts that the node and its lanes share.
    pub facts: Facts,
    /// The other nodes.
    pub peers: PeerFacts,
    /// Memory of the entries.
    pub memory: Memory,
    /// Outgoing messages, reports and replies.
    pub outbox: Outbox,
    /// Counters of this lane.
    pub stats: Stats,
    /// Replies that primaries here hold back, one queue per primary.
    pub(in crate::engine) waiters: Queues<Waiter>,
    /// Effects of the current operation at a copy without followers.
    pub(in crate::engine) lone_log: RecordLog,
    /// Items for the journal, if this node has one.
    pub journal: Option<Box<Buffer>>,
    /// The partition that is being written to the journal again.
    pub(in crate::engine) rewritten: Option<PartitionId>,
    /// Keys that were given the collections of others meanwhile: the journal may lack those.
    pub(in crate::engine) shared: Vec<SharedKey>,
    /// Partitions whose copies came from other nodes and are yet to be written to the journal.
    pub(in crate::engine) unsaved: VecDeque<PartitionId>,
    /// Entries that were returned to old copies, and since when they are counted.
    restored: (u64, usize),
    /// Whether all room that could be made for the current write has been made.
    pub(in crate::engine) has_made_room: bool,
    /// Events of keys that are to be published, if any are.
    pub notifications: Option<Box<Notifications>>,
    /// Whether a replica may have been rebuilt between the partition table in force and the one before it here, without the
    /// learners of this node having been attached meanwhile.
    pub(in crate::engine) may_have_missed_rebuilds: bool,
    /// The last tick.
    pub(super) ticked_us: u64,
    /// Since when the process runs without a pause. Nothing that others failed to do before counts against them.
    pub(in crate::engine) runs_since_us: u64,
    /// Partitions with effects to send.
    pub(super) dirty: Vec<PartitionId>,
    /// Partitions whose timers have to be checked.
    pub(in crate::engine) needs_tick: PartitionSet,
    /// When snapshots may send their chunks.
    pub snapshots: SnapshotPace,
    entropy: u64,
    attempts: u64,
}

impl LaneState {
    /// How many of `wanted` entries may be returned to old copies now: many would keep clients waiting.
    pub(in crate::engine) fn entries_to_restore(&mut self, wanted: usize) -> usize {
        const PERIOD_US: u64 = 100_000;
        const PER_PERIOD_MAX: usize = 50_000;
        let now_us = self.facts.now.mono_us;
        if now_us >= self.restored.0 + PERIOD_US {
            self.restored = (now_us, 0);
        }
        let count = wanted.min(PER_PERIOD_MAX - self.restored.1);
        self.restored.1 += count;
        count
    }

    /// The state of a lane without partitions. `entropy` seeds its random numbers.
    pub fn new(me: NodeId, config: EngineConfig, entropy: u64) -> LaneState {
        LaneState {
            facts: Facts::new(me, config),
            peers: PeerFacts::default(),
            memory: Memory::new(),
            outbox: Outbox::default(),
            stats: Stats::default(),
            waiters: Queues::default(),
            lone_log: if config.keeps_journal { RecordLog::new() } else { RecordLog::counting() },
            journal: config.keeps_journal.then(Box::default),
            rewritten: None,
            shared: Vec::new(),
            unsaved: VecDeque::new(),
            restored: (0, 0),
            has_made_room: false,
            may_have_missed_rebuilds: false,
            ticked_us: 0,
            runs_since_us: 0,
            notifications: None,
            dirty: Vec::new(),
            needs_tick: PartitionSet::default(),
            snapshots: SnapshotPace::default(),
            entropy: entropy | 1,
            attempts: 0,
        }
    }

    /// The partitions are about to be replaced: these sets name some that will no longer exist.
    pub(super) fn forget_partitions(&mut self) {
        self.needs_tick = PartitionSet::default();
        self.rewritten = None;
        self.shared.clear();
        self.unsaved.clear();
        self.notifications = None;
        self.dirty.clear();
        self.snapshots.forget_partitions();
    }

    /// Writes may have been committed: their events can leave with the next flush.
    #[inline]
    pub fn look_for_events(&mut self) {
        if let Some(notifications) = &mut self.notifications {
            notifications.is_due = !notifications.is_empty();
        }
    }

    /// The next of this lane's pseudo-random numbers (SplitMix64).
    #[inline]
    pub fn random(&mut self) -> u64 {
        next_random(&mut self.entropy)
    }

    /// A number for a snapshot attempt: later ones are higher.
    pub fn next_attempt(&mut self) -> u64 {
        self.attempts = (self.attempts + 1).max(self.facts.now.mono_us);
        self.attempts
    }

    /// The partition has effects to send.
    #[inline]
    pub fn dirty(&mut self, partition: PartitionId) {
        if self.dirty.last() != Some(&partition) {
            self.dirty.push(partition);
        }
    }

    /// The partition's timers have to be checked.
    #[inline]
    pub fn mark_for_tick(&mut self, partition: PartitionId) {
        self.needs_tick.insert(partition);
    }

    /// Whether reports reach the controller, if there is one: directly, or through the majority that
    /// answers this node.
    pub fn reaches_controller(&self) -> bool {
        let linked =
            self.peers.leader.is_some_and(|leader| leader == self.facts.me || self.peers.linked(leader));
        linked || (self.facts.table.goes_by_majority() && self.facts.sees_majority())
    }

    /// Gives up a copy: its memory is freed in bounded steps.
    pub fn condemn(&mut self, shard: Shard) {
        self.memory.condemn(shard);
    }

    /// Whether another node than `learner` is expected to return with its copy of a partition. It left the in-sync set at
    /// `since_us`.
    pub fn expects_return(&self, partition: PartitionId, learner: NodeId, since_us: u64) -> bool {
        let Some(assignment) = self.facts.table.assignment(partition) else { return false };
        let (now_us, config) = (self.facts.now.mono_us, &self.facts.config);
        // It takes a moment until a node that is out of sync counts as down.
        let is_dying = |peer: &PeerFact| !peer.linked && now_us < since_us + DOWN_WITHIN_US;
        let may_return = |node: NodeId| {
            let away = self.peers.get(node).filter(|peer| !self.facts.table.is_live(node) || is_dying(peer));
            away.is_some_and(|peer| match peer.returns {
                Returns::Never => false,
                Returns::Perhaps => true,
                // It may be given other partitions.
                Returns::As { node, at_us } => {
                    node != learner
                        && (assignment.learners.contains(&node) || now_us < at_us + PLACED_WITHIN_US)
                }
            })
        };
        !assignment.former.is_empty()
            && now_us < since_us + config.rebuild_after_us
            && assignment.former.iter().any(|former| may_return(former.node))
    }

    /// Whether a write of `bytes` more fits into the memory bound.
    #[inline]
    pub fn room_for(&self, bytes: usize) -> bool {
        let (bytes, bytes_max) = (bytes as u64, self.facts.config.bytes_max);
        (bytes_max == 0 || self.memory.bytes_used() + bytes <= self.facts.bytes_writable(bytes_max))
            && self.memory.arena.bytes_left() > bytes
    }

    /// As [`LaneState::room_for`], but cleared entries that are not freed yet count, too.
    #[inline]
    pub fn room_now(&self, bytes: usize) -> bool {
        let (bytes, bytes_max) = (bytes as u64, self.facts.config.bytes_max);
        (bytes_max == 0 || self.memory.bytes_held() + bytes <= bytes_max)
            && self.memory.arena.bytes_left() > bytes
    }

    /// Bytes to evict so that `bytes` more fit, with a little room under the bound; 0 if nothing may be
    /// evicted, or if they could never fit.
    pub fn eviction_goal(&self, bytes: usize) -> u64 {
        let bytes_max = self.facts.config.bytes_max;
        let target = self.facts.bytes_writable(bytes_max) - bytes_max / 64;
        if bytes as u64 >= target || self.facts.config.eviction == Eviction::NoEviction {
            return 0;
        }
        (self.memory.bytes_used() + bytes as u64).saturating_sub(target)
    }

    /// A chunk of `sent` bytes was sent to `node`; it counts as `bytes` in the window.
    pub fn snapshot_sent(&mut self, node: NodeId, bytes: usize, sent: usize) {
        self.snapshots.sent(self.facts.now.mono_us, &self.facts.config, node, bytes, sent);
        self.stats.snapshot_bytes_sent += sent as u64;
    }

    /// Whether anything should be sent soon.
    pub fn wants_flush(&self) -> bool {
        !self.dirty.is_empty()
            || self.outbox.has_mail()
            || !self.outbox.completions.is_empty()
            || self.notifications.as_ref().is_some_and(|notifications| notifications.is_due)
    }

    /// Gives up the snapshot that a follower is sent, if there is one.
    pub fn abandon_sending(&mut self, follower: &Follower) {
        if let Some(sending) = follower.sending() {
            self.snapshots.landed(follower.node, sending.in_flight_bytes());
        }
    }
}

/// The next of a sequence of pseudo-random numbers (SplitMix64).
#[inline]
pub(in crate::engine) fn next_random(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let mut z = *state;
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}
