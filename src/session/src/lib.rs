//! The front end of a node, without the sockets: it turns requests into commands, and their results into replies.
//!
//! - `calls.rs` is shared by all kinds of clients. It runs commands at their partitions, and combines the replies if a
//!   command is split into parts. [`Calls`] tracks the commands of a QUIC client or an embedding program.
//! - `catalog.rs`, which all kinds of clients share too, has the commands SCRIPT and FUNCTION.
//! - [`Connection`] turns the bytes of a Redis client into commands, and their replies into bytes. It keeps the replies
//!   in order and enforces the connection's limits.
//! - [`Session`] is the server's state for a client: protocol, name, authentication.
//! - [`Backend`] runs commands. The engine's `EngineSink` implements this trait.
//! - [`NodeInfo`] and [`Host`] provide everything else that a connection needs from its node. A driver implements them.
//!
//! Commands about the connection, the server or the cluster are answered here. All others go to partitions through
//! [`Backend::submit`].
//!
//! **Architecture Invariant:** this crate uses no Tokio, sockets, clocks, threads, locks or global random number
//! generators. It receives time and entropy as arguments, and returns its results as values.
#![forbid(unsafe_code)]
#![deny(missing_docs)]

mod acl;
mod administration;
mod answer;
mod awaited;
mod backend;
mod batch;
mod calls;
mod catalog;
mod client;
#[cfg(test)]
mod client_tests;
mod cluster;
#[cfg(test)]
mod command_tests;
mod config;
mod connection;
mod hello;
mod hooks;
mod host;
mod info;
mod keyspace;
#[cfg(test)]
mod large_value_tests;
#[cfg(test)]
mod life_tests;
#[cfg(test)]
mod limit_tests;
mod memory;
mod monitoring;
#[cfg(test)]
mod monitoring_tests;
mod olric;
mod pubsub;
#[cfg(test)]
mod pubsub_tests;
#[cfg(test)]
mod quic_life_tests;
mod replicas;
mod script_cache;
pub mod sentinel;
#[cfg(test)]
mod silence_tests;
mod state;
pub mod telemetry;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod tracking;
mod transaction;
#[cfg(test)]
mod transaction_tests;
#[cfg(test)]
mod turn_tests;
#[cfg(test)]
mod withheld_tests;

pub use acl::{Guard, NO_ACL_FILE, UsersState};
pub use backend::{Backend, ClientRequest, ClusterRequest, NodeRequest, Oversight};
pub use calls::{Call, CallAccounts, CallUser, Calls, LoginError};
pub use catalog::{CatalogCommand, CatalogQuery, CatalogUpdate};
pub use client::{ClientCounts, ClientState, ClientStates};
pub use cluster::has_port;
pub use config::{HOLD_LEVEL, OwnSettings, SLOW_LEN_BOUND, SLOW_LEN_MAX, SLOWER_THAN, STREAM_BLOCK_LEN};
pub use connection::{Connection, ConnectionLimits, life};
pub use host::{
    ClientInfo, ConfigSetError, ConnectionId, Host, JournalStats, LinkInfo, LocalReplica, NodeInfo, NodeTask,
    Op, OpId, SaveStats, Stats, Submitted,
};
pub use keyspace::{KeyCounts, PartialInfo};
pub use memory::{MemoryPurposes, MemoryStats};
pub use ringdove_commands::command::ServerMode;
pub use script_cache::{ScriptCache, ScriptLocation};
pub use state::Session;
pub use telemetry::Telemetry;
