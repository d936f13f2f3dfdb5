//! Adds the items of one command to a filter, and writes each block once.

use super::filter::{BLOCK_BYTES_MAX, BlockName, Filter, LayerNumber, Place};
use super::header::Hashes;
use crate::collections::Changes;
use ringdove_commands::command::CommandError;
use ringdove_store::elements::Element;
use std::collections::BTreeMap;

pub(super) struct Insertion<'a> {
    /// The stored bits, with the header after the insertions so far.
    filter: Filter<'a>,
    /// The changed blocks, with their lengths.
    blocks: BTreeMap<BlockName, ([u8; BLOCK_BYTES_MAX], usize)>,
    /// The first layer that has changed.
    changed: Option<LayerNumber>,
    /// The memory that new layers may take.
    room_bytes: u64,
    /// The number of bits that have been looked up.
    pub lookups: u64,
}

impl<'a> Insertion<'a> {
    pub fn new(filter: Filter<'a>, room_bytes: u64) -> Insertion<'a> {
        Insertion { filter, blocks: BTreeMap::new(), changed: None, room_bytes, lookups: 0 }
    }

    /// Returns false if the filter already seems to contain the item. Fails if the filter is full and cannot grow.
    pub fn add(&mut self, item: &[u8]) -> Result<bool, CommandError> {
        let item: Hashes = Hashes::of(item);
        let is_set = |place: &Place| {
            self.lookups += 1;
            self.blocks
                .get(&place.block)
                .map_or_else(|| self.filter.is_set(place), |(block, _)| block[place.byte] & place.mask != 0)
        };
        if self.filter.contains(item, is_set) {
            return Ok(false);
        }
        if self.filter.header.layers.last().is_none_or(|last| last.items >= last.capacity) {
            self.grow()?;
        }
        let number = LayerNumber(self.filter.header.layers.len() - 1);
        self.changed.get_or_insert(number);
        self.filter.header.layers[number.0].items += 1;
        let layer = &self.filter.header.layers[number.0];
        for Place { block, byte, mask } in layer.places(number, item) {
            self.blocks
                .entry(block)
                .or_insert_with(|| (self.filter.block(&block), layer.block_bytes() as usize))
                .0[byte] |= mask;
            self.lookups += 1;
        }
        Ok(true)
    }

    fn grow(&mut self) -> Result<(), CommandError> {
        let bytes: u64 = self.filter.header.grow()?;
        if bytes > self.room_bytes {
            self.filter.header.layers.pop();
            return Err(CommandError::Limit(
                "OOM the next layer of the filter does not fit within 'maxmemory'".to_owned(),
            ));
        }
        self.room_bytes -= bytes;
        Ok(())
    }

    /// Adds the changes of all insertions.
    pub fn finish(self, changes: &mut Changes) {
        self.changed.into_iter().for_each(|first| self.filter.put_layers(first, changes));
        self.blocks
            .iter()
            .for_each(|(name, (block, len))| changes.put_unchecked(Element::new(name, &block[..*len])));
    }
}
