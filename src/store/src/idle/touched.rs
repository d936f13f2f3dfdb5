//! The keys with an idle time that an operation has used or deleted, and the records that follow from those uses.

use super::IdleMap;
use super::deadlines::Deadlines;
use crate::keyspace::Keyspace;
use crate::{EntryKind, Value};
use ringdove_core::ids::MapId;
use ringdove_core::key::KeyRef;
use std::collections::BTreeMap;

/// The last thing that an operation has done to a key of a map with an idle time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Touch {
    Read,
    Written,
    /// A distributed transaction has committed a write that it had run at this wall time.
    WrittenAt(u64),
    Removed,
    /// The operation has chosen the key's deadline, in wall milliseconds.
    Until(u64),
}

/// The keys whose deadlines are not [settled](Keyspace::settle) yet. An operation uses few maps.
#[derive(Clone, Debug, Default)]
pub(crate) struct Touched(Vec<(MapId, Touches)>);

type Touches = BTreeMap<Box<[u8]>, Touch>;

impl Touched {
    pub(super) fn get(&self, map: MapId, key: &[u8]) -> Option<Touch> {
        self.0.iter().find(|(id, _)| *id == map)?.1.get(key).copied()
    }

    #[inline(never)]
    pub(super) fn note(touched: &mut Option<Box<Touched>>, map: MapId, key: &[u8], touch: Touch) {
        let maps: &mut Vec<(MapId, Touches)> = &mut touched.get_or_insert_default().0;
        match maps.iter_mut().find(|(id, _)| *id == map) {
            Some((_, touches)) => _ = touches.insert(key.into(), touch),
            None => {
                let mut touches = Touches::new();
                touches.insert(key.into(), touch);
                maps.push((map, touches));
            }
        }
    }

    fn iter(&self) -> impl Iterator<Item = (KeyRef<'_>, Touch)> {
        let maps = self.0.iter();
        maps.flat_map(|(map, touches)| touches.iter().map(|(key, &touch)| (KeyRef::new(*map, key), touch)))
    }

    /// Adds the deadlines that the commands of a trial have chosen to its records, for [`Touched::adopt_deadlines`].
    pub fn log_chosen_deadlines(&self, keys: &mut Keyspace<'_>) {
        for (key, touch) in self.iter() {
            if let Touch::Until(deadline_ms) = touch {
                let deadlines: Deadlines = Deadlines::default().with(key.map, Some(deadline_ms));
                let version = keys.hlc.tick(keys.now_ms());
                keys.log.push(&deadlines.entry(key.key, version).effect());
            }
        }
    }

    /// Takes over the deadlines in a record of a trial. Keys of the same name in other maps keep theirs.
    pub fn adopt_deadlines(keys: &mut Keyspace<'_>, name: &[u8], value: &Value<'_>) {
        for (map, deadline_ms) in Deadlines::of_value(value).iter() {
            keys.touch(map, name, Touch::Until(deadline_ms));
        }
    }

    /// Counts the keys of a rolled-back trial as used, because its client may get the replies.
    pub fn keep_uses(&self, keys: &mut Keyspace<'_>) {
        let counts_uses: bool = std::mem::replace(&mut keys.counts_uses, true);
        for (key, _) in self.iter().filter(|(_, touch)| *touch != Touch::Removed) {
            // If the trial has overwritten a key that had ended, this deletes the key, whose deadline is not that of the new value.
            keys.get(key);
        }
        keys.counts_uses = counts_uses;
    }

    #[inline(never)]
    pub(super) fn settle(&self, keys: &mut Keyspace<'_>) {
        debug_assert!(keys.undo_log.is_none(), "deadlines cannot be undone");
        let now_ms: u64 = keys.now_ms();
        for (key, touch) in self.iter() {
            let entry = keys.shard.get(keys.arena, key).filter(|entry| entry.value.kind() != EntryKind::LOCK);
            let deadline_ms: Option<u64> = match (entry.and(IdleMap::of(keys, key.map)), touch) {
                (None, _) => None,
                (_, Touch::Until(deadline_ms)) => Some(deadline_ms),
                (Some(map), _) => {
                    let used_ms: u64 =
                        if let Touch::WrittenAt(at_ms) = touch { at_ms.min(now_ms) } else { now_ms };
                    Some(map.covering_deadline_ms(key.key, used_ms).unwrap_or(map.idle.new_deadline(used_ms)))
                }
            };
            Deadlines::set(keys, &key, deadline_ms);
        }
    }
}
