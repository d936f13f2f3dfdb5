//! The interface between the commands of ringdove and the code that routes and runs them.
//!
//! Start with [`command`]. It defines the command table, which has one row for each command, and runs commands, scripts and
//! transactions on a partition's keyspace. The commands on keys and on each data type are in `ringdove-families`.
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
pub mod trailer;
