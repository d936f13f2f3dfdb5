//! Read access to the elements of collections, whether they are stored in the small or the large format.

use super::{EntryKind, Value};
use crate::elements::{Element, Elements, Iter, Order, packed};

/// A read-only view of a collection's elements. The view can hide elements that have expired.
#[derive(Clone, Copy, Debug)]
pub struct Collection<'a> {
    stored: Stored<'a>,
    /// Elements that expire up to this time are skipped, in wall milliseconds. 0 skips none.
    now_ms: u64,
}

/// The elements of a collection, as they are stored.
#[derive(Clone, Copy, Debug)]
enum Stored<'a> {
    /// Packed into the bytes of the entry.
    Small(&'a [u8]),
    /// Stored outside the entry.
    Large(&'a Elements),
}

impl<'a> Value<'a> {
    /// The elements of a collection of this kind, expired ones included; `None` if the value is of another kind.
    pub fn collection(&self, kind: EntryKind) -> Option<Collection<'a>> {
        let stored = match self.elements {
            Some(elements) => Stored::Large(elements),
            None => Stored::Small(self.bytes),
        };
        (self.kind == kind && kind.is_collection()).then_some(Collection { stored, now_ms: 0 })
    }
}

impl<'a> Collection<'a> {
    /// The empty collection, which stands for a missing key.
    pub const EMPTY: Collection<'static> = Collection { stored: Stored::Small(&[]), now_ms: 0 };

    /// The elements of a large collection, expired ones included.
    pub fn of(elements: &'a Elements) -> Collection<'a> {
        Collection { stored: Stored::Large(elements), now_ms: 0 }
    }

    /// All elements, expired ones included; `None` if the collection is small.
    pub fn large(&self) -> Option<&'a Elements> {
        match self.stored {
            Stored::Small(_) => None,
            Stored::Large(elements) => Some(elements),
        }
    }

    /// Returns a view that hides the elements that have expired at the wall time `now_ms`.
    pub fn at_time(self, now_ms: u64) -> Collection<'a> {
        Collection { now_ms, ..self }
    }

    /// How many elements there are.
    pub fn len(&self) -> usize {
        match self.stored {
            Stored::Small(bytes) => packed::live_count(bytes, self.now_ms),
            Stored::Large(elements) => elements.live_len(self.now_ms),
        }
    }

    /// Whether there are no elements.
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// Whether there are elements that expire.
    pub fn expires(&self) -> bool {
        match self.stored {
            Stored::Small(bytes) => packed::elements(bytes).any(|element| element.expire_at_ms != 0),
            Stored::Large(elements) => elements.expires(),
        }
    }

    /// The number of stored elements, including expired ones.
    pub fn positions(&self) -> usize {
        match self.stored {
            Stored::Small(bytes) => packed::live_count(bytes, 0),
            Stored::Large(elements) => elements.len(),
        }
    }

    /// The element of this name.
    #[inline(always)]
    pub fn get(&self, name: &[u8]) -> Option<Element<'a>> {
        let found = match self.stored {
            Stored::Small(bytes) => packed::find(bytes, name).map(|(_, element)| element),
            Stored::Large(elements) => elements.get(name),
        };
        found.filter(|element| !element.has_expired(self.now_ms))
    }

    /// The element at a position; `None` if there is none or it has expired.
    #[inline(always)]
    pub fn at(&self, position: usize) -> Option<Element<'a>> {
        let found = match self.stored {
            Stored::Small(bytes) => packed::take_element(&mut packed::after(bytes, position)),
            Stored::Large(elements) => elements.at(position),
        };
        found.filter(|element| !element.has_expired(self.now_ms))
    }

    /// The elements from a position on, expired ones included: items of lists and members of sorted sets never expire.
    #[inline(always)]
    pub fn iter_from(&self, position: usize) -> Iter<'a> {
        match self.stored {
            Stored::Small(bytes) => Iter::packed(packed::after(bytes, position)),
            Stored::Large(elements) => elements.iter_from(position),
        }
    }

    /// How many elements come before this value and name. The collection must be ordered by value.
    pub fn rank_of(&self, value: &[u8], name: &[u8]) -> usize {
        match self.stored {
            Stored::Small(bytes) => {
                packed::elements(bytes).take_while(|it| (it.value, it.name) < (value, name)).count()
            }
            Stored::Large(elements) => elements.rank_of(value, name),
        }
    }

    /// The number of elements whose names are below `name`. The collection must be ordered by name.
    pub fn count_before(&self, name: &[u8]) -> usize {
        match self.stored {
            Stored::Small(bytes) => packed::elements(bytes).take_while(|element| element.name < name).count(),
            Stored::Large(elements) => elements.count_before(name),
        }
    }

    /// The elements whose names are at least `name`. The collection must be ordered by name.
    pub fn iter_from_name(&self, name: &[u8]) -> Iter<'a> {
        match self.stored {
            Stored::Small(bytes) => Iter::packed(&bytes[packed::seek(Order::Name, bytes, name).0.start..]),
            Stored::Large(elements) => elements.iter_from_name(name),
        }
    }

    /// The elements whose names are below `name`, in descending order. The collection must be ordered by name.
    pub fn iter_before_name(&self, name: &[u8]) -> impl Iterator<Item = Element<'a>> + use<'a> {
        let (small, large) = match self.stored {
            Stored::Small(bytes) => (Some(&bytes[..packed::seek(Order::Name, bytes, name).0.start]), None),
            Stored::Large(elements) => (None, Some(elements.leaves_before(name))),
        };
        let leaves = small.into_iter().chain(large.into_iter().flatten());
        leaves.flat_map(|leaf| {
            // Most elements have at least this size, so the vector rarely grows.
            let mut elements: Vec<Element<'a>> = Vec::with_capacity(leaf.len().min(4 << 10) / 12);
            elements.extend(packed::elements(leaf));
            elements.into_iter().rev()
        })
    }

    /// All elements.
    pub fn iter(&self) -> impl Iterator<Item = Element<'a>> + use<'a> {
        let now_ms = self.now_ms;
        self.iter_from(0).filter(move |element| !element.has_expired(now_ms))
    }

    /// Visits about `count` elements, starting at `cursor`, and returns the cursor to continue from. A scan starts and
    /// ends with cursor 0. An element that exists throughout the scan is visited exactly once.
    pub fn scan(&self, cursor: u64, count: usize, mut visit: impl FnMut(Element<'a>)) -> u64 {
        match self.stored {
            Stored::Small(_) => {
                self.iter().for_each(visit);
                0
            }
            Stored::Large(elements) => {
                let seen = std::cell::Cell::new(0);
                let visit = |element: Element<'a>| {
                    seen.set(seen.get() + 1);
                    if !element.has_expired(self.now_ms) && !elements.is_stale(&element) {
                        visit(element);
                    }
                };
                let next = elements.walk(&packed::sort_key_at(cursor), visit, || seen.get() < count);
                next.map_or(0, |sort_key| packed::cursor_at(&sort_key))
            }
        }
    }
}
