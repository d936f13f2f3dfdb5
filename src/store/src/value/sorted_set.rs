//! Sorted sets: the members are elements, whose values are their scores.

use super::collection::{Collection, Stored};
use super::{Traits, Value};
use crate::elements::{Element, Order, packed};
use crate::rdb::batches::{self, Commands};
use crate::rdb::file::FileError;
use crate::rdb::{Codec, DumpError, Items, Pack, RdbType, Reader, Scanner, push_string};
use std::io::Read;

pub(super) const TRAITS: Traits = Traits {
    name: "zset",
    is_guarded: false,
    order: Some(Order::Value),
    encoding: |value: &Value<'_>| match super::collection::encoding(value, 128) {
        "hashtable" => "skiplist",
        other => other,
    },
    rdb: Some(RDB),
};

/// A score, encoded in 8 bytes so that byte order equals numeric order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Score([u8; 8]);

impl Score {
    /// The score of a number, which must not be NaN.
    pub fn of(number: f64) -> Score {
        // Adding 0 turns -0 into 0, so that both have the same encoding.
        let bits = (number + 0.0).to_bits();
        let ordered = if bits >> 63 == 1 { !bits } else { bits | 1 << 63 };
        Score(ordered.to_be_bytes())
    }

    /// The score of a member.
    pub fn of_member(member: &Element<'_>) -> Score {
        Score::from_bytes(member.value.first_chunk().copied().unwrap_or_default())
    }

    /// The score with these bytes.
    pub fn from_bytes(bytes: [u8; 8]) -> Score {
        Score(bytes)
    }

    /// The number.
    pub fn number(self) -> f64 {
        let ordered = u64::from_be_bytes(self.0);
        f64::from_bits(if ordered >> 63 == 1 { ordered & !(1 << 63) } else { !ordered })
    }

    /// The encoded score, which is stored as the value of the member's element.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The smallest score that is greater than this one.
    pub fn next(self) -> Score {
        Score(u64::from_be_bytes(self.0).saturating_add(1).to_be_bytes())
    }
}

impl<'a> Collection<'a> {
    /// How many members come before this score and name.
    pub fn rank_of(&self, score: Score, name: &[u8]) -> usize {
        match self.stored {
            Stored::Small(bytes) => {
                let is_before = |member: &Element<'_>| (member.value, member.name) < (score.as_bytes(), name);
                packed::elements(bytes).take_while(is_before).count()
            }
            Stored::Large(elements) => elements.rank_of(score.as_bytes(), name),
        }
    }
}

const RDB_ZSET_TEXT: u8 = 3;
const RDB_ZSET: u8 = 5;
const RDB_ZSET_ZIPLIST: u8 = 12;
const RDB_ZSET_LISTPACK: u8 = 17;

/// The items of a decoded sorted set alternate between members and their [`Score`].
const RDB: Codec = Codec {
    types: &[
        RdbType {
            number: RDB_ZSET_TEXT,
            decode: |dump, items| decode_members(dump, items, text_score),
            scan: scan_text,
        },
        RdbType {
            number: RDB_ZSET,
            decode: |dump, items| decode_members(dump, items, |dump| dump.array().map(f64::from_le_bytes)),
            scan: scan_binary,
        },
        RdbType {
            number: RDB_ZSET_ZIPLIST,
            decode: |dump, items| decode_pack(dump, Pack::Ziplist, items),
            scan: |file| file.string(),
        },
        RdbType {
            number: RDB_ZSET_LISTPACK,
            decode: |dump, items| decode_pack(dump, Pack::Listpack, items),
            scan: |file| file.string(),
        },
    ],
    is_valid: |items| items.are_unique_elements(2),
    encode: |value, chunk, out| {
        chunk.push_elements(value, &[RDB_ZSET], out, |member, out| {
            push_string(member.name, out);
            out.extend_from_slice(&Score::of_member(member).number().to_le_bytes());
        })
    },
    commands: Some(commands),
};

/// Decodes a count of members, and then the name and the score of each member.
fn decode_members(
    dump: &mut Reader<'_>,
    items: &mut Items,
    read_score: fn(&mut Reader<'_>) -> Result<f64, DumpError>,
) -> Result<(), DumpError> {
    for _ in 0..dump.count()? {
        let name = dump.string(items)?;
        items.push(&name)?;
        push_score(read_score(dump)?, items)?;
    }
    Ok(())
}

/// Decodes a compact encoding in which each member is followed by its score as text.
fn decode_pack(dump: &mut Reader<'_>, pack: Pack, items: &mut Items) -> Result<(), DumpError> {
    dump.pack(pack, items)?;
    for (at, item) in items.take().iter().enumerate() {
        if at % 2 == 0 { items.push(item)? } else { push_score(parse_score(item)?, items)? }
    }
    Ok(())
}

/// Reads a score that is stored as length-prefixed text.
fn text_score(dump: &mut Reader<'_>) -> Result<f64, DumpError> {
    match dump.byte()? {
        253 => Err(DumpError::Format),
        254 => Ok(f64::INFINITY),
        255 => Ok(f64::NEG_INFINITY),
        len => parse_score(dump.take(usize::from(len))?),
    }
}

fn parse_score(text: &[u8]) -> Result<f64, DumpError> {
    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(DumpError::Format)
}

fn push_score(number: f64, items: &mut Items) -> Result<(), DumpError> {
    if number.is_nan() {
        return Err(DumpError::Format);
    }
    items.push(Score::of(number).as_bytes())
}

fn scan_text(file: &mut Scanner<dyn Read + '_>) -> Result<(), FileError> {
    for _ in 0..file.count()? {
        file.string()?;
        let len = file.byte()?;
        // The lengths 253 to 255 stand for NaN and the infinities, and no text follows them.
        file.take(if len < 253 { len.into() } else { 0 })?;
    }
    Ok(())
}

fn scan_binary(file: &mut Scanner<dyn Read + '_>) -> Result<(), FileError> {
    for _ in 0..file.count()? {
        file.string()?;
        file.take(8)?;
    }
    Ok(())
}

fn commands<'a>(items: &'a Items, key: &'a [u8]) -> Commands<'a> {
    batches::split("ZADD", key, items.pairs(), |(member, score), batch| {
        let score = Score::of_member(&Element::new(member, score)).number().to_string();
        batch.command.extend([score.into_bytes().into(), member.into()]);
        member.len()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_ordered_as_numbers() {
        let numbers =
            [f64::NEG_INFINITY, -1e300, -2.0, -1.0, -1e-300, 0.0, 1e-300, 0.5, 1.0, 3.0, f64::INFINITY];
        assert!(numbers.map(Score::of).is_sorted_by(|a, b| a < b && a.next() <= *b));
        assert_eq!(numbers.map(|number| Score::of(number).number()), numbers);
        assert_eq!(Score::of(-0.0), Score::of(0.0));
    }
}
