//! ringdove: a shared pool of memory across machines.
//!
//! A distributed in-memory key/value store and cache. Any node answers any key; an acknowledged
//! write survives the loss of any one node.
//!
//! - [`Client`] connects to a cluster over QUIC, and sends each command directly to the primary of its key.
//! - [`Node`] is a member of a cluster inside your program. [`config`] has all of its settings.
//! - Both have [`Map`]s, with typed keys and values, counters, locks and scans, and both publish and subscribe.
//! - [`types`] has the types of their arguments and results.
//!
//! Hidden modules are internal: `engine` has the logic, `drivers` the I/O, and `sim` runs whole clusters of the same
//! engine under virtual time. They are public for the project's tests and benchmarks, and may change at any time,
//! except for the items in [`types`].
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

/// The examples of the manual's page for Rust programs.
#[cfg(doctest)]
#[doc = include_str!("../docs/rust.md")]
mod manual {}

/// The example of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}
