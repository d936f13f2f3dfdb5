//! Commands on sorted sets. `basic.rs` adds, reads and pops members, `ranges.rs` works on ranges of members, and
//! `combinations.rs` has unions, intersections and differences.

pub(super) mod basic;
pub(super) mod combinations;
mod events;
pub(super) mod ranges;
