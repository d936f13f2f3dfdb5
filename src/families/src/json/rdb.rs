//! Documents in the RDB format of RedisJSON: one string, which is JSON text in version 3, and CBOR in version 4.

use super::document::Document;
use super::input::Compact;
use super::meter::Meter;
use super::parts::{Part, parts_of_text};
use super::plan::Plan;
use super::{JSON, cbor};
use crate::rdb::batches::{Command, Commands};
use crate::rdb::module::{self, ModuleId};
use crate::rdb::{Chunk, Codec, DumpError, Encoded, Items, Reader, VERSION, push_len};
use ringdove_commands::command::REPLY_BYTES_MAX;
use ringdove_store::Value;
use ringdove_store::value::collection::Collection;
use std::borrow::Cow;

const TEXT: ModuleId = ModuleId::new(b"ReJSON-RL", 3);
const CBOR: ModuleId = ModuleId::new(b"ReJSON-RL", 4);
/// Each chunk takes a walk through the whole document, so a larger document has longer chunks instead of more, as far
/// as a reply can hold them.
const CHUNKS_MAX: usize = 8;

/// A decoded document has one item, its compact text.
pub(super) const RDB: Codec = Codec {
    types: &[
        TEXT.rdb_type(|dump, items| decode(dump, items, |text| Some(Cow::Borrowed(text)))),
        CBOR.rdb_type(|dump, items| decode(dump, items, |cbor| cbor::to_json(cbor).map(Cow::Owned))),
    ],
    is_valid: Some(|_| true),
    encode,
    walked_bytes: Some(|value| value.len()),
    restore: |e, items, _| {
        let (text, key) = (items.iter().next().unwrap_or_default(), e.key(1));
        let meter: Meter = Meter::of(e, &[text]).with_room(e.room_bytes_at(key));
        let plan: Plan = Plan::of_root(&Document { elements: Collection::EMPTY, meter }, text)?;
        plan.check(e)?;
        e.keys.delete(key);
        plan.apply(e, key)
    },
    commands,
};

fn decode(
    dump: &mut Reader<'_>,
    items: &mut Items,
    to_json: fn(&[u8]) -> Option<Cow<'_, [u8]>>,
) -> Result<(), DumpError> {
    let string: Cow<'_, [u8]> = module::string(dump, items)?;
    let value: Option<Compact> = to_json(&string).and_then(|json| Compact::parse(&json).ok());
    items.push(&value.ok_or(DumpError::Format)?.text).and_then(|()| module::end(dump))
}

/// The type byte and the value of a dump with this JSON text.
pub(crate) fn of_text(text: &[u8]) -> Vec<u8> {
    let mut out: Vec<u8> = Vec::new();
    push_head(text.len(), &mut out);
    out.extend_from_slice(text);
    out.push(module::END);
    out
}

fn push_head(text_len: usize, out: &mut Vec<u8>) {
    TEXT.push(out);
    out.push(module::STRING);
    push_len(text_len, out);
}

/// The position of a chunk is an offset in the text.
fn encode(value: &Value<'_>, chunk: Chunk, out: &mut Vec<u8>) -> Encoded {
    let document: Document<'_> = Document::unmetered(value.collection(JSON).unwrap_or(Collection::EMPTY));
    if chunk.from == 0 {
        push_head(document.text_len(document.root()), out);
    }
    let bytes_min: usize = (value.len() / CHUNKS_MAX + 1).min(REPLY_BYTES_MAX / 2);
    let bytes_max: usize = chunk.bytes_max.unwrap_or(usize::MAX).max(bytes_min);
    let (end, mut at): (usize, usize) = (chunk.from.saturating_add(bytes_max), 0);
    document.write(document.root(), &mut |piece| {
        let within = |offset: usize| offset.saturating_sub(at).min(piece.len());
        out.extend_from_slice(&piece[within(chunk.from)..within(end)]);
        at += piece.len();
    });
    out.extend((at <= end).then_some(module::END));
    Encoded { version: VERSION, next: if at <= end { 0 } else { end } }
}

fn commands<'a>(items: &'a Items, key: &'a [u8]) -> Commands<'a> {
    Box::new(parts_of_text(items.iter().next().unwrap_or_default()).map(move |part: Part| -> Command<'a> {
        let (name, args) = part.into_command();
        [name.as_bytes().into(), key.into()].into_iter().chain(args.into_iter().map(Cow::Owned)).collect()
    }))
}
