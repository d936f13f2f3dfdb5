//! Converts CBOR to JSON text. An array of one numeric type is a byte string with a tag of RFC 8746.

use super::DEPTH_MAX;
use super::text::push_quoted;
use ciborium_ll::{Decoder, Header, simple};
use half::{bf16, f16};
use serde::Serialize;

/// RedisJSON's own tag for arrays of little-endian bfloat16.
const BFLOAT16: u64 = 0x1_0000;

/// `None` if the bytes are not exactly one value that JSON can express.
pub(super) fn to_json(cbor: &[u8]) -> Option<Vec<u8>> {
    let mut converter = Converter { rest: cbor, out: Vec::new() };
    let header: Header = converter.header()?;
    converter.value(header, 0)?;
    converter.rest.is_empty().then_some(converter.out)
}

struct Converter<'a> {
    rest: &'a [u8],
    out: Vec<u8>,
}

impl<'a> Converter<'a> {
    fn header(&mut self) -> Option<Header> {
        Decoder::from(&mut self.rest).pull().ok()
    }

    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..len)
    }

    fn push(&mut self, value: impl Serialize) -> Option<()> {
        serde_json::to_writer(&mut self.out, &value).ok()
    }

    fn close(&mut self, bracket: u8) -> Option<()> {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
        Some(())
    }

    fn value(&mut self, header: Header, depth: usize) -> Option<()> {
        match header {
            Header::Positive(number) => self.push(number),
            Header::Negative(inverse) => self.push(-1 - i128::from(inverse)),
            Header::Float(number) if number.is_finite() => self.push(number),
            Header::Simple(simple::FALSE) => self.push(false),
            Header::Simple(simple::TRUE) => self.push(true),
            Header::Simple(simple::NULL) => self.push(()),
            Header::Text(Some(len)) => {
                str::from_utf8(self.take(len)?).ok().map(|text| push_quoted(text, &mut self.out))
            }
            Header::Array(len) if depth < DEPTH_MAX => self.container(len, false, depth + 1),
            Header::Map(len) if depth < DEPTH_MAX => self.container(len, true, depth + 1),
            Header::Tag(tag) => {
                let Header::Bytes(Some(len)) = self.header()? else { return None };
                self.take(len).and_then(|bytes| self.typed_array(tag, bytes))
            }
            _ => None,
        }
    }

    fn container(&mut self, len: Option<usize>, is_object: bool, depth: usize) -> Option<()> {
        self.out.push(if is_object { b'{' } else { b'[' });
        for _ in 0..len.unwrap_or(usize::MAX) {
            match self.header()? {
                Header::Break if len.is_none() => break,
                name @ Header::Text(_) if is_object => {
                    self.value(name, depth)?;
                    self.out.push(b':');
                    self.header().and_then(|header| self.value(header, depth))?;
                }
                _ if is_object => return None,
                item => self.value(item, depth)?,
            }
            self.out.push(b',');
        }
        self.close(if is_object { b'}' } else { b']' })
    }

    /// The low bits of the tag say whether the numbers are floats, signed and little-endian, and how wide they are.
    fn typed_array(&mut self, tag: u64, bytes: &[u8]) -> Option<()> {
        let (is_float, is_signed, is_little_endian) =
            (tag & 16 != 0, tag & 8 != 0, tag & 4 != 0 || tag == BFLOAT16);
        let width: usize = match tag {
            64..80 => 1 << (tag & 3),
            80..=82 | 84..=86 => 2 << (tag & 3),
            BFLOAT16 => 2,
            _ => return None,
        };
        self.out.push(b'[');
        for number in bytes.chunks(width) {
            let add = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
            let bits: u64 =
                if is_little_endian { number.iter().rfold(0, add) } else { number.iter().fold(0, add) };
            let (unused, finite) = (64 - 8 * width, |number: f32| number.is_finite().then_some(number));
            match (is_float, width) {
                _ if number.len() < width => None,
                _ if tag == BFLOAT16 => self.push(finite(bf16::from_bits(bits as u16).to_f32())?),
                (true, 2) => self.push(finite(f16::from_bits(bits as u16).to_f32())?),
                (true, 4) => self.push(finite(f32::from_bits(bits as u32))?),
                (true, _) => self.value(Header::Float(f64::from_bits(bits)), 0),
                (false, _) if is_signed => self.push((bits << unused).cast_signed() >> unused),
                (false, _) => self.push(bits),
            }?;
            self.out.push(b',');
        }
        self.close(b']')
    }
}
