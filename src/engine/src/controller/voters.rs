//! The choice of Raft voters.

use ringdove_core::ids::{NodeId, VoterId};
use ringdove_core::table::{Member, MemberStatus, Table};
use std::collections::BTreeSet;

/// The voters that Raft should have, given the `current` ones, the members that answer (`live`), and the absent
/// voters that are `expected` back with their data directories.
///
/// The rules:
/// - There is one voter below three members, three from three members on, and five from five on.
/// - Current voters that are live or expected are kept, in the order of `current` (list the leader first). A lost
///   voter is replaced if another member is available.
/// - Members with a data directory replace voters without one.
/// - Deaths never shrink the set below three, and deaths of voters with a directory never shrink it at all.
///   Graceful leaves may shrink it.
/// - A set is never chosen unless a majority of it answers, because an absent voter may be the one that is needed.
/// - The result is never empty if `current` isn't.
pub fn voters(
    table: &Table,
    current: &[NodeId],
    live: impl Fn(NodeId) -> bool,
    expected: impl Fn(NodeId) -> bool,
) -> Vec<NodeId> {
    let with = |status| table.members.values().filter(move |member| member.status == status);
    let up = with(MemberStatus::Up).count();
    // Members that left gracefully no longer count. Dead ones do, as long as the partition table lists them.
    let down = with(MemberStatus::Down).filter(|member| !table.has_successor(member.node));
    let stayed = up + down.map(|member| table.voter_of(member.node)).collect::<BTreeSet<VoterId>>().len();
    let mut target = quorum_size(up);
    if table.ever_three {
        target = target.max(quorum_size(stayed).min(3));
    }
    if current.iter().any(|&node| table.has_store(node) && !table.is_live(node)) {
        target = target.max(quorum_size(stayed).min(quorum_size(current.len())));
    }

    let able = |node: NodeId| {
        live(node) && table.members.get(&node).is_some_and(|member| member.status == MemberStatus::Up)
    };
    let mut chosen: Vec<NodeId> =
        current.iter().copied().filter(|&node| able(node) || expected(node)).collect();
    // Only voters with a directory can elect a leader after an outage.
    chosen.sort_by_key(|&node| !table.has_store(node));
    let with_store = chosen.iter().filter(|&&node| table.has_store(node)).count();
    let spare = table.stores.of.keys().filter(|node| able(**node) && !chosen.contains(node)).count();
    chosen.truncate(target.saturating_sub(spare).max(with_store).min(target));

    let mut zones: BTreeSet<&str> =
        chosen.iter().filter_map(|node| zone_of(table.members.get(node)?)).collect();
    while chosen.len() < target {
        // Prefer members with a directory, then zones without a voter, then witnesses (members of weight 0), which
        // exist only to vote.
        let next = table
            .members
            .values()
            .filter(|member| able(member.node) && !chosen.contains(&member.node))
            .min_by_key(|member| {
                let crowded = zone_of(member).is_some_and(|zone| zones.contains(zone));
                (!table.has_store(member.node), crowded, member.weight > 0, member.node)
            });
        let Some(member) = next else { break };
        zones.extend(zone_of(member));
        chosen.push(member.node);
    }

    // No live member can replace the remaining voters. Keep them although they are down: removing
    // them would shrink the quorum.
    let is_staying =
        |node: &NodeId| table.members.get(node).is_some_and(|member| member.status != MemberStatus::Leaving);
    for &node in current.iter().filter(|node| is_staying(node)) {
        if chosen.len() < target && !chosen.contains(&node) {
            chosen.push(node);
        }
    }
    if chosen.len().is_multiple_of(2) {
        // Keep the number of voters odd. Two voters are worse than one, because the loss of either stops Raft.
        chosen.pop();
    }
    let answering = chosen.iter().filter(|&&node| able(node)).count();
    if answering * 2 > chosen.len() { chosen } else { current.to_vec() }
}

/// Returns a message for operators if `table` lists too few live voters. Returns `None` if there are enough, or if no
/// member has a data directory.
pub fn pending_voters(table: &Table) -> Option<String> {
    if table.stores.of.is_empty() {
        return None;
    }
    let is_up = |member: &Member| member.status == MemberStatus::Up;
    let voters = &table.stores.voters;
    let voting = voters.iter().filter(|&&voter| table.member_of(voter).is_some_and(is_up)).count();
    let up = table.members.values().filter(|member| is_up(member)).count();
    // With an even number of members, one member doesn't vote, except to replace a voter that is down.
    let wanted = quorum_size(up).max(voters.len()).min(up);
    (voting < wanted)
        .then(|| format!("only {voting} of the {wanted} members that should vote are voters so far"))
}

fn quorum_size(members: usize) -> usize {
    match members {
        0..3 => 1,
        3..5 => 3,
        _ => 5,
    }
}

fn zone_of(member: &Member) -> Option<&str> {
    member.zone.as_deref()
}
