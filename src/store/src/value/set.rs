//! Sets: elements without values. See [`elements`](crate::elements).

use super::{Traits, Value};
use crate::elements::Order;
use ringdove_core::number::parse_integer;

/// The most integers that Redis stores as a sorted array.
const INTEGERS_MAX: usize = 512;

pub(super) const TRAITS: Traits =
    Traits { name: "set", is_guarded: false, order: Some(Order::Hash), encoding };

fn encoding(value: &Value<'_>) -> &'static str {
    let are_integers = value.collection(value.kind).is_some_and(|set| {
        set.len() <= INTEGERS_MAX && set.iter().all(|member| parse_integer(member.name).is_some())
    });
    if are_integers { "intset" } else { "hashtable" }
}
