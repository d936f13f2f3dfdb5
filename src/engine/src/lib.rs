//! The core of ringdove: a state machine without I/O. Start reading at `interface.rs`.
//!
//! **Architecture Invariant:** no code in this directory uses Tokio, sockets, clocks, threads, locks or global random
//! number generators. It receives time and entropy as arguments, and returns its results as values.

pub mod client_wire;
pub mod command;
pub mod config;
pub mod controller;
pub mod database;
pub mod dedup;
pub mod frame;
mod hashed_map;
pub mod hlc;
pub mod ids;
pub mod interface;
pub mod journal;
pub mod lane;
pub mod level;
pub mod membership;
pub mod message;
pub mod mutants;
pub mod node;
pub mod notifications;
pub mod op;
pub mod partition;
pub mod peers;
pub mod pubsub;
pub mod quorum;
pub mod rdb;
pub mod record;
pub mod resp;
pub mod router;
pub mod session;
pub mod stats;
pub mod store;
pub mod table;
pub mod time;
