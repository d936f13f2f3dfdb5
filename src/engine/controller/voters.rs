//! The choice of Raft voters, and which node may continue without a majority of them.

use crate::engine::ids::{Epoch, NodeId};
use crate::engine::table::{Assignment, Member, MemberStatus, Survival, Table};
use std::collections::BTreeSet;

/// The voters that Raft should have, given the `current` ones and the members that answer (`live`).
///
/// One voter below three members, three from three, five from five. Current voters that live are kept, in the order
/// of `current` (name the leader first); lost ones are replaced when another member can replace them. Deaths never
/// shrink the set below three; graceful leaves may. A set without an answering majority is never chosen: an absent
/// voter may be the one that is needed. Never empty if `current` isn't.
pub fn voters(table: &Table, current: &[NodeId], live: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
    let with = |status| table.members.values().filter(move |member| member.status == status);
    let up = with(MemberStatus::Up).count();
    let stayed = up + with(MemberStatus::Down).count();
    // Members that left gracefully no longer count. Dead ones do, as long as the partition table lists them.
    let target = match table.ever_three {
        true => quorum_size(up).max(quorum_size(stayed).min(3)),
        false => quorum_size(up),
    };

    let able = |node: NodeId| {
        live(node) && table.members.get(&node).is_some_and(|member| member.status == MemberStatus::Up)
    };
    let mut chosen: Vec<NodeId> = current.iter().copied().filter(|&node| able(node)).take(target).collect();

    let mut zones: BTreeSet<&str> =
        chosen.iter().filter_map(|node| zone_of(table.members.get(node)?)).collect();
    while chosen.len() < target {
        // Prefer zones without a voter; among those witnesses, which exist to vote.
        let next = table
            .members
            .values()
            .filter(|member| able(member.node) && !chosen.contains(&member.node))
            .min_by_key(|member| {
                let crowded = zone_of(member).is_some_and(|zone| zones.contains(zone));
                (crowded, member.weight > 0, member.node)
            });
        let Some(member) = next else { break };
        zones.extend(zone_of(member));
        chosen.push(member.node);
    }

    // No live member can replace the remaining voters. Keep them although they are down: removing
    // them would shrink the quorum.
    let dead_weight =
        |node: &NodeId| table.members.get(node).is_some_and(|member| member.status != MemberStatus::Leaving);
    for &node in current.iter().filter(|node| dead_weight(node)) {
        if chosen.len() >= target {
            break;
        }
        if !chosen.contains(&node) {
            chosen.push(node);
        }
    }
    if chosen.len().is_multiple_of(2) {
        // Two voters are worse than one: the loss of either stops both.
        chosen.pop();
    }
    let answering = chosen.iter().filter(|&&node| able(node)).count();
    if answering * 2 > chosen.len() { chosen } else { current.to_vec() }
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

/// Whether `me`, cut off from the voters, may start a new incarnation of the cluster on its own.
/// `alive` is gossip's opinion or a live link; a member that `may_return` has a data folder.
///
/// With [`Survival::Auto`] this is the rule for small clusters. Two nodes can't both survive the loss of either and
/// rule out a split, so while there were never three, the survivor continues. Its copies must be complete, because
/// data that only the other node holds is given up; unless there is only one copy of everything in any case, and
/// that data has ended with the other node's process.
///
/// With [`Survival::Takeover`] the rule holds for larger clusters, too, once a single member is left of two. Where
/// several members were lost, the others continue together: see `Node::tick_availability`.
pub fn may_take_over(
    table: &Table,
    me: NodeId,
    alive: impl Fn(NodeId) -> bool,
    may_return: impl Fn(NodeId) -> bool,
) -> bool {
    let able = |member: &Member| member.status != MemberStatus::Down && member.weight > 0;
    if !table.members.get(&me).is_some_and(able) {
        return false;
    }
    let may_be_large = match table.settings.survival {
        Survival::Majority => return false,
        Survival::Auto => false,
        Survival::Takeover => true,
    };
    let others = table.members.values().filter(|member| member.node != me);
    let mut live = others.filter(|member| member.status != MemberStatus::Down);
    let alone = match (live.next(), live.next()) {
        (Some(other), None) => !alive(other.node),
        _ => false,
    };
    let is_lost =
        |held: &Assignment| table.settings.replicas < 2 && !held.isr.iter().copied().any(&may_return);
    let complete =
        table.partitions.iter().all(|held| held.epoch == Epoch(0) || held.isr.contains(&me) || is_lost(held));
    (may_be_large || !table.ever_three) && alone && complete
}
