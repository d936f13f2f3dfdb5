//! Placement: which node should hold which partition. A pure function of the members and of the previous owners.
//!
//! The rules, in order of priority:
//! 1. Two replicas of a partition are never on one node, nor in one zone if there are enough zones.
//! 2. A node's numbers of replicas and of primaries are its exact share by weight, rounded down or up.
//! 3. A node keeps its replicas unless it exceeds its share. A join therefore moves only the new node's share, and a
//!    death moves only the dead node's replicas.
//! 4. All pairs of nodes have about the same number of partitions in common, so that a dead node's load is spread
//!    evenly over the others.
//! 5. When a cluster with two replicas gets its third node, each primary gets a single follower, so that its records share
//!    batches. Only primaries change for this rule.
//! 6. New replicas go where a hash ring prefers them (Karger et al., "Consistent Hashing and Random Trees", 1997), so
//!    that a new cluster gets the same placement on whichever node it is computed.

mod direction;
mod ring;
mod share;
#[cfg(test)]
mod tests;

use ring::Ring;
use ringdove_core::ids::NodeId;
use ringdove_core::small_map::SmallMap;
use ringdove_core::table::Table;
use share::{apportion, shares};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A member that may hold partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The node.
    pub node: NodeId,
    /// The node's share of the replicas, relative to other nodes. A node of weight 0 holds no replicas.
    pub weight: u16,
    /// Failure domain. A node without a zone counts as a zone of its own.
    pub zone: Option<String>,
}

/// The members that are given partitions: those that are `Up` and have a weight.
pub fn candidates(table: &Table) -> Vec<Candidate> {
    table
        .owners()
        .map(|member| Candidate { node: member.node, weight: member.weight, zone: member.zone.clone() })
        .collect()
}

/// Returns the desired owners of each partition, with the primary first. Each partition gets `replicas` owners, or
/// all candidates if there are not that many.
///
/// `previous` lists the nodes that hold each partition now, the primary first, learners included. It may be shorter
/// than `partitions`, name nodes that are not members, and name more nodes than `replicas`. The function is
/// idempotent: passing its result as `previous` gives the same result.
pub fn desired(
    members: &[Candidate],
    partitions: usize,
    replicas: usize,
    previous: &[Vec<NodeId>],
) -> Vec<Vec<NodeId>> {
    let mut nodes: Vec<&Candidate> = members.iter().filter(|member| member.weight > 0).collect();
    nodes.sort_by_key(|member| member.node);
    nodes.dedup_by_key(|member| member.node);
    let replicas = replicas.min(nodes.len());
    if replicas == 0 {
        return vec![Vec::new(); partitions];
    }
    let mut layout = Layout::new(&nodes, partitions, replicas);
    layout.keep(previous);
    layout.set_quotas();
    layout.fill();
    layout.level();
    layout.appoint(previous);
    let mut owners: Vec<Vec<NodeId>> = layout.owners();
    direction::align(&mut owners, &nodes, previous);
    owners
}

/// In larger clusters, placement does not count the partitions that each pair of nodes shares, because hashing
/// spreads them evenly enough.
const PAIRED_NODES_MAX: usize = 1_024;
/// Maximum number of preferred nodes that the ring supplies for a partition. If none of them fits, all nodes are
/// considered.
const PREFERENCE_MAX: usize = 32;
/// The maximum number of replicas compared when choosing the one that a node gives up. Comparing all would give
/// slightly better results, but be much slower with many partitions.
const CHOICE_MAX: usize = 64;
/// Counts are multiplied by this before they are divided by a node's weight, to compare them as integers.
const PAIR_PARTS: u64 = 1_024;

/// An index into `Layout::nodes`.
type Node = usize;

