//! Prefetches the memory that a batch of operations or records will access, so that their cache misses overlap.

use super::Engine;
use super::frames::AHEAD_MAX;
use crate::message::{Message, Records};
use crate::partition::{Partition, Replica};
use arrayvec::ArrayVec;
use ringdove_commands::op::{EncodedOp, Lookup};
use ringdove_core::ids::PartitionId;
use ringdove_store::elements::Elements;
use ringdove_store::{prefetch_entry, record};
use smallvec::SmallVec;

impl Engine {
    /// Prefetches the memory that operations on these keys will read. Each key is given as its partition and its
    /// [`KeyRef::hash`](ringdove_core::key::KeyRef::hash). Pointers are followed one level at a time for all keys, so
    /// that the cache misses overlap. No state changes.
    pub fn prefetch(&self, keys: &[(PartitionId, u64)], writes: bool) {
        // Skip partitions with another primary: their operations are forwarded even if this node has a replica.
        self.prefetch_where(keys, writes, Partition::is_primary);
    }

    /// Finds the likely positions of elements in large collections, and stores them as hints in `lookups`. Call this
    /// after [`Engine::prefetch`].
    pub fn find_hints(&self, lookups: &mut [Option<Lookup<'_>>]) {
        let mut last = (None, None);
        Elements::find_hints(lookups.iter_mut().flatten().filter_map(|Lookup { key, name, hint }| {
            if last.0 != Some(key.1) {
                last = (Some(key.1), self.elements_of(*key));
            }
            Some((last.1?, *name, hint))
        }));
    }

    /// Passes the hint of `next`, the command that is about to run, to its collection. Also prefetches the leaf that
    /// `later`, the command after it, will access.
    pub fn use_hints(&self, next: Option<&Lookup<'_>>, later: Option<&Lookup<'_>>) {
        let hinted = |lookup: Option<&Lookup<'_>>| lookup.and_then(|it| Some((it.key, it.hint?)));
        let mut known = None;
        if let Some((key, hint)) = hinted(next)
            && let Some(elements) = self.elements_of(key)
        {
            elements.expect(hint);
            known = Some((key, elements));
        }
        if let Some((key, hint)) = hinted(later) {
            let same = known.filter(|known| known.0 == key).map(|known| known.1);
            same.or_else(|| self.elements_of(key)).inspect(|elements| elements.prefetch(hint));
        }
    }

    fn elements_of(&self, (id, hash): (PartitionId, u64)) -> Option<&Elements> {
        let replica =
            self.lanes.get(id.index()).filter(|partition| partition.is_primary())?.replica.as_ref()?;
        replica.shard.elements_of(self.lanes.arena_of(id), hash)
    }

    fn prefetch_where(&self, keys: &[(PartitionId, u64)], writes: bool, of: impl Fn(&Partition) -> bool) {
        const AT_A_TIME: usize = 64;
        for keys in keys.chunks(AT_A_TIME) {
            let mut read = 0u64;
            let mut found: ArrayVec<(&Partition, &Replica, u64), AT_A_TIME> = ArrayVec::new();
            for &(partition, hash) in keys {
                if let Some(partition) = self.lanes.get(partition.index())
                    && of(partition)
                    && let Some(replica) = &partition.replica
                {
                    read ^= partition.promised.0 ^ replica.shard.prefetch();
                    found.push((partition, replica, hash));
                }
            }
            // The addresses are computed first, then read in loops that do nothing else: the fewer
            // instructions between two misses, the more of them overlap.
            let mut slots = [&[][..]; AT_A_TIME];
            for (slots, (partition, replica, hash)) in slots.iter_mut().zip(&found) {
                *slots = replica.shard.slots_of(*hash);
                read ^= partition.prefetch_role();
                if writes {
                    read ^= replica.tail.bytes() as u64;
                }
            }
            for slots in &slots[..found.len()] {
                read ^= slots.first().unwrap_or(&0) ^ slots.last().unwrap_or(&0);
            }
            let mut entries = [&[][..]; AT_A_TIME];
            for (entry, (partition, replica, hash)) in entries.iter_mut().zip(&found) {
                *entry = replica.shard.entry_of(self.lanes.arena_of(partition.id), *hash);
            }
            for entry in &entries[..found.len()] {
                read ^= prefetch_entry(entry);
            }
            std::hint::black_box(read);
        }
    }

    /// As [`Engine::prefetch`], for the records and forwarded operations of a frame's next messages.
    pub(super) fn prefetch_keys_of(&self, messages: &[Message<'_>]) {
        let mut keys: SmallVec<[(PartitionId, u64); AHEAD_MAX]> = SmallVec::new();
        let mut writes = false;
        for message in messages {
            match *message {
                Message::Records(Records { partition, mut records, .. }) => {
                    writes = true;
                    while !records.is_empty()
                        && let Ok(effect) = record::decode(&mut records)
                    {
                        keys.extend(effect.key_ref().map(|key| (partition, key.hash)));
                    }
                }
                Message::Forward { op, .. } => {
                    let op = EncodedOp(op);
                    writes |= op.writes();
                    keys.extend(
                        op.first_key(&self.node.view.table.places).map(|key| (op.partition(), key.hash)),
                    );
                }
                _ => {}
            }
        }
        if keys.len() > 1 {
            self.prefetch_where(&keys, writes, |_| true);
        }
    }
}
