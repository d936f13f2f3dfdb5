//! Fast paths for adding adjacent elements to a collection that is ordered by name. Lists grow at either end, and the
//! pending entries of a stream grow in the middle.

use super::{Bound, Elements, GROUP_LEN_MAX, Leaf, SearchKey, fit};
use crate::elements::Order;
use crate::elements::packed::{self, Element};
use std::sync::Arc;

/// When a group overflows at an end of the collection, this many leaves are split off into a new group. The number is
/// small, because the elements of these leaves must be hashed again. It is more than one, because a list used as a
/// stack would otherwise keep adding and removing the group.
const END_GROUP_LEN: usize = 4;

impl Elements {
    /// Adds the leading items of `new` to the first or last leaf in one operation, and returns how many were added.
    /// Stops when the leaf is full, when an item has an expiry, or when an item doesn't belong at that end of the
    /// collection.
    pub(super) fn add_at_end(&mut self, new: &[Element<'_>]) -> usize {
        let ([first, second, ..], Some(last_at)) = (new, self.groups.len().checked_sub(1)) else { return 0 };
        let is_front = packed::is_before(second.name, first.name);
        let group_at = if is_front { 0 } else { last_at };
        let group = &self.groups[group_at];
        let at = if is_front { 0 } else { group.leaves.len() - 1 };
        let leaf = &group.leaves[at];
        if leaf.from.is_above(SearchKey::new(first.name)) {
            return 0;
        }
        let outermost = leaf.at(if is_front { 0 } else { (leaf.count as usize).saturating_sub(1) });
        let Some(Element { name: mut outermost, .. }) = outermost else { return 0 };
        let mut len = leaf.bytes.len();
        let fits = new.iter().take_while(|item| {
            let (lower, upper) = if is_front { (item.name, outermost) } else { (outermost, item.name) };
            (outermost, len) = (item.name, len + packed::len_of(&packed::Change::Put(**item)));
            packed::is_before(lower, upper) && len <= self.leaf_bytes_max && item.expire_at_ms == 0
        });
        let added = &new[..fits.count()];
        match is_front {
            true => self.insert((group_at, at), 0, added.iter().rev()),
            false => self.insert((group_at, at), leaf.bytes.len(), added.iter()),
        }
        added.len()
    }

    /// Like [`Elements::add_at_end`], for ascending items that belong into the same gap between two elements.
    pub(super) fn add_in_gap(&mut self, new: &[Element<'_>]) -> usize {
        // Names without a common prefix are rarely neighbours, so the search would be wasted.
        let [first, second, ..] = new else { return 0 };
        if first.name.first_chunk::<8>().is_none_or(|prefix| !second.name.starts_with(prefix)) {
            return 0;
        }
        let Some((group_at, at)) = self.locate(first.name) else { return 0 };
        let leaf = &self.groups[group_at].leaves[at];
        let offset = leaf.seek(Order::Name, first.name).0.start;
        let next = packed::take_element(&mut &leaf.bytes[offset..]);
        let (mut len, mut previous) = (leaf.bytes.len(), None);
        let fits = new.iter().take_while(|item| {
            len += packed::len_of(&packed::Change::Put(**item));
            let is_ascending = previous.replace(item.name).is_none_or(|it| packed::is_before(it, item.name));
            let is_in_gap = match next {
                Some(next) => packed::is_before(item.name, next.name),
                None => self.covers((group_at, at), SearchKey::new(item.name)),
            };
            is_ascending && is_in_gap && len <= self.leaf_bytes_max && item.expire_at_ms == 0
        });
        let added = &new[..fits.count()];
        self.insert((group_at, at), offset, added.iter());
        added.len()
    }

    /// Inserts new elements without an expiry at a byte offset of a leaf.
    fn insert<'a>(
        &mut self,
        (group_at, at): (usize, usize),
        offset: usize,
        added: impl ExactSizeIterator<Item = &'a Element<'a>> + Clone,
    ) {
        if added.len() == 0 {
            return;
        }
        let group = &mut self.groups[group_at];
        let leaf = &mut Arc::make_mut(&mut group.leaves)[at];
        self.bytes.change(leaf, |leaf| leaf.insert(offset, added.clone()));
        let gained = added.clone().fold(0u64, |sum, item| sum.wrapping_add(self.index.hash_of(item)));
        (group.digest, self.digest) = (group.digest.wrapping_add(gained), self.digest.wrapping_add(gained));
        (group.count, self.count) = (group.count + added.len(), self.count + added.len());
        added.for_each(|item| self.note_len(item));
    }

    /// Adds an empty leaf at one end, for an element with this name. Unlike a split, this keeps the other leaves full
    /// while a list grows.
    pub(super) fn add_leaf(&mut self, is_first: bool, name: &[u8]) {
        let group_at = if is_first { 0 } else { self.groups.len() - 1 };
        let leaves = Arc::make_mut(&mut self.groups[group_at].leaves);
        let mut leaf = Leaf::new(Bound::default(), &[]);
        self.bytes.add(&leaf);
        fit(leaves, 1);
        let at = if is_first { 0 } else { leaves.len() - 1 };
        let neighbour = if is_first { 0 } else { leaves[at].count as usize - 1 };
        let neighbour = leaves[at].at(neighbour).map_or(&[][..], |element| element.name);
        if is_first {
            // The first leaf has the lowest bound, whatever it contains.
            let from = Bound::between(name, neighbour);
            self.bytes.total += from.size();
            leaf.from = std::mem::replace(&mut leaves[0].from, from);
            leaves.insert(0, leaf);
        } else {
            leaf.from = Bound::between(neighbour, name);
            self.bytes.total += leaf.from.size();
            leaves.push(leaf);
        }
        if leaves.len() > GROUP_LEN_MAX {
            let leaves_at = if is_first { END_GROUP_LEN } else { leaves.len() - END_GROUP_LEN };
            self.split_group(group_at, leaves_at);
        }
    }
}
