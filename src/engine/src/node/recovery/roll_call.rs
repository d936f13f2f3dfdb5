//! Determines, after a restart, which members of the stored partition table are present. Members are recognized by
//! their directories, never by their addresses.

use super::{Context, Restart};
use crate::node::directories::{Directories, Store};
use crate::node::process::Process;
use ringdove_core::ids::{Incarnation, NodeId};
use ringdove_core::mutants::Mutant;
use ringdove_core::table::{Member, Table};
use ringdove_core::time::Now;

/// When a new, empty directory appears at a member's address, wait this long for the member's real directory to return
/// elsewhere.
const EMPTIED_US: u64 = 8_000_000;
/// Like `EMPTIED_US`, for a directory that has no cluster data but was used before. Its node may have moved here from
/// another address.
const DISPLACED_US: u64 = 30_000_000;

/// The other members of a table, grouped by whether they are present.
#[derive(Debug, Default)]
pub(super) struct RollCall {
    /// How many members run, or have returned with their directories, and have checked this node's directory.
    pub present: usize,
    /// Members that the table lists as live, but of which nothing is known.
    pub missing: Vec<NodeId>,
    /// Members that the table lists as live, but whose data is gone. Either their directory was emptied or set back to
    /// an older state, or they had no directory and were restarted.
    pub lost: Vec<NodeId>,
    /// How many of the lost members were replaced by a process without a directory.
    pub without_directory: usize,
    /// How many members that were down have not answered.
    pub silent_down: usize,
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

/// Used only to inject the bug [`Mutant::CountAddresses`], which recognizes members by address.
fn had_address(process: &Process, directories: &Directories, table: &Table, member: &Member) -> bool {
    let mut own = directories.processes().iter().filter_map(|process| table.members.get(process));
    member.quic == process.member().quic || own.any(|own| own.quic == member.quic)
}

impl Restart {
    /// Determines which members of the directory's table are present.
    pub(super) fn roll_call(&self, cx: Context<'_>, now: Now) -> RollCall {
        let table = &self.latest;
        let is_own = |member: &Member| {
            cx.directories.processes().contains(&member.node)
                || member.node == cx.view.me
                || table.voter_of(member.node) == cx.voting.voter()
                || cx.view.config.mutation.is(Mutant::CountAddresses)
                    && had_address(cx.process, cx.directories, table, member)
        };
        let mut roll = RollCall::default();
        for member in table.members.values().filter(|member| !is_own(member)) {
            match (self.attendance_of(cx, now, member), table.is_live(member.node)) {
                (Attendance::Present, _) => roll.present += 1,
                (Attendance::Lost { has_directory }, true) => {
                    roll.lost.push(member.node);
                    roll.without_directory += usize::from(!has_directory);
                }
                (Attendance::Unknown, true) => roll.missing.push(member.node),
                (Attendance::Unknown, false) => roll.silent_down += 1,
                (Attendance::Lost { .. }, false) => {}
            }
        }
        roll
    }

    fn attendance_of(&self, cx: Context<'_>, now: Now, member: &Member) -> Attendance {
        let table = &self.latest;
        let voter = table.voter_of(member.node);
        let holder = cx.directories.holder_of(cx.peers, member.node).map(|(node, _)| node);
        let processes =
            [Some(member.node), holder, Some(cx.voting.process_of(cx.view, cx.peers, cx.directories, voter))];
        if processes
            .into_iter()
            .flatten()
            .any(|node| cx.directories.is_checked_by(cx.peers, node) && !cx.directories.refuses(node))
        {
            return Attendance::Present;
        }
        let newcomers = cx.peers.iter().filter(|&(node, _)| cx.directories.is_checked_by(cx.peers, node));
        for (node, peer) in newcomers {
            let is_at_address = peer.quic == Some(member.quic);
            let is_out = peer.stated.is_some_and(|stated| stated.0 == 0 || self.stored.is_in(stated));
            let has_stayed = |us: u64| now.mono_us >= peer.linked_us + us;
            let Some(other) = cx.directories.of(node) else {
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
                _ => {
                    let is_stale = |store: Store| {
                        cx.directories.marks().finds_stale(node, &[], &Store { voter, ..store })
                    };
                    (other.belonged_to(voter) || (is_at_address && has_stayed(EMPTIED_US)))
                        && (other.is_outdated_copy(table)
                            || (other.is_copy(table) && other.store.is_some_and(is_stale)))
                }
            };
            if is_lost {
                return Attendance::Lost { has_directory: true };
            }
        }
        Attendance::Unknown
    }
}
