//! Commands on sets. `basic.rs` has the commands. `algebra.rs` computes unions, intersections and differences, for
//! sorted sets as well.

pub(super) mod algebra;
pub(super) mod basic;
mod events;
pub(super) mod order;
