//! The command table, which RESP connections, QUIC clients and embedding programs share.
//!
//! A command is a list of arguments, its name first. [`resolve`] finds its [`CommandSpec`],
//! [`plan()`] decides where it runs, and [`execute`] runs it at the primary of one partition and
//! writes the reply in the client's encoding. A command that touches several partitions is split
//! into parts: a [`Gather`], at the node that received the command, combines their replies.
//!
//! Each family of commands has a file with its rows of the command table and its functions.
//! Semantics, replies and error texts follow the command reference of Redis 7.

mod backup;
mod bit_fields;
mod bits;
mod blocking;
mod cas;
mod collections;
mod copies;
mod counters;
mod describe;
mod dump;
#[cfg(test)]
mod dump_tests;
mod error;
mod events;
mod execution;
mod expiry;
#[cfg(test)]
mod field_tests;
mod fields;
mod gather;
mod geo;
mod geo_search;
#[cfg(test)]
mod geo_tests;
mod geohash;
#[cfg(test)]
mod hash_tests;
mod hashes;
mod hyperloglog;
mod keys;
mod lcs;
#[cfg(test)]
mod list_tests;
mod lists;
mod locks;
mod long_double;
mod monitoring;
mod number;
mod olric;
mod plan;
mod pubsub;
mod ranges;
mod scan;
mod sessions;
mod set_algebra;
mod set_options;
#[cfg(test)]
mod set_tests;
mod sets;
mod size;
mod sort;
#[cfg(test)]
mod sort_tests;
mod sorted_combinations;
mod sorted_ranges;
#[cfg(test)]
mod sorted_set_tests;
mod sorted_sets;
mod spec;
mod strings;
mod table;
#[cfg(test)]
mod tests;
mod transaction;
#[cfg(test)]
mod undo_tests;

pub use blocking::{Sources, awaited_keys, pops_from, timeout_of, wait_ms};
pub use describe::{
    write_all, write_categories, write_category, write_docs, write_help, write_info, write_keys, write_list,
};
pub use error::CommandError;
pub use execution::{Execution, Request, execute};
pub use gather::{AtOnce, Gather, Step, Sub};
pub(crate) use number::database;
pub use olric::DMapOp;
pub use plan::{Plan, has_many_slots, plan};
pub(crate) use sessions::answer_anywhere;
pub use size::Size;
pub use spec::{CollectionRead, CommandSpec, ElementArg, Exec, Flags, Gathering, Group, Route, SessionOp};
pub use table::{all, lookup, resolve};
pub use transaction::{CommandList, Locality, keys_of as transaction_keys, place_of};
