//! The keyspace section of INFO.

use ringdove_core::database::DATABASES;
use ringdove_core::resp::{Proto, ReplyWriter};
use std::fmt::Write;

/// The numbers of keys in each database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyCounts {
    /// All keys.
    pub keys: [u64; DATABASES as usize],
    /// The keys that have an expiry time.
    pub expiring: [u64; DATABASES as usize],
    /// The hashes in which some field has an expiry time.
    pub subexpiring: [u64; DATABASES as usize],
}

impl KeyCounts {
    /// Adds the keys of another node.
    pub fn add(&mut self, other: &KeyCounts) {
        let own = self.keys.iter_mut().chain(&mut self.expiring).chain(&mut self.subexpiring);
        let others = other.keys.iter().chain(&other.expiring).chain(&other.subexpiring);
        own.zip(others).for_each(|(own, other)| *own = own.saturating_add(*other));
    }

    /// Appends a line for each database that has keys.
    pub(super) fn write_lines(&self, text: &mut String) {
        for (number, keys) in self.keys.iter().enumerate().filter(|(_, keys)| **keys > 0) {
            let (expires, subexpiry) = (self.expiring[number], self.subexpiring[number]);
            // Writing to a string cannot fail.
            let _ =
                write!(text, "db{number}:keys={keys},expires={expires},avg_ttl=0,subexpiry={subexpiry}\r\n");
        }
    }
}

/// A reply to INFO that ends with the title of the keyspace section, whose lines are still missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartialInfo {
    pub(super) text: String,
    pub(super) proto: Proto,
}

impl PartialInfo {
    /// Returns the encoded reply.
    pub fn finish(mut self, counts: &KeyCounts) -> Vec<u8> {
        counts.write_lines(&mut self.text);
        let mut reply = Vec::new();
        ReplyWriter::new(&mut reply, self.proto).verbatim(self.text.as_bytes());
        reply
    }
}
