//! Bulk loading: builds a large collection by sorting its elements first, so that each piece is written only once.

use super::{Bound, Elements, GROUP_LEN_MAX, Group, OVERHEAD_BYTES, Piece, hashed, ranked};
use crate::due::NEVER_S;
use crate::elements::packed::{self, Change, Element};
use crate::elements::{Order, PIECE_BYTES_MAX, Place};

/// From this many bytes of elements on, bulk loading is faster than inserting one by one.
pub const BUILT_BYTES_MIN: usize = 8 * PIECE_BYTES_MAX;
/// New pieces and groups have some room for later elements.
const PIECE_BYTES: usize = PIECE_BYTES_MAX / 8 * 7 - OVERHEAD_BYTES;
const GROUP_LEN: usize = GROUP_LEN_MAX / 4 * 3;

impl Elements {
    /// Fills an empty collection. If several elements have the same name, the last one wins.
    pub(super) fn build(&mut self, elements: Vec<Element<'_>>) {
        let order = self.order;
        let mut sorted: Vec<(u64, Element<'_>)> = match order {
            Order::Name => elements.into_iter().map(|element| (0, element)).collect(),
            Order::Hash | Order::Value => {
                elements.into_iter().map(|element| (hashed(element.name), element)).collect()
            }
        };
        // Stable: equal names keep their order.
        sorted.sort_by(|(place, element), (other_place, other)| {
            (place, element.name).cmp(&(other_place, other.name))
        });
        sorted.reverse();
        sorted.dedup_by(|(_, earlier), (_, later)| earlier.name == later.name);
        sorted.reverse();
        let elements: Vec<Element<'_>> = sorted.into_iter().map(|(_, element)| element).collect();

        if let Some(ranking) = &mut self.ranking {
            let names: Vec<_> = elements.iter().map(ranked).collect();
            ranking.build(names.iter().map(|name| Element::new(name, b"")).collect());
        }
        self.count = elements.len();
        elements.iter().for_each(|element| self.note_len(element));
        let pieces = pieces_of(order, &elements);
        self.bytes = pieces.iter().map(Piece::size).sum();
        self.due_s = pieces.iter().map(|piece| piece.due_s).min().unwrap_or(NEVER_S);
        let mut pieces = pieces.into_iter().peekable();
        while pieces.peek().is_some() {
            let pieces: Vec<_> = pieces.by_ref().take(GROUP_LEN).collect();
            let digest = self.index.digest_of(&pieces);
            self.digest = self.digest.wrapping_add(digest);
            self.groups.push(Group::of(pieces, digest));
        }
    }
}

/// Packs elements that are in order.
fn pieces_of(order: Order, elements: &[Element<'_>]) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let (mut from, mut last) = (Bound::default(), Place::new());
    let mut bytes = Vec::with_capacity(PIECE_BYTES_MAX);
    for element in elements {
        let (change, place) = (Change::Put(*element), packed::place_of(order, element.name));
        // Elements with the same sort key must stay in the same piece.
        if !bytes.is_empty() && bytes.len() + packed::len_of(&change) > PIECE_BYTES && place != last {
            pieces.push(Piece::new(std::mem::take(&mut from), &[&bytes]));
            bytes.clear();
            from = Bound::between(&last, &place);
        }
        packed::push(&change, &mut bytes);
        last = place;
    }
    if !bytes.is_empty() {
        pieces.push(Piece::new(from, &[&bytes]));
    }
    pieces
}
