//! Records that share a collection: when one is renamed, copied or stored under another key, the record names the key that has it already,
//! instead of repeating what may be millions of elements.
//!
//! Only a complete copy can apply such a record, as that of a learner may lack the other key. So it is logged only while
//! all other replicas have complete copies. A learner that is added before the record is committed receives it, too.
//! Therefore the elements are logged after all, as a part of the same operation: replicas apply the whole of it or
//! nothing, and nothing of it is committed before the learner has it.

use super::{Context, Follower, Primary};
use crate::engine::ids::{MapId, Sequence};
use crate::engine::lane::LaneState;
use crate::engine::mutants::Mutant;
use crate::engine::partition::Copy;
use crate::engine::record::{self, Effect};
use crate::engine::store::KeyRef;
use std::collections::BTreeSet;

/// The collections that uncommitted records share.
pub(super) struct Shared {
    /// None of these records comes before this one.
    from: Sequence,
    /// The keys that were given the collections of other keys.
    keys: BTreeSet<(MapId, Box<[u8]>)>,
}

impl Shared {
    /// `None` if no uncommitted record shares a collection.
    pub(super) fn uncommitted(copy: &Copy) -> Option<Shared> {
        let mut shared: Option<Shared> = None;
        for group in copy.tail.groups().filter(|group| group.last() > copy.commit) {
            let mut rest = &group.records[..];
            while let Ok(effect) = record::decode(&mut rest) {
                if let Effect::Share { map, key, .. } = effect {
                    let shared = shared.get_or_insert(Shared { from: group.first, keys: BTreeSet::new() });
                    shared.keys.insert((map, key.into()));
                }
            }
        }
        shared
    }
}

impl Primary {
    /// Whether records may share collections: all their receivers have complete copies.
    #[inline]
    pub(super) fn may_share(&self, lane: &LaneState) -> bool {
        self.followers.iter().all(Follower::is_bound)
            || lane.facts.config.mutation.is(Mutant::ShareWithLearners)
    }

    /// Logs the elements of these collections, for learners. The log must have been sent.
    pub(super) fn spell_out(&mut self, cx: &mut Context<'_>, shared: &Shared) {
        debug_assert!(self.log.is_empty(), "the elements follow the records that share them");
        for (map, key) in &shared.keys {
            let key = KeyRef::new(*map, key);
            let mut push = |effect: &Effect<'_>| self.log.push_hashed(effect, Some(key.hash));
            match cx.copy.shard.get(&cx.lane.memory.arena, key) {
                Some(entry) => entry.each_effect(push),
                // It has been deleted since. Something has to follow the records that continue here.
                None => push(&Effect::Delete { map: *map, key: key.key, version: cx.copy.hlc.last() }),
            }
        }
        let logged = self.log.count();
        tracing::debug!(
            partition = %cx.id, keys = shared.keys.len(), records = logged,
            "a learner is added while renamed or copied collections are not committed: logging their elements"
        );
        self.log.join_last(logged);
        cx.copy.tail.continue_from(shared.from);
        self.account(cx, logged);
        self.send_log(cx);
        cx.copy.tail.trim(cx.copy.commit);
    }
}
