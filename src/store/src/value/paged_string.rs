//! Long strings that commands change in place, such as bitmaps. Each page of [`PAGE_BYTES`] is an element, whose name
//! is the page's number (4 bytes, big-endian). All pages exist, and only the last page may be shorter.
//!
//! A whole string and a paged string are two forms of the same value. Changes of pages therefore also apply to a whole
//! string, which each replica converts by itself. No record describes that conversion.

use super::collection::Collection;
use crate::elements::{Change, Element, Elements, packed};
use ringdove_core::limits::VALUE_BYTES_MAX;
use std::ops::Range;

/// The length of a page. With its name and the overhead of a leaf, a page fills an allocation of 1 KiB.
pub const PAGE_BYTES: usize = 992;

/// The position of a page in its string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PageNumber(u32);

impl PageNumber {
    /// The page that holds the byte at `offset`.
    fn at(offset: usize) -> PageNumber {
        PageNumber((offset / PAGE_BYTES) as u32)
    }

    /// The pages that hold these bytes.
    pub fn covering(bytes: Range<usize>) -> impl Iterator<Item = PageNumber> {
        let end: usize = if bytes.is_empty() { 0 } else { bytes.end.div_ceil(PAGE_BYTES) };
        (PageNumber::at(bytes.start).0..end as u32).map(PageNumber)
    }

    fn of(page: &Element<'_>) -> Option<PageNumber> {
        Some(PageNumber(u32::from_be_bytes(page.name.try_into().ok()?)))
    }

    pub fn name(self) -> [u8; 4] {
        self.0.to_be_bytes()
    }

    /// The offset of the page's first byte.
    pub fn start(self) -> usize {
        self.0 as usize * PAGE_BYTES
    }
}

/// A read-only view of a paged string.
#[derive(Clone, Copy, Debug)]
pub struct Pages<'a>(pub(super) Collection<'a>);

impl<'a> Pages<'a> {
    /// The length of the string.
    pub(super) fn len(&self) -> usize {
        let last: Option<Element<'_>> = self.0.positions().checked_sub(1).and_then(|last| self.0.at(last));
        last.and_then(|last| end_of(&last)).unwrap_or(0)
    }

    /// The stored bytes from `offset` to the end of its page.
    pub(super) fn rest_of_page(&self, offset: usize) -> &'a [u8] {
        let page: Option<Element<'a>> = self.0.get(&PageNumber::at(offset).name());
        page.and_then(|page| page.value.get(offset % PAGE_BYTES..)).unwrap_or_default()
    }

    /// The bytes of `range`, page by page. A page that is missing, as in a replica that is being built, reads as zeros.
    pub(super) fn pieces(&self, mut range: Range<usize>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        static ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];
        let mut stored = self.0.iter_from_name(&PageNumber::at(range.start).name()).peekable();
        PageNumber::covering(range.clone()).map(move |number| {
            let within: Range<usize> =
                range.start - number.start()..PAGE_BYTES.min(range.end - number.start());
            range.start += within.len();
            let page: Option<Element<'a>> = stored.next_if(|page| PageNumber::of(page) == Some(number));
            page.and_then(|page| page.value.get(within.clone())).unwrap_or(&ZEROS[within])
        })
    }
}

/// The offset at which a page ends; `None` if the element is not a valid page.
fn end_of(page: &Element<'_>) -> Option<usize> {
    let end: usize = PageNumber::of(page)?.start() + page.value.len();
    (page.value.len() <= PAGE_BYTES && page.expire_at_ms == 0 && end <= VALUE_BYTES_MAX as usize)
        .then_some(end)
}

/// Whether all packed `changes` store valid pages. This bounds the length of the string, whatever a peer sends.
pub(crate) fn are_pages(changes: &[u8]) -> bool {
    packed::changes(changes).all(|change| matches!(change, Change::Put(page) if end_of(&page).is_some()))
}

/// Appends a page to packed changes.
pub(crate) fn push_page(number: PageNumber, page: &[u8], changes: &mut Vec<u8>) {
    packed::push(&Change::Put(Element::new(&number.name(), page)), changes);
}

/// The pages of a whole string, as packed changes.
pub fn packed_pages(string: &[u8]) -> Vec<u8> {
    packed_pages_from(string, &PageNumber(0).name(), usize::MAX)
}

/// Like [`packed_pages`], for up to `count` pages from the page that is named `first`.
pub fn packed_pages_from(string: &[u8], first: &[u8], count: usize) -> Vec<u8> {
    let mut changes: Vec<u8> = Vec::new();
    let skipped: usize =
        PageNumber::of(&Element::new(first, &[])).map_or(usize::MAX, |number| number.0 as usize);
    let pages =
        PageNumber::covering(0..string.len()).zip(string.chunks(PAGE_BYTES)).skip(skipped).take(count);
    pages.for_each(|(number, page)| push_page(number, page, &mut changes));
    changes
}

/// Converts a whole string.
pub(crate) fn paginate(string: &[u8]) -> Elements {
    let names: Vec<[u8; 4]> = PageNumber::covering(0..string.len()).map(PageNumber::name).collect();
    let pages = names.iter().zip(string.chunks(PAGE_BYTES)).map(|(name, page)| Element::new(name, page));
    Elements::of_list(pages.collect())
}
