//! Sets: elements without values. See [`elements`](crate::engine::store::elements).

use super::{Traits, Value};
use crate::engine::command::parse_integer;
use crate::engine::store::elements::Order;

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
