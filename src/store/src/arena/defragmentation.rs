//! Defragmentation of the arena. Sparse blocks are marked as draining, the entries in them are moved to other blocks,
//! and the emptied blocks are returned to the operating system.

use super::{Arena, BLOCK_BYTES, CLASS_COUNT, EntryId, PAGE_SLOT_BYTES_MAX, entry, pages_of};

impl Arena {
    /// Whether the entry lies in a page that is being drained.
    pub(crate) fn is_draining(&self, id: EntryId) -> bool {
        self.pages[id.page()].draining
    }

    /// Whether any page is being drained.
    pub fn has_draining(&self) -> bool {
        self.draining_count > 0
    }

    /// Moves an entry to another page of its class.
    pub(crate) fn relocate(&mut self, id: EntryId) -> EntryId {
        let copy = self.bytes(id).to_vec();
        let moved = self.insert(&entry::read(&copy), entry::value_hash(&copy));
        self.remove(id);
        moved
    }

    /// Searches for blocks to drain if more than an eighth of the memory is free.
    ///
    /// The emptiest blocks are chosen first. A block is only drained if its entries fit into the remaining blocks.
    pub(crate) fn plan_draining(&mut self) {
        const SLACK_BYTES: u64 = 2 * BLOCK_BYTES as u64;
        let free_bytes = self.free_bytes();
        if free_bytes < self.free_bytes_at_plan / 2 {
            self.free_bytes_at_plan = free_bytes;
        }
        let is_due = free_bytes > self.free_bytes_at_plan + self.free_bytes_at_plan / 16;
        if self.draining_count > 0 || free_bytes < self.entry_bytes / 8 + SLACK_BYTES || !is_due {
            return;
        }
        self.free_bytes_at_plan = free_bytes;
        let mut blocks: Vec<(u64, usize)> = (0..self.blocks.len())
            .filter(|&block| self.blocks[block].used > 0)
            .map(|block| (pages_of(block).map(|page| self.entry_bytes_in(page)).sum(), block))
            // Moving the entries is only worthwhile if the block is at most seven eighths full.
            .filter(|&(bytes, _)| bytes * 8 <= BLOCK_BYTES as u64 * 7)
            .collect();
        blocks.sort_unstable();
        let mut free_space = FreeSpace::of(self);
        for (_, block) in blocks {
            if let Some(left) = free_space.without(self, block) {
                free_space = left;
                self.drain(block);
            }
        }
    }

    /// Marks a block as draining: it takes no new entries.
    fn drain(&mut self, block: usize) {
        self.blocks[block].draining = true;
        for page in pages_of(block) {
            self.vacant.remove(&(page as u32));
            if self.pages[page].used > 0 {
                self.unlist(page);
                self.pages[page].draining = true;
                self.draining_count += 1;
            }
        }
    }

    /// The bytes of the slots in use.
    fn entry_bytes_in(&self, page: usize) -> u64 {
        let page = &self.pages[page];
        u64::from(page.used) * u64::from(page.slot_bytes)
    }
}

/// The free space in the blocks that are not being drained. It is used to plan which further blocks can be drained.
#[derive(Clone)]
struct FreeSpace {
    /// Free slots by class.
    slots: Vec<i64>,
    vacant_pages: i64,
}

impl FreeSpace {
    fn of(arena: &Arena) -> FreeSpace {
        let free_slots = |page: &u32| arena.pages[*page as usize].free_slots();
        let slots = |class: usize| arena.partial_pages[class].iter().map(free_slots).sum();
        FreeSpace { slots: (0..CLASS_COUNT).map(slots).collect(), vacant_pages: arena.vacant.len() as i64 }
    }

    /// The free space that would remain after draining `block`. The block's free slots are lost, and its entries need
    /// slots elsewhere. Returns `None` if the entries would not fit.
    fn without(&self, arena: &Arena, block: usize) -> Option<FreeSpace> {
        let mut left = self.clone();
        left.vacant_pages -=
            pages_of(block).filter(|&page| arena.vacant.contains(&(page as u32))).count() as i64;
        for page in arena.pages[pages_of(block)].iter().filter(|page| page.used > 0) {
            // Used slots are needed elsewhere, and free ones are lost: subtract both.
            let slots = &mut left.slots[usize::from(page.class)];
            *slots -= i64::from(page.slot_count);
            if *slots < 0 && usize::from(page.slot_bytes) > PAGE_SLOT_BYTES_MAX {
                return None;
            }
            while *slots < 0 {
                *slots += i64::from(page.slot_count);
                left.vacant_pages -= 1;
            }
        }
        (left.vacant_pages >= 0).then_some(left)
    }
}
