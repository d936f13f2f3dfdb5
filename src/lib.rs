//! ringdove: a shared pool of memory across machines.
//!
//! A distributed in-memory key/value store and cache. Every node accepts requests for every key, and an acknowledged
//! write survives the loss of any one node.
//!
//! - [`Client`] connects to a cluster over QUIC, and sends each command directly to the primary of its key.
//! - [`Node`] runs a cluster member inside your program. The [`config`] module defines its settings.
//! - Both provide [`Map`]s, which offer typed keys and values, counters, locks and scans. Both also support
//!   publish/subscribe.
//! - [`types`] re-exports the types that appear in their arguments and results.
//!
//! The hidden modules are internal: `engine` contains the logic, `drivers` performs the I/O, and `sim` simulates whole
//! clusters of the same engine in virtual time. They are public only for the project's tests and benchmarks. Apart from
//! the items re-exported in [`types`], they may change at any time.
#![forbid(unsafe_code)]
#![deny(missing_docs)]

pub mod client;
pub mod config;
#[doc(hidden)]
pub mod drivers;
pub mod embed;
#[doc(hidden)]
pub mod engine;
pub mod error;
#[cfg(test)]
mod golden;
pub mod map;
#[cfg(feature = "sim")]
#[doc(hidden)]
pub mod sim;
mod subscription;
pub mod types;

pub use client::{Client, ClientConfig};
pub use embed::{Node, NodeBuilder};
pub use error::Error;
pub use map::{Caller, Map};
pub use subscription::{Event, Message, Subscription};

/// Runs the examples in `docs/rust.md` as doctests.
#[cfg(doctest)]
#[doc = include_str!("../docs/rust.md")]
mod manual {}

/// Runs the example in the README as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}
