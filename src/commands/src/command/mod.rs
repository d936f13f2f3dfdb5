//! The command table, which RESP connections, QUIC clients and embedding programs share.
//!
//! A command is a list of arguments, its name first. [`resolve`] finds its [`CommandSpec`],
//! [`plan()`] decides where it runs, and [`execute`] runs it at the primary of one partition and
//! writes the reply in the client's encoding. A command that touches several partitions is split
//! into parts: a [`Gather`], at the node that received the command, combines their replies.
//!
//! Each family of commands has a file with its rows of the command table and its functions.
//! Semantics, replies and error texts follow the command reference of Redis 7.

mod blocking;
mod collections;
mod cross_slot;
mod error;
mod events;
mod execution;
mod gather;
mod geo;
mod hash;
mod keys;
mod list;
mod lock;
mod number;
mod plan;
mod server;
mod set;
mod size;
mod sorted_set;
mod spec;
mod string;
mod table;
#[cfg(test)]
mod tests;
mod transaction;
#[cfg(test)]
mod undo_tests;

pub use blocking::{Sources, awaited_keys, pops_from, timeout_of, wait_ms};
pub use error::CommandError;
pub use execution::{Execution, Request, execute};
pub use gather::{AtOnce, Gather, Step, Sub};
pub(crate) use number::database;
pub use plan::{Plan, has_many_slots, plan};
pub(crate) use server::basic::answer_anywhere;
pub use server::introspection::{
    write_all, write_categories, write_category, write_docs, write_help, write_info, write_keys, write_list,
};
pub use server::olric::DMapOp;
pub use size::Size;
pub use spec::{CollectionRead, CommandSpec, ElementArg, Exec, Flags, Gathering, Group, Route, SessionOp};
pub use table::{all, lookup, resolve};
pub use transaction::{CommandList, Locality, keys_of as transaction_keys, place_of};
