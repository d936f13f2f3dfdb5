//! Hashes: fields with values. See [`elements`](crate::engine::store::elements).

use super::collection::encoding;
use super::{Traits, Value};
use crate::engine::store::elements::Order;

pub(super) const TRAITS: Traits = Traits {
    name: "hash",
    is_guarded: false,
    order: Some(Order::Hash),
    encoding: |value: &Value<'_>| encoding(value, 128),
};
