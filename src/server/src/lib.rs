//! The I/O around the [`engine`](crate::engine): clocks, sockets, the Raft log, HTTP.
//!
//! **Architecture Invariant:** a driver makes no protocol decision. Decisions that need no socket
//! are made in the engine, where the simulator can test them.

use std::io;
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};

pub mod admin_http;
pub mod buffers;
pub mod clock;
pub mod journal;
pub mod json_lines;
pub mod logging;
pub mod node;
pub mod output;
pub mod pki;
pub mod process;
pub mod quic;
pub mod raft;
pub mod tally;
pub mod terminal;
pub mod turn;
pub mod wake;

/// The runtime of a node: one thread, whose tasks share their state without locks.
///
/// # Errors
/// If the operating system refuses the resources for an event loop.
pub fn runtime() -> io::Result<LocalRuntime> {
    Builder::new_current_thread().enable_all().build_local(LocalOptions::default())
}
