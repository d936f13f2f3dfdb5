//! Facts that a node and its lanes share.

use crate::engine::config::EngineConfig;
use crate::engine::database::Spread;
use crate::engine::ids::{Incarnation, MapId, NodeId, PartitionId};
use crate::engine::message::Unavailable;
use crate::engine::mutants::Mutant;
use crate::engine::op::{Failure, Fate};
use crate::engine::store::Eviction;
use crate::engine::table::{Assignment, ClusterSettings, MemberStatus, Survival, Table};
use crate::engine::time::Now;
use smallvec::SmallVec;
use std::fmt::Write as _;
use std::sync::Arc;

/// Facts that a node and its lanes share: the node sends changes to the lanes.
#[derive(Clone)]
pub struct Facts {
    /// This node.
    pub me: NodeId,
    /// The time of the call being served.
    pub now: Now,
    /// Limits and timeouts.
    pub config: EngineConfig,
    /// The partition table in force.
    pub table: Arc<Table>,
    /// Until when this node may assume that the majority that it needs answers it.
    pub majority_until_us: u64,
    /// When the set of live members last changed.
    pub live_since_us: u64,
    /// The other nodes whose memory is full.
    pub full: SmallVec<[NodeId; 4]>,
    /// The databases here that no other node would have room for.
    pub outgrown: SmallVec<[MapId; 2]>,
    /// The earlier processes that have used this node's data folder: they have ended.
    pub processes: Arc<[NodeId]>,
    /// Whether the disk with the data folder is full.
    pub is_disk_full: bool,
    /// The longest write for which that disk has room; `None` if it has room for any.
    pub disk_room_bytes: Option<u64>,
    /// The other nodes whose disks are full, each with the time until which that counts unless it says so again.
    pub full_disks: SmallVec<[(NodeId, u64); 2]>,
    /// Whether any of these may keep a write from finding room.
    pub is_tight: bool,
    copies_min: usize,
    /// One part in this many of the memory is kept free for the copies of a lost node.
    reserved_part: u64,
}

impl Facts {
    /// The facts of a node that doesn't know any other node yet.
    pub fn new(me: NodeId, config: EngineConfig) -> Facts {
        let settings =
            ClusterSettings { partitions: 1, replicas: 1, min_copies: 1, survival: Survival::Auto };
        Facts {
            me,
            now: Now::default(),
            config,
            table: Arc::new(Table::new(Incarnation(0), settings)),
            majority_until_us: u64::MAX,
            live_since_us: 0,
            full: SmallVec::new(),
            outgrown: SmallVec::new(),
            processes: Arc::new([]),
            is_disk_full: false,
            disk_room_bytes: None,
            full_disks: SmallVec::new(),
            is_tight: false,
            copies_min: 1,
            reserved_part: u64::MAX,
        }
    }

    /// Replaces the table in force, and returns the one before.
    pub fn set_table(&mut self, table: Arc<Table>) -> Arc<Table> {
        let before = std::mem::replace(&mut self.table, table);
        self.copies_min = self.table.copies_needed();
        let owners = self.table.owners().count();
        let takes_over = owners > usize::from(self.table.settings.replicas);
        self.reserved_part = if takes_over { owners as u64 } else { u64::MAX };
        before
    }

    /// Copies everything from the node's facts but the time and the table, which are set separately.
    pub fn learn(&mut self, others: &Facts) {
        self.config = others.config;
        self.majority_until_us = others.majority_until_us;
        self.live_since_us = others.live_since_us;
        self.full.clone_from(&others.full);
        self.outgrown.clone_from(&others.outgrown);
        self.processes.clone_from(&others.processes);
        self.is_disk_full = others.is_disk_full;
        self.disk_room_bytes = others.disk_room_bytes;
        self.full_disks.clone_from(&others.full_disks);
        let is_disk_tight =
            self.is_disk_full || self.disk_room_bytes.is_some() || !self.full_disks.is_empty();
        self.is_tight = !self.full.is_empty() || !self.outgrown.is_empty() || is_disk_tight;
    }

    /// Copies that a write needs, by the table in force.
    #[inline]
    pub fn copies_min(&self) -> usize {
        self.copies_min
    }

    /// The error for a client whose operation on a partition did not run.
    pub fn refusal(&self, partition: PartitionId, reason: Unavailable) -> Failure {
        let error = match reason {
            Unavailable::NoPrimary if !self.sees_majority() => {
                "CLUSTERDOWN No majority of the cluster's members answers this node"
            }
            Unavailable::NoPrimary if self.table.is_dead(partition) => {
                "CLUSTERDOWN This key's partition is offline: no live node has all of its data. If the nodes that had it \
                 are gone for good, see `ringdove accept-loss --help`"
            }
            Unavailable::NoPrimary if self.is_led_here(partition) => {
                "CLUSTERDOWN The other nodes with a copy of this key don't answer, and are not replaced yet"
            }
            _ => reason.resp_error(),
        };
        Failure { fate: Fate::NotRun(reason), error }
    }

