//! Determines which members of the directory's partition table are present. Members are recognized by their
//! directories, never by their addresses.

use super::Recovery;
use crate::node::Node;
use crate::node::directories::{Returned, Store};
use ringdove_core::ids::{Incarnation, NodeId};
use ringdove_core::mutants::Mutant;
use ringdove_core::table::{Member, Table};
use ringdove_core::time::Now;

/// When a new, empty directory appears at a member's address, wait this long for the member's real directory to return
/// elsewhere.
const EMPTIED_US: u64 = 8_000_000;
/// Like `EMPTIED_US`, for an empty directory that is not new, so that its node may have moved from another address.
const DISPLACED_US: u64 = 30_000_000;

/// The other members of a table, grouped by whether they are present.
#[derive(Debug, Default)]
pub(super) struct RollCall {
    /// How many members run, or have returned with their directories, and have checked this node's directory.
    pub present: usize,
    /// Live members of which nothing is known.
    pub missing: Vec<NodeId>,
    /// Live members whose directory was emptied or set back, or that had none and were restarted.
    pub lost: Vec<NodeId>,
    /// How many of the lost ones were replaced by a process without a directory.
    pub without_directory: usize,
    /// How many members that were down have not answered.
    pub unheard: usize,
}

impl RollCall {
    /// The live members whose data is unavailable: the missing and the lost ones.
    pub fn absent(&self) -> impl Iterator<Item = NodeId> {
        self.missing.iter().chain(&self.lost).copied()
    }
}

/// What has become of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attendance {
    Present,
    Lost { has_directory: bool },
    Unknown,
}

impl Node {
    /// Finds out which members of the directory's table are there.
    pub(super) fn roll_call(&self, now: Now, recovery: &Recovery) -> RollCall {
        let table = &recovery.latest;
        let is_own = |member: &Member| {
            self.processes().contains(&member.node)
                || member.node == self.view.me
                || table.voter_of(member.node) == self.voter()
                || self.view.config.mutation.is(Mutant::CountAddresses) && self.had_address(table, member)
        };
        let mut roll = RollCall::default();
        for member in table.members.values().filter(|member| !is_own(member)) {
            match (self.attendance_of(now, recovery, member), table.is_live(member.node)) {
                (Attendance::Present, _) => roll.present += 1,
                (Attendance::Lost { has_directory }, true) => {
                    roll.lost.push(member.node);
                    roll.without_directory += usize::from(!has_directory);
                }
                (Attendance::Unknown, true) => roll.missing.push(member.node),
                (Attendance::Unknown, false) => roll.unheard += 1,
                (Attendance::Lost { .. }, false) => {}
            }
        }
        roll
    }

    /// Used only to inject the bug [`Mutant::CountAddresses`], which recognizes members by address.
    fn had_address(&self, table: &Table, member: &Member) -> bool {
        let mut own = self.processes().iter().filter_map(|process| table.members.get(process));
        member.quic == self.member.quic || own.any(|own| own.quic == member.quic)
    }

    fn attendance_of(&self, now: Now, recovery: &Recovery, member: &Member) -> Attendance {
        let table = &recovery.latest;
        let voter = table.voter_of(member.node);
        let holder = self.holder_of(member.node).map(|(node, _)| node);
        let processes = [Some(member.node), holder, Some(self.process_of(voter))];
        if processes
            .into_iter()
            .flatten()
            .any(|node| self.has_checked(node) && !self.directories.refuses(node))
        {
            return Attendance::Present;
        }
        let newcomers = self.peers.iter().filter(|&(node, _)| self.has_checked(node));
        for (node, peer) in newcomers {
            let is_at_address = peer.quic == Some(member.quic);
            let is_out = peer.stated.is_some_and(|stated| stated.0 == 0 || recovery.home.is_in(stated));
            let has_stayed = |us: u64| now.mono_us >= peer.linked_us + us;
            let Some(other) = self.directories.of(node) else {
                if is_at_address && is_out && (!table.has_store(member.node) || has_stayed(DISPLACED_US)) {
                    return Attendance::Lost { has_directory: false };
                }
                continue;
            };
            let returned = &other.returned;
            let is_lost = match returned.incarnation {
                Incarnation(0) => {
                    let patience_us = if returned.processes.is_empty() { EMPTIED_US } else { DISPLACED_US };
                    is_at_address && is_out && has_stayed(patience_us)
                }
                // A copied directory with a newer table than this node's may hold the latest state. Only an operator
                // can tell.
                incarnation => {
                    let was_member = other.store.is_some_and(|store| store.former == Some(voter));
                    returned.is_void()
                        && incarnation.same_lineage(table.incarnation)
                        && (was_member || (is_at_address && has_stayed(EMPTIED_US)))
                        && ((incarnation, returned.version) <= (table.incarnation, table.version)
                            || other.store.is_some_and(|store| {
                                self.marks.finds_stale(node, &[], &Store { voter, ..store })
                            }))
                }
            };
            if is_lost {
                return Attendance::Lost { has_directory: true };
            }
        }
        Attendance::Unknown
    }

    /// The linked nodes that are in no cluster yet, and have returned with a member's directory that is neither a copy
    /// nor stale.
    pub(super) fn other_returned(&self) -> impl Iterator<Item = (NodeId, &Returned)> {
        let is_out = |node| self.peers.get(node).is_some_and(|peer| peer.stated == Some(Incarnation(0)));
        let others =
            self.linked_directories().filter(move |&(node, other)| is_out(node) && !other.is_refused());
        others
            .map(|(node, other)| (node, &other.returned))
            .filter(|(_, it)| it.incarnation.0 != 0 && !it.is_void())
    }
}
