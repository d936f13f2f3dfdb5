//! The commands of ringdove, and the client sessions that submit them.
//!
//! Start with [`command`]. It contains the command table, which has one row for each command, and the functions that
//! run the commands on a partition's keyspace.
//!
//! A [`session`] is the state of one client connection. It decodes commands, answers those that concern only the
//! connection, and submits the others as [operations](op) to a [`Backend`](session::Backend). The engine implements
//! that trait, so this crate knows nothing about replication.
//!
//! **Architecture Invariant:** this crate uses no Tokio, sockets, clocks, threads, locks or global random number
//! generators. It receives time and entropy as arguments, and returns its results as values.
#![forbid(unsafe_code)]
#![deny(missing_docs)]

pub mod command;
pub mod op;
pub mod session;
