//! A ringdove node: the drivers that connect the engine to sockets, clocks and disks, and the node's configuration.
//!
//! Start with [`node`], which owns the engine and runs the node's tasks and threads. [`node::serve`] starts and stops a node.
//! The node uses [`quic`] to reach other nodes, [`raft`] to agree on the partition table, [`journal`] to write its data
//! directory, and [`admin_http`] to serve its status and metrics. The [`scheduler`] runs the tasks that work for clients.
//!
//! Programs do not use this crate directly. The `ringdove` crate re-exports its two stable modules, [`config`] and
//! [`embed`]. All other modules may change at any time.
//!
//! **Architecture Invariant:** a driver makes no protocol decision. Decisions that need no socket
//! are made in the engine, where the simulator can test them.
#![forbid(unsafe_code)]
#![deny(missing_docs)]

use std::io;
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};

pub mod admin_http;
pub mod buffers;
pub mod clock;
pub mod config;
pub mod embed;
pub mod handoff;
pub mod journal;
pub mod json_lines;
pub mod log_throttle;
pub mod logging;
pub mod node;
pub mod output;
pub mod process;
pub mod quic;
pub mod raft;
pub mod scheduler;
mod task;
pub mod terminal;
pub mod test_hooks;
pub mod turn;

/// The runtime of one thread of a node. Its tasks never move to another thread.
///
/// # Errors
/// If the operating system refuses the resources for an event loop.
pub fn runtime() -> io::Result<LocalRuntime> {
    Builder::new_current_thread().enable_all().build_local(LocalOptions::default())
}
