//! The mesh: QUIC links between nodes, and the connections of clients.
//!
//! Each node has one UDP port. Two nodes have one link at a time, dialled by either of them. It carries ordered
//! frames in three [classes](crate::engine::frame::Class) (one stream per class and direction), requests (one stream
//! each) and datagrams. A [`Hello`] opens every connection, under TLS 1.3 with both sides verified
//! ([`pki`](super::pki)).
//!
//! The node calls [`mesh`] and receives events through [`Links`]. `link` runs one connection and its tasks. `accept`
//! and `maintain` establish links, and `handshake` exchanges hellos on them. `transport` holds the QUIC settings, and
//! [`raw`] provides a bare endpoint with those settings for benchmarks. [`client`] dials nodes for the client library.
//!
//! Everything but the client side runs on one current_thread runtime inside a `LocalRuntime`: quinn
//! batches well there, and nothing needs a lock.

mod accept;
mod admission;
pub mod client;
mod counters;
mod handshake;
pub mod hello;
mod link;
mod maintain;
pub mod mesh;
pub mod raw;
mod refusals;
mod transport;

#[cfg(test)]
mod tests;

pub use client::{ClientConnection, ClientDialer, connect_client};
pub use counters::MeshCounters;
pub use handshake::{CloseCode, DialError, DownReason, Whose};
pub use hello::Hello;
pub use mesh::{Links, LocalFuture, Mesh, MeshConfig, Refusal, RequestError};
