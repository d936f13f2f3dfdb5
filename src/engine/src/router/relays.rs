//! Relays: other members over which operations reach a member that this node has no link to.
//!
//! A node finds out by trying which members have a link: an operation that is sent to one without a link comes back,
//! and goes to the next.

use ringdove_core::ids::NodeId;
use std::collections::BTreeMap;

/// A member that had no link to another is asked again after this.
const ASK_AGAIN_US: u64 = 1_000_000;

/// The relay to each member without a link.
#[derive(Debug, Default)]
pub struct Relays {
    ways: BTreeMap<NodeId, Way>,
}

#[derive(Debug, Default)]
struct Way {
    /// The member asked last.
    over: Option<NodeId>,
    /// Those that had no link, and until when they are not asked.
    refused_until_us: BTreeMap<NodeId, u64>,
    /// Whether no member had a link when all had been asked, and no operation has come through since.
    fails: bool,
}

impl Relays {
    /// The member to send an operation for `to` over: the same as last time, if that still can be; `None` if
    /// none of the `candidates` has a link.
    pub fn choose(
        &mut self,
        to: NodeId,
        now_us: u64,
        candidates: impl Iterator<Item = NodeId>,
    ) -> Option<NodeId> {
        let way = self.ways.entry(to).or_default();
        way.refused_until_us.retain(|_, until_us| now_us < *until_us);
        let able: Vec<NodeId> = candidates.filter(|node| !way.refused_until_us.contains_key(node)).collect();
        way.over = way.over.filter(|over| able.contains(over)).or(able.first().copied());
        way.fails |= way.over.is_none();
        way.over
    }

    /// An operation for `to` came back from `over`, which has no link either.
    pub fn refused(&mut self, to: NodeId, over: NodeId, now_us: u64) {
        let way = self.ways.entry(to).or_default();
        way.refused_until_us.insert(over, now_us + ASK_AGAIN_US);
    }

    /// An operation for `to` was answered.
    pub fn passed(&mut self, to: NodeId) {
        if let Some(way) = self.ways.get_mut(&to) {
            way.fails = false;
        }
    }

    /// Whether all members were asked for a way to `to` in vain, and no operation has come through since.
    pub fn fails(&self, to: NodeId) -> bool {
        self.ways.get(&to).is_some_and(|way| way.fails)
    }

    /// Forgets the ways to members that need none.
    pub fn retain(&mut self, needed: impl Fn(NodeId) -> bool) {
        self.ways.retain(|&to, _| needed(to));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_member_is_asked_until_one_has_a_link() {
        const TO: NodeId = NodeId(9);
        let mut relays = Relays::default();
        let all = || [1, 2].map(NodeId).into_iter();
        assert_eq!(relays.choose(TO, 0, all()), Some(NodeId(1)));
        relays.refused(TO, NodeId(1), 0);
        assert_eq!(relays.choose(TO, 1, all()), Some(NodeId(2)));
        relays.passed(TO);
        // The same for as long as it has one: operations keep their order.
        assert_eq!(relays.choose(TO, 2 * ASK_AGAIN_US, all()), Some(NodeId(2)));
        relays.refused(TO, NodeId(2), 2 * ASK_AGAIN_US);
        relays.refused(TO, NodeId(1), 2 * ASK_AGAIN_US);
        assert!(!relays.fails(TO));
        assert_eq!(relays.choose(TO, 2 * ASK_AGAIN_US, all()), None);
        assert!(relays.fails(TO));
        assert_eq!(relays.choose(TO, 3 * ASK_AGAIN_US, all()), Some(NodeId(1)));
        assert!(relays.fails(TO), "nothing has come through yet");
        relays.passed(TO);
        assert!(!relays.fails(TO));
    }
}
