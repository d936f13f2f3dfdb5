//! Strings in Redis's RDB format.

use crate::rdb::{Codec, Encoded, RdbType, VERSION, batches, push_len};
use ringdove_store::Value;
use ringdove_store::value::string::StringValue;

pub(crate) const RDB_STRING: u8 = 0;

/// A decoded string is a single item.
pub(super) const RDB: Codec = Codec {
    types: &[RdbType::string(RDB_STRING, |dump, items| {
        dump.string(items).and_then(|string| items.push(&string))
    })],
    is_valid: Some(|_| true),
    encode: |value, _, out| {
        let string: StringValue<'_> = value.as_string().unwrap_or(StringValue::EMPTY);
        out.push(RDB_STRING);
        push_len(string.len(), out);
        out.reserve(string.len());
        string.pieces(0..string.len()).for_each(|piece| out.extend_from_slice(piece));
        Encoded { version: VERSION, next: 0 }
    },
    walked_bytes: None,
    restore: |e, items, expire_at_ms| {
        let string: &[u8] = items.iter().next().unwrap_or_default();
        e.check_value_len(string.len())?;
        e.keys.put(e.key(1), Value::string(string), expire_at_ms);
        Ok(())
    },
    commands: |items, key| batches::split_items("SET", key, items),
};
