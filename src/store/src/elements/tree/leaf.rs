//! A leaf of a large collection, which holds a run of packed elements.

use super::bound::Bound;
use super::buffer::Buffer;
use super::hashed;
use crate::elements::packed::{self, Change, Element};
use crate::elements::{LEAF_BYTES_MAX, Order, SHARED_LEAF_BYTES_MAX};
use std::ops::Range;

#[derive(Clone, Debug)]
pub(super) struct Leaf {
    pub from: Bound,
    pub count: u32,
    /// The earliest expiry of any element, rounded up to wall seconds.
    pub due_s: u32,
    /// The encoded size of each element, if all are known to have the same size; otherwise 0. Equal sizes are common in
    /// collections of ids.
    stride: u32,
    /// The encoded size of the last element, or 0 if that size is unknown. It lets an append skip the other elements.
    last_len: u32,
    pub bytes: Buffer,
}

impl Leaf {
    pub(super) fn new(from: Bound, parts: &[&[u8]]) -> Leaf {
        let bytes = Buffer::of(parts);
        let (count, due_s) = packed::count_and_due_s(&bytes);
        let stride = bytes.len() / count.max(1);
        let is_even = packed::parts(&bytes, 1).all(|element| element.len() == stride);
        Leaf {
            from,
            count: count as u32,
            due_s,
            stride: if is_even { stride as u32 } else { 0 },
            last_len: 0,
            bytes,
        }
    }

    /// The memory of the leaf in bytes, with its place in its group and its share of the group's spare capacity.
    pub(super) fn size(&self) -> u64 {
        self.bytes.size() + self.from.size() + size_of::<Leaf>() as u64 * 8 / 7
    }

    /// The elements after the first `count`.
    #[inline(always)]
    pub(super) fn after(&self, count: usize) -> &[u8] {
        match self.stride as usize {
            0 if self.last_len > 0 && count == self.count as usize - 1 => self.last(),
            0 => packed::after(&self.bytes, count),
            stride => self.bytes.get(count.saturating_mul(stride)..).unwrap_or_default(),
        }
    }

    /// The bytes of the last element; empty if its size is unknown.
    #[inline(always)]
    fn last(&self) -> &[u8] {
        &self.bytes[self.bytes.len() - self.last_len as usize..]
    }

