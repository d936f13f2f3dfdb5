//! Geospatial commands. `basic.rs` adds and reads locations, and `search.rs` finds the locations in an area.
//! `geohash.rs` encodes coordinates as the scores of a sorted set.

pub(super) mod basic;
mod geohash;
pub(super) mod search;
