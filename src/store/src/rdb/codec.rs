//! The interface through which each kind of value provides its RDB encoding.

use super::batches::Commands;
use super::{DumpError, Items, Reader, Scan, VERSION, push_len};
use crate::elements::Element;
use crate::value::collection::Collection;
use crate::{EntryKind, Value};

/// The RDB encoding of one kind of value.
#[derive(Debug)]
pub(crate) struct Codec {
    /// All RDB types that decode to this kind.
    pub types: &'static [RdbType],
    /// Whether the decoded items form a valid value.
    pub is_valid: fn(&Items) -> bool,
    /// Appends a chunk of a value. The first chunk must begin with the type byte. Only collections are encoded in more
    /// than one chunk.
    pub encode: fn(&Value<'_>, Chunk, &mut Vec<u8>) -> Encoded,
    /// Converts decoded items into commands that rebuild the value at a key. `None` if the kind is not a collection.
    pub commands: Option<for<'a> fn(&'a Items, &'a [u8]) -> Commands<'a>>,
}

/// One of the layouts in which Redis serializes a kind of value.
#[derive(Debug)]
pub(crate) struct RdbType {
    /// The type byte.
    pub number: u8,
    /// Decodes the bytes that follow the type byte. The input is untrusted.
    pub decode: fn(&mut Reader<'_>, &mut Items) -> Result<(), DumpError>,
    /// Reads the same bytes from a file, without decoding them.
    pub scan: Scan,
}

/// Looks up a type byte in the codecs of all kinds.
pub(super) fn find(number: u8) -> Option<(EntryKind, &'static Codec, &'static RdbType)> {
    EntryKind::ALL.iter().find_map(|&kind| {
        let codec = kind.rdb()?;
        Some((kind, codec, codec.types.iter().find(|rdb_type| rdb_type.number == number)?))
    })
}

/// The part of a value that is to be encoded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Chunk {
    /// The position of the first element.
    pub from: usize,
    /// The chunk ends once its elements take this many bytes. `None` requests the whole value.
    pub bytes_max: Option<usize>,
    /// Elements that have expired at this wall time are left out.
    pub now_ms: u64,
}

/// The result of encoding a [`Chunk`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Encoded {
    /// The oldest RDB version that supports the type byte that was written.
    pub version: u16,
    /// The position at which the next chunk starts, or 0 if the value is complete.
    pub next: usize,
}

impl Chunk {
    /// Appends this chunk of a collection in the usual layout: `header` (which begins with the type byte), the number
    /// of elements, and then each element as `push_element` writes it.
    pub fn push_elements(
        self,
        value: &Value<'_>,
        header: &[u8],
        out: &mut Vec<u8>,
        push_element: impl Fn(&Element<'_>, &mut Vec<u8>),
    ) -> Encoded {
        let collection = value.collection(value.kind()).unwrap_or(Collection::EMPTY);
        if self.from == 0 {
            out.extend_from_slice(header);
            push_len(collection.at_time(self.now_ms).len(), out);
        }
        let end = out.len().saturating_add(self.bytes_max.unwrap_or(usize::MAX));
        for (index, element) in collection.iter_from(self.from).enumerate() {
            if out.len() >= end {
                return Encoded { version: VERSION, next: self.from + index };
            }
            if !element.has_expired(self.now_ms) {
                push_element(&element, out);
            }
        }
        Encoded { version: VERSION, next: 0 }
    }
}