    /// The element at a position.
    #[inline(always)]
    pub(super) fn at(&self, position: usize) -> Option<Element<'_>> {
        packed::take_element(&mut self.after(position))
    }

    /// The element of this name.
    #[inline(always)]
    pub(super) fn find(&self, order: Order, name: &[u8]) -> Option<Element<'_>> {
        let position: Option<usize> = if order == Order::Name { self.position_by_number(name) } else { None };
        packed::find(&self.bytes[position.unwrap_or(0) * self.stride as usize..], name)
            .map(|(_, element)| element)
    }

    /// Finds a name without a search if the leaf's names are consecutive numbers, as those of a filter's blocks soon are.
    #[inline(never)]
    fn position_by_number(&self, name: &[u8]) -> Option<usize> {
        if self.stride == 0 || name.len() > size_of::<u64>() {
            return None;
        }
        let position: usize = name.last()?.wrapping_sub(*self.at(0)?.name.last()?).into();
        packed::is_same(self.at(position)?.name, name).then_some(position)
    }

    /// Like [`packed::seek`].
    #[inline]
    pub(super) fn seek(&self, order: Order, name: &[u8]) -> (Range<usize>, Option<Element<'_>>) {
        let is_before = |last: Element<'_>| packed::is_before(last.name, name);
        let skipped = match order {
            Order::Name if self.stride > 0 => self.bytes_before(name),
            Order::Name if packed::take_element(&mut self.last()).is_some_and(is_before) => self.bytes.len(),
            _ => 0,
        };
        let (range, found) = packed::seek(order, &self.bytes[skipped..], name);
        (skipped + range.start..skipped + range.end, found)
    }

    /// The byte offset at which to start searching for `name`. It points to the position where `name` belongs, or one
    /// element earlier. The leaf must be ordered by name, and its elements must have equal sizes (`stride` is not 0).
    fn bytes_before(&self, name: &[u8]) -> usize {
        let is_before = |at| self.is_before(at, name);
        // Check both ends first, because lists are mostly accessed there.
        let (mut low, mut high) = match self.count as usize {
            _ if !is_before(0) => (0, 0),
            count @ 2.. if is_before(count - 2) => return (count - 1) * self.stride as usize,
            _ if let Some(position) = self.position_by_number(name) => (position, position),
            count => (1, count),
        };
        while low < high {
            let middle = low.midpoint(high);
            (low, high) = if is_before(middle) { (middle + 1, high) } else { (low, middle) };
        }
        low * self.stride as usize
    }

    /// Whether an element exists at `position` and sorts before `name`.
    #[inline(always)]
    fn is_before(&self, position: usize, name: &[u8]) -> bool {
        self.at(position).is_some_and(|element| packed::is_before(element.name, name))
    }

    /// Applies a change at the byte range that [`Leaf::seek`] returned.
    #[inline]
    pub(super) fn change(&mut self, range: Range<usize>, change: &Change<'_>) {
        self.count -= u32::from(!range.is_empty());
        let Change::Put(_) = change else { return self.remove(range, 0) };
        let mut header = packed::Header::new();
        let parts = packed::encode(change, &mut header);
        let len = parts.iter().map(|part| part.len()).sum::<usize>() as u32;
        self.stride = if self.count == 0 || len == self.stride { len } else { 0 };
        self.count += 1;
        if range.end == self.bytes.len() {
            self.last_len = len;
        }
        self.bytes.replace(range, parts);
    }

    /// Inserts elements without an expiry at a byte offset.
    pub(super) fn insert<'a>(&mut self, at: usize, new: impl Iterator<Item = &'a Element<'a>>) {
        let mut bytes = Vec::with_capacity(LEAF_BYTES_MAX / 2);
        for &element in new {
            let start = bytes.len();
            packed::push(&Change::Put(element), &mut bytes);
            let len = (bytes.len() - start) as u32;
            if len != self.stride {
                self.stride = 0;
            }
            if at == self.bytes.len() {
                self.last_len = len;
            }
            self.count += 1;
        }
        self.bytes.replace(at..at, [&bytes, &[], &[]]);
    }

    /// Removes the byte range `bytes`, which must hold `count` elements without an expiry.
    #[inline]
    pub(super) fn remove(&mut self, bytes: Range<usize>, count: usize) {
        if bytes.end == self.bytes.len() {
            self.last_len = 0;
        }
        self.bytes.replace(bytes, [&[]; 3]);
        self.count -= count as u32;
    }

    /// Whether the leaf has to be split because a long element shares it with others.
    pub(super) fn is_overfull(&self) -> bool {
        self.count > 1 && self.bytes.len() > SHARED_LEAF_BYTES_MAX
    }

    /// How many of the encoded `elements`, which are sorted, a split should leave in this leaf. That is half of them, but
    /// an [overfull](Leaf::is_overfull) leaf is split next to its longest element, so that this element is copied at most twice.
    fn split_point<'a>(&self, elements: impl Iterator<Item = &'a [u8]>) -> usize {
        match self.is_overfull() {
            true => elements.enumerate().max_by_key(|(_, it)| it.len()).map_or(0, |(at, _)| at).max(1),
            false => self.count as usize / 2,
        }
    }

    /// Moves the upper part of the elements into a new leaf; `None` if there is no valid split point.
    pub(super) fn split(&mut self, order: Order) -> Option<Leaf> {
        let (lower, upper) =
            if order == Order::Name { self.halves_by_name() } else { self.halves_by_hash() }?;
        *self = lower;
        Some(upper)
    }

    fn halves_by_name(&self) -> Option<(Leaf, Leaf)> {
        let middle = self.after(self.split_point(packed::parts(&self.bytes, 1)).checked_sub(1)?);
        let mut names = packed::elements(middle).map(|element| element.name);
        let from = Bound::between(names.next()?, names.next()?);
        let (lower, upper) = self.bytes.split_at(self.bytes.len() - packed::after(middle, 1).len());
        Some((Leaf::new(self.from.clone(), &[lower]), Leaf::new(from, &[upper])))
    }

    fn halves_by_hash(&self) -> Option<(Leaf, Leaf)> {
        let sort_keys = packed::elements(&self.bytes).map(|element| hashed(element.name));
        let mut sorted = Vec::with_capacity(self.count as usize);
        sorted.extend(sort_keys.zip(packed::parts(&self.bytes, 1)));
        sorted.sort_unstable_by_key(|&(sort_key, _)| sort_key);
        // Elements with the same sort key must stay in the same leaf.
        let split_points = (1..sorted.len()).filter(|&at| sorted[at - 1].0 != sorted[at].0);
        let wanted: usize = self.split_point(sorted.iter().map(|&(_, part)| part));
        let middle = split_points.min_by_key(|at| at.abs_diff(wanted))?;
        let from = Bound::new(&sorted[middle].0.to_be_bytes());
        let parts: Vec<&[u8]> = sorted.iter().map(|&(_, part)| part).collect();
        Some((Leaf::new(self.from.clone(), &parts[..middle]), Leaf::new(from, &parts[middle..])))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        /// Most values have the same length, so that the leaf switches between equally sized elements (a nonzero
        /// stride) and mixed sizes.
        #[test]
        fn a_stride_changes_no_result(steps in vec((0..24u8, 0..40usize, any::<bool>()), 0..120)) {
            let mut leaf = Leaf::new(Bound::default(), &[]);
            for (name, len, is_put) in steps {
                let (name, value) = ([name], vec![7; if len < 38 { 4 } else { len - 35 + len % 2 }]);
                let found = leaf.seek(Order::Name, &name);
                prop_assert_eq!(&found, &packed::seek(Order::Name, &leaf.bytes, &name));
                prop_assert_eq!(leaf.find(Order::Name, &name), found.1);
                let change = if is_put { Change::Put(Element::new(&name, &value)) } else { Change::Remove(&name) };
                leaf.change(found.0, &change);
                for leaf in [&leaf, &Leaf::new(Bound::default(), &[&leaf.bytes])] {
                    let by_position = (0..=leaf.count as usize).map(|position| leaf.at(position));
                    prop_assert!(by_position.eq(packed::elements(&leaf.bytes).map(Some).chain([None])));
                }
            }
        }
    }
}
