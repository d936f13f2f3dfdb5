//! The types and protocols that all other ringdove crates share, including the client.
//!
//! Start with [`ids`], which defines the identifiers of nodes, partitions, epochs and records. Then read [`table`]: the
//! partition table says which nodes hold each partition, and it is the state that Raft replicates. The table
//! includes the [`catalog`] of scripts, functions and [users](acl), and the [`key_groups`], from which [`database`] computes the slot
//! of a key.
//!
//! The other modules fall into four groups:
//!
//! - The client protocols are [`resp`] for Redis clients and [`client_wire`] for QUIC clients. [`dedup`] lets a partition
//!   recognize a retried write, and [`outcome`] describes how an operation ended. [`flow`] slows clients down under overload.
//!   [`pop_receipt`] lets a node put back what it could not deliver. [`fixed_settings`] compares two clusters before a move.
//! - [`key_spec`], [`timeout`], [`number`] and [`glob`] interpret the arguments of commands.
//! - [`time`] and [`hlc`] define the cluster's time and the versions of values. [`level`] numbers the versions of the
//!   protocol between nodes.
//! - [`pubsub`] and [`notifications`] keep track of subscriptions and keyspace events. [`clients`] has the types of
//!   client-side caching, and of commands that concern the clients of all nodes.
//!
//! **Architecture Invariant:** this crate uses no Tokio, sockets, clocks, threads, locks or global random number
//! generators. It receives time and entropy as arguments, and returns its results as values.
#![forbid(unsafe_code)]
#![deny(missing_docs)]

pub mod absences;
pub mod acl;
pub mod catalog;
pub mod client_wire;
pub mod clients;
pub mod commit_age;
mod counters;
pub mod database;
pub mod dedup;
pub mod failure_timeout;
pub mod fixed_settings;
pub mod flow;
pub mod forget;
pub mod frame;
pub mod glob;
pub mod hashed_map;
pub mod hlc;
pub mod ids;
pub mod key;
pub mod key_groups;
pub mod key_spec;
pub mod large;
pub mod level;
pub mod limits;
pub mod loss;
pub mod mutants;
pub mod notifications;
pub mod number;
pub mod observer;
pub mod outcome;
pub mod pop_receipt;
pub mod pubsub;
pub mod quorum;
pub mod random;
pub mod recent;
pub mod resize;
pub mod resp;
pub mod role;
pub mod script;
mod shared_bytes;
pub mod small_map;
pub mod sort;
pub mod table;
pub mod text;
pub mod time;
pub mod timeout;
pub mod token;
