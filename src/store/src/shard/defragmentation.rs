//! The walk of a [pass](crate::defragmentation) over one shard, in hash order.

use super::Shard;
use crate::arena::{Arena, EntryId};
use crate::defragmentation::Pass;
use crate::elements::TreeCursor;

/// The number of entries that are read from the index, or freed, at a time.
const BATCH_LEN: usize = 32;

/// The place in a shard at which a pass continues. A cursor stays usable whatever happens to the shard.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShardCursor {
    /// The number of index segments that have been offered to the compactor.
    segments: usize,
    prefix: u32,
    /// The entry in the batch from `prefix` at which the last step has ended, and the place in that entry.
    within: Option<(EntryId, TreeCursor)>,
}

impl Shard {
    /// Moves data until the step of `pass` has no time left. Returns true if the end of the shard is reached. A paused shard
    /// is left alone.
    pub fn defragment(&mut self, arena: &mut Arena, cursor: &mut ShardCursor, pass: &mut Pass) -> bool {
        while pass.has_time() && !self.is_paused {
            if self.trash.is_some() {
                self.empty_trash(arena, BATCH_LEN);
                pass.note_freed(BATCH_LEN);
            } else if self.index.compact(cursor.segments, pass) {
                cursor.segments += 1;
            } else if self.move_batch(arena, cursor, pass) {
                return true;
            }
        }
        false
    }

    /// Visits the next few entries. Returns true if they were the last.
    fn move_batch(&mut self, arena: &mut Arena, cursor: &mut ShardCursor, pass: &mut Pass) -> bool {
        let (batch, next) = self.index.positions_from(cursor.prefix, BATCH_LEN);
        pass.note_moved(0);
        let resume = |(id, from)| Some((batch.iter().position(|&(_, other)| other == id)?, from));
        let (first, mut from) = cursor.within.take().and_then(resume).unwrap_or_default();
        for (done, &(position, id)) in batch[first..].iter().enumerate() {
            let stop: Option<(EntryId, TreeCursor)> = if done == 0 || pass.has_time() {
                let moved: EntryId = arena.evacuate(id, pass);
                if moved != id {
                    self.index.set_id(position, moved);
                }
                arena.compact(moved, std::mem::take(&mut from), pass).map(|from| (moved, from))
            } else {
                Some((id, from))
            };
            if stop.is_some() {
                (cursor.prefix, cursor.within) = (self.index.prefix(position), stop);
                return false;
            }
        }
        cursor.prefix = next.unwrap_or(0);
        next.is_none()
    }
}
