//! Hashes: fields with values. See [`elements`](crate::elements).

use super::collection::encoding;
use super::{Traits, Value};
use crate::elements::Order;

pub(super) const TRAITS: Traits = Traits {
    name: "hash",
    is_guarded: false,
    order: Some(Order::Hash),
    encoding: |value: &Value<'_>| encoding(value, 128),
};
