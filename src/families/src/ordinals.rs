//! Ordinals, which order the items of lists and of JSON arrays. They are assigned with gaps, so that an item can usually be
//! inserted without renumbering its neighbours.

/// The difference between the ordinals of consecutive items that are added at an end.
pub(crate) const GAP: u64 = 1 << 16;
/// The ordinal of the first item of a new sequence.
pub(crate) const MIDDLE: u64 = 1 << 63;
/// The minimum difference between the ordinals of renumbered items.
const STEP_MIN: u64 = 64;

/// The result of [`make_room`].
pub(crate) struct Room<I> {
    /// The number of following items that get new ordinals.
    pub moved: usize,
    /// The ordinals of the new items, and then those of the moved items.
    pub ordinals: I,
}

/// Finds ordinals for `count` new items between the item `before` and the `following` ones.
pub(crate) fn make_room(
    before: Option<u64>,
    following: impl Iterator<Item = u64>,
    count: usize,
) -> Room<impl Iterator<Item = u64>> {
    let (mut following, places) = (following.peekable(), count as u64 + 1);
    let low: u64 =
        before.unwrap_or_else(|| following.peek().map_or(MIDDLE, |first| first.wrapping_sub(places * GAP)));
    let (mut moved, mut step): (u64, u64) = (0, GAP);
    for ordinal in following {
        let free_step: u64 = ordinal.wrapping_sub(low) / (moved + places);
        // The more items are renumbered, the wider their gaps, so that further inserts here renumber few items.
        if free_step >= if moved == 0 { 1 } else { moved.clamp(STEP_MIN, GAP / 4) } {
            step = free_step;
            break;
        }
        moved += 1;
    }
    Room {
        moved: moved as usize,
        ordinals: (1..).map(move |index: u64| low.wrapping_add(index.wrapping_mul(step))),
    }
}