    /// Whether the table in force names this node as a partition's primary.
    fn is_led_here(&self, partition: PartitionId) -> bool {
        self.table.assignment(partition).is_some_and(|assignment| assignment.primary == self.me)
    }

    /// Whether a majority of the members answered within the time of a lease, if one is needed. Without
    /// it this node acknowledges and reads nothing, whatever copies it has.
    #[inline]
    pub fn sees_majority(&self) -> bool {
        self.now.mono_us < self.majority_until_us
    }

    /// Whether this node has been without the majority that it needs for longer than `minority_timeout_us`. New
    /// members get the time of a lease to answer first.
    pub fn in_minority(&self) -> bool {
        let until_us = self.majority_until_us.max(self.live_since_us + self.config.peers.lease_us);
        self.now.mono_us >= until_us.saturating_add(self.config.minority_timeout_us)
    }

    /// How long operations wait now.
    pub fn present_timeout_us(&self) -> u64 {
        if self.in_minority() { self.config.minority_timeout_us } else { self.config.op_timeout_us }
    }

    /// The deadline of an operation that arrives now.
    #[inline]
    pub fn next_deadline_us(&self) -> u64 {
        self.now.mono_us + self.config.op_timeout_us
    }

    /// Until when an operation with this deadline waits for its key: the rest of the time is for answering it.
    #[inline]
    pub fn waits_until_us(&self, deadline_us: u64) -> u64 {
        deadline_us.saturating_sub(self.config.op_timeout_us)
    }

    /// Whether an operation has waited long enough.
    pub fn is_overdue(&self, deadline_us: u64) -> bool {
        let waited_us = (self.now.mono_us + self.config.op_timeout_us).saturating_sub(deadline_us);
        self.now.mono_us >= deadline_us || waited_us >= self.present_timeout_us()
    }

    /// Whether the table lists the full number of complete copies on live nodes, so that one here is
    /// superfluous. A node that was away and isn't listed as up still counts itself: it is running.
    pub fn enough_copies(&self, assignment: &Assignment) -> bool {
        // Until the ends of this node's earlier processes are noticed, those of others may not be noticed either.
        if assignment.isr.iter().any(|node| self.processes.contains(node)) {
            return false;
        }
        let live = assignment.isr.iter().filter(|&&node| self.table.is_live(node)).count();
        let members = self.table.members.values();
        let up = members.filter(|member| member.weight > 0 && member.status == MemberStatus::Up).count();
        let me_up = self.table.members.get(&self.me).is_some_and(|me| me.status == MemberStatus::Up);
        live >= usize::from(self.table.settings.replicas).min(up + usize::from(!me_up))
    }

    /// Bytes, of its memory bound, up to which a node accepts writes. With more members than copies, each keeps room
    /// for its share of what another one holds: when a node is lost, its copies are rebuilt on the others. If any key
    /// may be evicted, nothing is reserved: room is made when it is needed.
    #[inline]
    pub fn bytes_writable(&self, bytes_max: u64) -> u64 {
        if self.config.eviction == Eviction::AllKeysLru || self.config.mutation.is(Mutant::NoReserve) {
            return bytes_max;
        }
        bytes_max - bytes_max / self.reserved_part
    }

    /// The error for a write of this many bytes if this node's disk or that of one of the `followers` has no room for it,
    /// without the leading `-`.
    pub fn out_of_disk(
        &self,
        bytes: usize,
        mut followers: impl Iterator<Item = NodeId>,
    ) -> Option<&'static str> {
        if self.is_disk_full || self.disk_room_bytes.is_some_and(|room| bytes as u64 > room) {
            return Some(
                "MISCONF The disk with the data folder is full: only commands that need no room are executed. Free some \
                 room there; writes then continue by themselves",
            );
        }
        followers.any(|follower| self.full_disks.iter().any(|(node, _)| *node == follower)).then_some(
            "MISCONF The disk with the data folder is full on a node with a replica of this key: only commands that need \
             no room are executed. Free some room there; writes then continue by themselves",
        )
    }

    /// The error for a write to this map that finds no memory, without the leading `-`.
    pub fn out_of_memory(&self, map: MapId) -> String {
        if self.outgrown.contains(&map) {
            return format!(
                "OOM database {} has outgrown its node: no other one has room for it if this one is lost. Delete keys, \
                 raise maxmemory on all nodes, or use database 0 for a part of them",
                self.table.places.number_of(map).unwrap_or_default()
            );
        }
        let mut error = "OOM command not allowed when used memory > 'maxmemory'.".to_owned();
        let (bytes_max, part) = (self.config.bytes_max, self.reserved_part);
        if self.bytes_writable(bytes_max) < bytes_max {
            // Writing to a string doesn't fail.
            let _ = write!(
                error,
                " Writes may fill {}/{part} of it: the rest is for the copies of a node that is lost.",
                part - 1
            );
        }
        let spread = Spread { map, partitions: self.table.settings.partitions };
        if let Some(number) = self.table.places.number_of(map)
            && spread.together().is_some()
        {
            let _ =
                write!(error, " All of database {number} is kept on this node: more nodes give it no room.");
        }
        error
    }
}
