//! Checks JSON from clients and files, and normalises it to compact text.

use super::DEPTH_MAX;
use super::text::push_quoted;
use ringdove_commands::command::CommandError;
use ringdove_core::limits::KEY_BYTES_MAX;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;

/// The longest name of a member, as it is escaped. The name must fit into the name of an element.
const NAME_BYTES_MAX: usize = 65_000;
const _: () = assert!(NAME_BYTES_MAX + 100 < KEY_BYTES_MAX as usize);
/// The names of an object with up to this many members are compared in pairs.
const FEW_MEMBERS_MAX: usize = 24;

/// A valid value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Compact {
    pub text: Vec<u8>,
    /// The most arrays and objects that enclose each other in the value.
    pub depth: usize,
}

impl Compact {
    /// If an object repeats a name, the last value takes the place of the first.
    pub fn parse(json: &[u8]) -> Result<Compact, CommandError> {
        let json: &[u8] = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
        let compact = Compact { text: Vec::with_capacity(json.len()), depth: 0 };
        let (mut writer, mut input) = (
            Writer { compact, depth: 0, members: Vec::new(), has_long_name: false },
            serde_json::Deserializer::from_slice(json),
        );
        input.disable_recursion_limit();
        match writer.deserialize(&mut input).and_then(|()| input.end()) {
            Ok(()) => Ok(writer.compact),
            Err(error) if writer.has_long_name => Err(CommandError::limit(error)),
            Err(error) => Err(CommandError::err(error)),
        }
    }
}

/// Refuses to put a value of the depth `inner` into `outer` arrays and objects, if the document would become too deep.
pub(super) fn check_depth(outer: usize, inner: usize) -> Result<(), CommandError> {
    if outer + inner <= DEPTH_MAX { Ok(()) } else { Err(CommandError::err(TooDeep)) }
}

pub(super) fn check_name(name: &[u8]) -> Result<(), CommandError> {
    if name.len() <= NAME_BYTES_MAX { Ok(()) } else { Err(CommandError::limit(NameTooLong)) }
}

struct TooDeep;

impl fmt::Display for TooDeep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a document may have at most {DEPTH_MAX} levels of arrays and objects")
    }
}

struct NameTooLong;

impl fmt::Display for NameTooLong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the name of a member may have at most {NAME_BYTES_MAX} bytes")
    }
}

/// The offsets of a member in the text: its start, the start of its value, and its end.
type Member = [usize; 3];

struct Writer {
    compact: Compact,
    depth: usize,
    /// Whether parsing has failed with [`NameTooLong`].
    has_long_name: bool,
    /// The members of all objects that have not ended yet.
    members: Vec<Member>,
}

impl Writer {
    fn push<E>(&mut self, bytes: &[u8]) -> Result<(), E> {
        self.compact.text.extend_from_slice(bytes);
        Ok(())
    }

    fn open<E: Error>(&mut self, bracket: u8) -> Result<(), E> {
        self.depth += 1;
        self.compact.depth = self.compact.depth.max(self.depth);
        if self.depth > DEPTH_MAX { Err(E::custom(TooDeep)) } else { self.push(&[bracket]) }
    }

    fn close<E>(&mut self, bracket: u8) -> Result<(), E> {
        self.depth -= 1;
        self.compact.text.pop_if(|last| *last == b',');
        self.push(&[bracket])
    }

    /// Removes the repeated names from the object whose members begin at index `first`.
    fn merge_repeated(&mut self, first: usize) {
        let (text, members): (&[u8], &[Member]) = (&self.compact.text, &self.members[first..]);
        let name = |[start, value, _]: &Member| &text[*start..*value];
        let is_repeated = |at: usize| members[..at].iter().any(|other| name(other) == name(&members[at]));
        if members.len() <= FEW_MEMBERS_MAX && !(1..members.len()).any(is_repeated) {
            return;
        }
        let (mut kept, mut positions): (Vec<Member>, BTreeMap<&[u8], usize>) = Default::default();
        for member in members {
            match positions.entry(name(member)) {
                Entry::Occupied(position) => kept[*position.get()] = *member,
                Entry::Vacant(position) => {
                    position.insert(kept.len());
                    kept.push(*member);
                }
            }
        }
        if kept.len() < members.len() {
            let kept: Vec<&[u8]> = kept.iter().map(|&[start, _, end]| &text[start..end]).collect();
            let (merged, start): (Vec<u8>, usize) = (kept.join(&b','), members[0][0]);
            self.compact.text.truncate(start);
            self.compact.text.extend_from_slice(&merged);
        }
    }
}

impl<'de> DeserializeSeed<'de> for &mut Writer {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        input.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Writer {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.push(b"null")
    }

    fn visit_bool<E>(self, value: bool) -> Result<(), E> {
        self.push(if value { b"true" } else { b"false" })
    }

    fn visit_i64<E>(self, value: i64) -> Result<(), E> {
        self.push(itoa::Buffer::new().format(value).as_bytes())
    }

    fn visit_u64<E>(self, value: u64) -> Result<(), E> {
        self.push(itoa::Buffer::new().format(value).as_bytes())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        serde_json::to_writer(&mut self.compact.text, &value).map_err(E::custom)
    }

    /// A string is borrowed only if it has no escapes, and then it needs none.
    fn visit_borrowed_str<E>(self, value: &'de str) -> Result<(), E> {
        [b"\"", value.as_bytes(), b"\""].into_iter().try_for_each(|piece| self.push(piece))
    }

    fn visit_str<E>(self, value: &str) -> Result<(), E> {
        push_quoted(value, &mut self.compact.text);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        self.open(b'[')?;
        while items.next_element_seed(&mut *self)?.is_some() {
            self.push(b",")?;
        }
        self.close(b']')
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        self.open(b'{')?;
        let (first, mut start): (usize, usize) = (self.members.len(), self.compact.text.len());
        while members.next_key_seed(&mut *self)?.is_some() {
            if self.compact.text.len() - start > NAME_BYTES_MAX + 2 {
                self.has_long_name = true;
                return Err(A::Error::custom(NameTooLong));
            }
            self.push(b":")?;
            let value: usize = self.compact.text.len();
            members.next_value_seed(&mut *self)?;
            self.members.push([start, value, self.compact.text.len()]);
            self.push(b",")?;
            start = self.compact.text.len();
        }
        self.merge_repeated(first);
        self.members.truncate(first);
        self.close(b'}')
    }
}