struct Layout<'a> {
    nodes: &'a [&'a Candidate],
    replicas: usize,
    /// The failure domain of each node: its zone if there are enough zones, otherwise the node itself. Two replicas of
    /// a partition never share a domain.
    domain: Vec<usize>,
    domain_count: usize,
    /// The zone of each node. Replicas of a partition share a zone only if that is unavoidable.
    zone: Vec<usize>,
    /// The owners of each partition.
    sets: Vec<Vec<Node>>,
    /// The partitions of each node.
    held: Vec<BTreeSet<usize>>,
    /// For each node, the partitions of which it has a surplus replica. Giving it such a partition needs no copy.
    surplus: Vec<Vec<usize>>,
    /// Partitions in common, for each pair of nodes; empty beyond [`PAIRED_NODES_MAX`].
    pairs: Vec<u16>,
    /// The number of replicas that each node should hold.
    quota: Vec<usize>,
    /// The primary of each partition, once appointed.
    primary: Vec<Option<Node>>,
}

impl<'a> Layout<'a> {
    fn new(nodes: &'a [&'a Candidate], partitions: usize, replicas: usize) -> Layout<'a> {
        let mut names: BTreeMap<&str, usize> = BTreeMap::new();
        let mut count = 0;
        let zone: Vec<usize> = nodes
            .iter()
            .map(|member| {
                let fresh = count;
                let zone = match &member.zone {
                    Some(name) => *names.entry(name).or_insert(fresh),
                    None => fresh,
                };
                count += usize::from(zone == fresh);
                zone
            })
            .collect();
        let (domain, domain_count) =
            if count >= replicas { (zone.clone(), count) } else { ((0..nodes.len()).collect(), nodes.len()) };
        let paired = if nodes.len() <= PAIRED_NODES_MAX { nodes.len() * nodes.len() } else { 0 };
        Layout {
            nodes,
            replicas,
            domain,
            domain_count,
            zone,
            sets: vec![Vec::with_capacity(replicas); partitions],
            held: vec![BTreeSet::new(); nodes.len()],
            surplus: vec![Vec::new(); nodes.len()],
            pairs: vec![0; paired],
            quota: vec![0; nodes.len()],
            primary: vec![None; partitions],
        }
    }

    fn add(&mut self, partition: usize, node: Node) {
        for index in 0..self.sets[partition].len() {
            self.count_pair(node, self.sets[partition][index], 1);
        }
        self.sets[partition].push(node);
        self.held[node].insert(partition);
    }

    fn remove(&mut self, partition: usize, node: Node) {
        self.sets[partition].retain(|&other| other != node);
        self.held[node].remove(&partition);
        for index in 0..self.sets[partition].len() {
            self.count_pair(node, self.sets[partition][index], -1);
        }
    }

    fn count_pair(&mut self, a: Node, b: Node, by: i16) {
        if !self.pairs.is_empty() {
            let width = self.nodes.len();
            for at in [a * width + b, b * width + a] {
                self.pairs[at] = self.pairs[at].saturating_add_signed(by);
            }
        }
    }

    /// The number of partitions that `node` has in common with each owner of `partition`, summed and divided by the
    /// weight of `node`. The owner `without` is not counted.
    fn crowding(&self, partition: usize, node: Node, without: Option<Node>) -> u64 {
        if self.pairs.is_empty() {
            return 0;
        }
        let common: u64 = self.sets[partition]
            .iter()
            .filter(|&&owner| Some(owner) != without)
            .map(|&owner| u64::from(self.pairs[owner * self.nodes.len() + node]))
            .sum();
        common * PAIR_PARTS / u64::from(self.nodes[node].weight)
    }

    /// Whether `node` may hold a replica of the partition, assuming that the replica on `without` is removed.
    fn fits(&self, partition: usize, node: Node, without: Option<Node>) -> bool {
        self.sets[partition]
            .iter()
            .filter(|&&owner| Some(owner) != without)
            .all(|&owner| owner != node && self.domain[owner] != self.domain[node])
    }

    /// How many owners of a partition share the zone of `node`.
    fn neighbours(&self, partition: usize, node: Node) -> usize {
        self.sets[partition].iter().filter(|&&owner| self.zone[owner] == self.zone[node]).count()
    }

    fn has_capacity(&self, node: Node) -> bool {
        self.held[node].len() < self.quota[node]
    }

    /// A node's number of replicas relative to its weight, scaled to an integer.
    fn fullness(&self, node: Node) -> u64 {
        self.held[node].len() as u64 * PAIR_PARTS / u64::from(self.nodes[node].weight)
    }

    /// Starts with the previous owners. If a partition has too many, it loses the replicas on the fullest nodes.
    fn keep(&mut self, previous: &[Vec<NodeId>]) {
        let index: SmallMap<NodeId, Node> =
            self.nodes.iter().enumerate().map(|(index, member)| (member.node, index)).collect();
        for (partition, owners) in previous.iter().take(self.sets.len()).enumerate() {
            for node in owners.iter().filter_map(|owner| index.get(owner)) {
                if self.fits(partition, *node, None) {
                    self.add(partition, *node);
                }
            }
        }
        for partition in 0..self.sets.len() {
            while self.sets[partition].len() > self.replicas {
                // Of equally full nodes, drop the one listed last, whose replica is the least complete.
                let fullest = self.sets[partition].iter().copied().max_by_key(|&node| self.fullness(node));
                let Some(node) = fullest else { break };
                self.remove(partition, node);
                self.surplus[node].push(partition);
            }
        }
    }

    /// Divides the replicas among the domains by weight, and then among the nodes of each domain.
    fn set_quotas(&mut self) {
        let partitions = self.sets.len();
        let mut members = vec![Vec::new(); self.domain_count];
        for (node, &domain) in self.domain.iter().enumerate() {
            members[domain].push(node);
        }
        let weight = |node: Node| u64::from(self.nodes[node].weight);
        let weights: Vec<u64> =
            members.iter().map(|nodes| nodes.iter().map(|&node| weight(node)).sum()).collect();
        let held: Vec<usize> =
            members.iter().map(|nodes| nodes.iter().map(|&node| self.held[node].len()).sum()).collect();
        let caps = vec![partitions; self.domain_count];
        let total = partitions * self.replicas;
        let due = apportion(total, &shares(total, &weights, &caps), &held, &caps);
        for (nodes, due) in members.iter().zip(due) {
            let weights: Vec<u64> = nodes.iter().map(|&node| weight(node)).collect();
            let held: Vec<usize> = nodes.iter().map(|&node| self.held[node].len()).collect();
            let caps = vec![partitions; nodes.len()];
            let quotas = apportion(due, &shares(due, &weights, &caps), &held, &caps);
            for (&node, quota) in nodes.iter().zip(quotas) {
                self.quota[node] = quota;
            }
        }
    }

    /// Places the missing replicas of every partition.
    fn fill(&mut self) {
        if self.sets.iter().all(|set| set.len() >= self.replicas) {
            return;
        }
        let ring = Ring::new(self.nodes);
        let weights: Vec<u64> = self.nodes.iter().map(|member| member.weight.into()).collect();
        let total_weight: u64 = weights.iter().sum();
        let mut firsts = vec![0usize; self.nodes.len()];
        for partition in 0..self.sets.len() {
            if self.sets[partition].len() >= self.replicas {
                continue;
            }
            let preference = ring.walk(partition, PREFERENCE_MAX);
            if self.sets[partition].is_empty() {
                let first_max =
                    |node: Node| (self.sets.len() as u64 * weights[node]).div_ceil(total_weight) as usize;
                let first = preference
                    .iter()
                    .copied()
                    .find(|&node| self.has_capacity(node) && firsts[node] < first_max(node))
                    .or_else(|| self.choose(partition, &preference));
                if let Some(node) = first {
                    firsts[node] += 1;
                    self.primary[partition] = Some(node);
                    self.add(partition, node);
                }
            }
            while self.sets[partition].len() < self.replicas {
                let Some(node) = self.choose(partition, &preference) else { break };
                self.add(partition, node);
            }
        }
    }

    /// Chooses the node for one more replica. The first choice is a preferred node below its quota, the second is
    /// any node below its quota, and the last is any node that fits.
    fn choose(&self, partition: usize, preference: &[Node]) -> Option<Node> {
        let open = |node: &Node| self.fits(partition, *node, None);
        let cost = |node: &Node| (self.neighbours(partition, *node), self.crowding(partition, *node, None));
        let below_quota = |node: &Node| open(node) && self.has_capacity(*node);
        let all = 0..self.nodes.len();
        preference
            .iter()
            .copied()
            .filter(below_quota)
            .min_by_key(cost)
            .or_else(|| all.clone().filter(below_quota).min_by_key(cost))
            .or_else(|| {
                all.filter(open).min_by_key(|&node| (self.neighbours(partition, node), self.fullness(node)))
            })
    }

    /// Moves replicas from nodes above their quota to nodes below their quota.
    fn level(&mut self) {
        let mut primaries = vec![0usize; self.nodes.len()];
        let partitions = self.sets.len() as u64;
        let total_weight: u64 = self.nodes.iter().map(|member| u64::from(member.weight)).sum();
        // The first node in a partition's list of owners counts as its primary. A node with too many primaries prefers
        // to give up replicas of which it is the primary.
        for set in &self.sets {
            if let Some(&first) = set.first() {
                primaries[first] += 1;
            }
        }
        for (node, primaries) in primaries.iter_mut().enumerate() {
            let primaries_max =
                (partitions * u64::from(self.nodes[node].weight)).div_ceil(total_weight) as usize;
            let (mut start, mut passed) = (0, vec![0usize; self.nodes.len()]);
            while self.held[node].len() > self.quota[node] {
                let as_primary = *primaries > primaries_max;
                let mut takers: Vec<Node> =
                    (0..self.nodes.len()).filter(|&other| self.has_capacity(other)).collect();
                takers.sort_by_key(|&other| self.fullness(other));
                let without_copy =
                    takers.iter().find_map(|&to| Some((self.next_surplus(node, to, &mut passed[to])?, to)));
                match without_copy.or_else(|| self.best_move(node, &takers, as_primary, start)) {
                    Some((partition, to)) => {
                        start = partition;
                        if self.sets[partition].first() == Some(&node) {
                            // The count may already be zero, because primaries were counted before any moves. An
                            // earlier move may have put `node` at the front of this partition's list.
                            *primaries = primaries.saturating_sub(1);
                        }
                        self.remove(partition, node);
                        self.add(partition, to);
                    }
                    None if self.shift(node) => {}
                    None => break,
                }
            }
        }
    }

    /// The next partition that `node` can give to `to` without a copy, and without putting more of its replicas into one
    /// zone. `passed` counts the surplus replicas of `to` that earlier calls have examined.
    fn next_surplus(&self, node: Node, to: Node, passed: &mut usize) -> Option<usize> {
        self.surplus[to][*passed..].iter().copied().find(|&partition| {
            *passed += 1;
            self.held[node].contains(&partition)
                && self.fits(partition, to, Some(node))
                && (self.zone[to] == self.zone[node]
                    || self.neighbours(partition, to) < self.neighbours(partition, node))
        })
    }

    /// The partition that `node` should give up, searched from `start` on, and the first of `takers` that can get one.
    fn best_move(
        &self,
        node: Node,
        takers: &[Node],
        as_primary: bool,
        start: usize,
    ) -> Option<(usize, Node)> {
        takers.iter().find_map(|&to| {
            let around = self.held[node].range(start..).chain(self.held[node].range(..start));
            around
                .copied()
                .filter(|&partition| self.fits(partition, to, Some(node)))
                .take(CHOICE_MAX)
                .min_by_key(|&partition| {
                    let is_primary = self.sets[partition].first() == Some(&node);
                    let crowding = self.crowding(partition, to, Some(node));
                    (self.neighbours(partition, to), is_primary != as_primary, crowding)
                })
                .map(|partition| (partition, to))
        })
    }

    /// Moves one replica off `node` along a chain of full nodes, each of which passes another replica on, until a node
    /// below its quota is reached. Returns whether there was such a chain.
    fn shift(&mut self, node: Node) -> bool {
        let mut from: Vec<Option<(Node, usize)>> = vec![None; self.nodes.len()];
        let mut reached = vec![false; self.nodes.len()];
        reached[node] = true;
        let mut queue = VecDeque::from([node]);
        while let Some(giver) = queue.pop_front() {
            for &partition in &self.held[giver] {
                for taker in 0..self.nodes.len() {
                    if reached[taker] || !self.fits(partition, taker, Some(giver)) {
                        continue;
                    }
                    reached[taker] = true;
                    from[taker] = Some((giver, partition));
                    if self.has_capacity(taker) {
                        return self.shift_along(&from, taker);
                    }
                    queue.push_back(taker);
                }
            }
        }
        false
    }

    fn shift_along(&mut self, from: &[Option<(Node, usize)>], end: Node) -> bool {
        let mut taker = end;
        while let Some((giver, partition)) = from[taker] {
            // Two steps of the chain may conflict because they move the same partition. Stop at such a step.
            if !self.fits(partition, taker, Some(giver)) {
                return false;
            }
            self.remove(partition, giver);
            self.add(partition, taker);
            taker = giver;
        }
        true
    }

    /// Chooses each partition's primary among its owners, keeping the previous primary where possible.
    fn appoint(&mut self, previous: &[Vec<NodeId>]) {
        let mut count = vec![0usize; self.nodes.len()];
        for partition in 0..self.sets.len() {
            if let Some(before) = previous.get(partition).and_then(|owners| owners.first()) {
                self.primary[partition] =
                    self.sets[partition].iter().copied().find(|&owner| self.nodes[owner].node == *before);
            }
            let still = self.primary[partition].filter(|node| self.sets[partition].contains(node));
            self.primary[partition] = still;
            if let Some(node) = still {
                count[node] += 1;
            }
        }
        let partitions = self.sets.len();
        let weights: Vec<u64> = self.nodes.iter().map(|member| member.weight.into()).collect();
        let caps: Vec<usize> = self.held.iter().map(BTreeSet::len).collect();
        let quota = apportion(partitions, &shares(partitions, &weights, &caps), &count, &caps);

        for partition in 0..partitions {
            if self.primary[partition].is_some() {
                continue;
            }
            let held_before = |node: Node| {
                previous.get(partition).is_some_and(|owners| owners.contains(&self.nodes[node].node))
            };
            // Prefer an existing replica, which can take over at once. A new one has to be filled first.
            let best = self.sets[partition].iter().copied().min_by_key(|&node| {
                let full = count[node] >= quota[node];
                (full, !held_before(node), count[node] as u64 * PAIR_PARTS / weights[node])
            });
            if let Some(node) = best {
                self.primary[partition] = Some(node);
                count[node] += 1;
            }
        }
        let mut led = vec![BTreeSet::new(); self.nodes.len()];
        for (partition, primary) in self.primary.iter().enumerate() {
            if let Some(node) = primary {
                led[*node].insert(partition);
            }
        }
        for node in 0..self.nodes.len() {
            while led[node].len() > quota[node] && self.pass_on(node, &mut led, &quota) {}
        }
    }

    /// Gives `node` one primary fewer, by making another owner the primary of one of its partitions. If that owner is
    /// at its quota, it passes another partition on in the same way. Returns whether this succeeded.
    fn pass_on(&mut self, node: Node, led: &mut [BTreeSet<usize>], quota: &[usize]) -> bool {
        let mut from: Vec<Option<(Node, usize)>> = vec![None; self.nodes.len()];
        let mut queue = VecDeque::from([node]);
        while let Some(giver) = queue.pop_front() {
            for &partition in &led[giver] {
                for &taker in &self.sets[partition] {
                    if taker == node || from[taker].is_some() {
                        continue;
                    }
                    from[taker] = Some((giver, partition));
                    if led[taker].len() >= quota[taker] {
                        queue.push_back(taker);
                        continue;
                    }
                    let mut taker = taker;
                    while let Some((giver, partition)) = from[taker] {
                        self.primary[partition] = Some(taker);
                        led[giver].remove(&partition);
                        led[taker].insert(partition);
                        taker = giver;
                    }
                    return true;
                }
            }
        }
        false
    }

    fn owners(self) -> Vec<Vec<NodeId>> {
        let id = |node: Node| self.nodes[node].node;
        self.sets
            .iter()
            .zip(&self.primary)
            .map(|(set, primary)| {
                let backups = set.iter().copied().filter(|node| Some(*node) != *primary);
                primary.iter().copied().chain(backups).map(id).collect()
            })
            .collect()
    }
}
