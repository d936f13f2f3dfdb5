//! Moves large partitions apart, such as those of the databases 1 to 15.
//!
//! If a member is a fifth fuller than the mean, it exchanges one of its large partitions for a small partition of an emptier
//! member. The large partition moves first, which makes room for the small one. Both members keep their numbers of replicas,
//! so placement keeps the result.
//!
//! One exchange runs at a time, and only while nothing else moves. Each leaves both members clearly emptier than the fuller
//! one was, so exchanges end when the sizes stop changing.

use super::goal::Goal;
use super::memory::Plan;
use super::placement::Candidate;
use ringdove_core::ids::{NodeId, PartitionId};
use ringdove_core::table::Table;

/// A member without a memory limit gives no partition away while it holds less than this. A member with a limit gives none
/// away below a quarter of that limit either.
const BYTES_MIN: u64 = 64 << 20;
/// An exchange must lower the fullness by this fraction.
const GAIN_PART: u128 = 16;

/// Only this many of the fullest and of the emptiest members are considered, which bounds the work.
const CANDIDATES_MAX: usize = 8;

/// The move of one replica.
#[derive(Clone, Copy, Debug)]
struct Move {
    partition: PartitionId,
    from: NodeId,
    to: NodeId,
}

/// The exchange in progress.
#[derive(Debug, Default)]
pub(super) struct Exchange {
    /// The move of the large partition, which the goal contains, and the move that follows it.
    moves: Option<(Move, Move)>,
}

/// The bytes of a member relative to its weight.
fn fullness(bytes: u64, weight: u64) -> u128 {
    (u128::from(bytes) << 16) / u128::from(weight.max(1))
}

impl Exchange {
    pub(super) fn is_running(&self) -> bool {
        self.moves.is_some()
    }

    /// Adds the next move to the goal, if the table has reached the goal.
    pub(super) fn advance(&mut self, table: &Table, plan: &Plan<'_>, goal: &mut Goal) {
        self.moves.take_if(|(large, _)| !goal.of(large.partition).contains(&large.to));
        let is_reached = |id: PartitionId| {
            let (held, owners) = (&table.partitions[id.index()], goal.of(id));
            held.learners.is_empty()
                && held.isr.len() == owners.len()
                && owners.iter().all(|node| held.isr.contains(node))
        };
        let next: Option<Move> = match self.moves {
            Some((large, _)) if !is_reached(large.partition) => None,
            Some((_, small)) => {
                self.moves = None;
                Some(small).filter(|small| allows(goal, *small))
            }
            None if table.partition_ids().all(is_reached) => {
                self.moves = choose(table, plan, goal);
                self.moves.map(|(large, _)| large)
            }
            None => None,
        };
        next.into_iter().for_each(|Move { partition, from, to }| goal.substitute(partition, from, to));
    }
}

/// Whether a move is possible, and brings no two replicas into one zone.
fn allows(goal: &Goal, Move { partition, from, to }: Move) -> bool {
    let owners: &[NodeId] = goal.of(partition);
    owners.contains(&from)
        && !owners.contains(&to)
        && goal.candidates().iter().any(|member| member.node == to)
        && goal.shares_zone(partition, from, to) <= goal.shares_zone(partition, from, from)
}

/// Finds an exchange for the fullest member for which there is one.
fn choose(table: &Table, plan: &Plan<'_>, goal: &Goal) -> Option<(Move, Move)> {
    let level = |member: &Candidate| fullness(plan.held_by(member.node), member.weight.into());
    let mut members: Vec<&Candidate> = goal.candidates().iter().collect();
    members.sort_by_key(|member| level(member));
    let mean: u128 = fullness(
        members.iter().map(|it| plan.held_by(it.node)).sum(),
        members.iter().map(|it| u64::from(it.weight)).sum(),
    );
    let is_full = |member: &&&Candidate| {
        let bytes_min: u64 = plan.limit_of(member.node).map_or(BYTES_MIN, |limit| BYTES_MIN.min(limit / 4));
        level(member) > mean + mean / 5 && plan.held_by(member.node) >= bytes_min
    };
    let moves = |from: NodeId, to: NodeId| {
        table
            .partition_ids()
            .map(move |partition| Move { partition, from, to })
            .filter(|&it| allows(goal, it))
    };
    let between = |full: &Candidate, other: &Candidate| {
        let small: Move = moves(other.node, full.node).min_by_key(|it| plan.size(it.partition))?;
        let level_after = |large: &Move| {
            let moved: u64 = plan.size(large.partition).saturating_sub(plan.size(small.partition));
            let left: u128 = fullness(plan.held_by(full.node).saturating_sub(moved), full.weight.into());
            left.max(fullness(plan.held_by(other.node) + moved, other.weight.into()))
        };
        let large: Move = moves(full.node, other.node)
            .filter(|it| plan.may_move(it.partition, it.to))
            .min_by_key(level_after)?;
        (level_after(&large) < level(full) - level(full) / GAIN_PART).then_some((large, small))
    };
    // Only a partition that is large enough can help, and most members have none.
    let has_large = |full: &&&Candidate| {
        let is_large =
            |id: PartitionId| u128::from(plan.size(id)) * GAIN_PART > plan.held_by(full.node).into();
        table.partition_ids().any(|id| goal.of(id).contains(&full.node) && is_large(id))
    };
    let emptier = || members.iter().take_while(|member| level(member) <= mean).take(CANDIDATES_MAX);
    let mut fullest = members.iter().rev().filter(is_full).take(CANDIDATES_MAX).filter(has_large);
    fullest.find_map(|full| emptier().find_map(|other| between(full, other)))
}
