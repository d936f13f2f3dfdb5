//! Lists. Each item is an element whose name is an ordinal (8 bytes, big-endian). Gaps between the ordinals leave room
//! for insertions.

use super::Traits;
use crate::elements::Order;

pub(super) const TRAITS: Traits =
    Traits { name: "list", is_guarded: false, order: Some(Order::Name), encoding: |_| "quicklist" };
