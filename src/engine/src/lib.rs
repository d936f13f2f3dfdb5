//! The logic of a ringdove node: replication, failover, membership and recovery, as a state machine without I/O.
//!
//! Start with [`interface`]. Its [`Engine`](interface::Engine) receives every event through a method call, and returns
//! the resulting work as [`Output`](interface::Output) values. The server and the simulator both drive this one type.
//!
//! Behind the `Engine`, each [`lane`] holds a group of [partitions](partition), which execute and replicate writes. The
//! [`node`] does everything that concerns the whole process. It routes operations ([`router`]), holds those that
//! cannot run yet ([`waiting`]), talks to other nodes ([`peers`], [`message`]), takes part in gossip ([`membership`]), and runs the [`controller`] while it is the Raft
//! leader. [`journal`] defines what the node writes to its data directory.
//!
//! **Architecture Invariant:** this crate uses no Tokio, sockets, clocks, threads, locks or global random number
//! generators. It receives time and entropy as arguments, and returns its results as values.
#![forbid(unsafe_code)]
#![deny(missing_docs)]

pub mod config;
pub mod controller;
pub mod interface;
pub mod journal;
pub mod lane;
pub mod membership;
pub mod message;
pub mod node;
pub mod partition;
pub mod peers;
pub mod router;
pub mod sink;
pub mod stats;
pub mod waiting;
