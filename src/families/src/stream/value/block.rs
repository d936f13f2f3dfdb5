//! Blocks: the runs of entries that approximate trimming removes together.
//!
//! A block ends where Redis would end a node of its radix tree, so `MAXLEN ~` keeps about as many entries as in Redis.
//! Blocks don't affect how entries are stored. Each entry only carries a small tag, which differs between neighbouring
//! blocks. If deletions bring two blocks with equal tags together, those blocks count as one.

/// A block is full when its listpack in Redis would have this many bytes.
const BLOCK_BYTES_MAX: u64 = 4_096;
/// The bytes that a listpack needs besides its strings, per block and per entry.
const BLOCK_OVERHEAD_BYTES: u64 = 15;
const ENTRY_OVERHEAD_BYTES: u64 = 8;
/// The position of the tag in the first byte of an entry.
pub(super) const TAG_SHIFT: u32 = 5;

/// The block that receives new entries. Its counts include deleted entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LastBlock {
    pub(super) tag: u8,
    /// 0 if the next entry starts a new block.
    pub(super) len: u32,
    pub(super) bytes: u32,
}

impl LastBlock {
    /// Counts a new entry, which starts a new block if this block is full.
    pub(super) fn add(&mut self, pairs: &[&[u8]], len_max: u32) {
        let mut bytes = u64::from(self.bytes);
        let new: u64 = pairs.iter().map(|text| text.len() as u64).sum();
        if self.len == 0 || self.len >= len_max || bytes + new >= BLOCK_BYTES_MAX {
            (self.tag, self.len) = (self.tag.wrapping_add(1) & u8::MAX >> TAG_SHIFT, 0);
            bytes = BLOCK_OVERHEAD_BYTES + listpack_bytes(pairs.iter().step_by(2));
        }
        bytes += ENTRY_OVERHEAD_BYTES + listpack_bytes(pairs.iter().skip(1).step_by(2));
        (self.len, self.bytes) = (self.len + 1, bytes.min(BLOCK_BYTES_MAX) as u32);
    }
}

fn listpack_bytes<'a>(texts: impl Iterator<Item = &'a &'a [u8]>) -> u64 {
    texts
        .map(|text| text.len() as u64)
        .map(|len| len + 2 + u64::from(len >= 64) + u64::from(len >= 126))
        .sum()
}
