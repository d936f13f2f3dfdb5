//! The commands of ringdove.
//!
//! Start with [`command`]. It contains the command table, which has one row for each command, and the functions that
//! run the commands on a partition's keyspace.
//!
//! An [operation](op) is a command that is addressed to one partition. This crate knows nothing about connections or
//! replication.
//!
//! **Architecture Invariant:** this crate uses no Tokio, sockets, clocks, threads, locks or global random number
//! generators. It receives time and entropy as arguments, and returns its results as values.
#![forbid(unsafe_code)]
#![deny(missing_docs)]

pub mod command;
pub mod op;
