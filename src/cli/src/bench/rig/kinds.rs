//! The kinds of collections, and the commands that fill them.
//!
//! The benchmarks in `benches/` also use this module.

use std::fmt::Write;
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_64;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Hash,
    List,
    Set,
    SortedSet,
}

impl Kind {
    pub const ALL: [Kind; 4] = [Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet];

    /// The name that the `TYPE` command returns.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Hash => "hash",
            Kind::List => "list",
            Kind::Set => "set",
            Kind::SortedSet => "zset",
        }
    }

    /// Builds the command that adds the elements with these numbers. Names and values are 16 bytes long, like those
    /// that `redis-benchmark` generates from `elt:__rand_int__`.
    pub fn add(self, key: &str, numbers: Range<u64>) -> String {
        let name = match self {
            Kind::Hash => "HSET",
            Kind::List => "RPUSH",
            Kind::Set => "SADD",
            Kind::SortedSet => "ZADD",
        };
        let mut command = format!("{name} {key}");
        for number in numbers {
            let _infallible = match self {
                Kind::Hash => write!(command, " elt:{number:012} val:{number:012}"),
                Kind::List | Kind::Set => write!(command, " elt:{number:012}"),
                // Scores are random.
                Kind::SortedSet => {
                    write!(command, " {} elt:{number:012}", xxh3_64(&number.to_le_bytes()) % 1_000_000)
                }
            };
        }
        command
    }
}
