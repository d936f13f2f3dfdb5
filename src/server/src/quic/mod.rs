//! The mesh: QUIC links between nodes, and the connections of clients.
//!
//! Each node has one UDP port. Two nodes have one link at a time, dialled by either of them. It carries ordered
//! frames in three [classes](ringdove_core::frame::Class) (one stream per class and direction), requests (one stream
//! each) and datagrams. A [`Hello`](ringdove_client::quic::Hello) opens every connection, under TLS 1.3 with both sides verified
//! ([`pki`](ringdove_client::pki)).
//!
//! The node calls [`mesh`] and receives events through [`Links`]. `link` runs one connection and its tasks. `accept`
//! and `maintain` establish connections, `current` keeps one of them for each peer, and `liveness` ends those that are silent.
//! `probe` asks whether a node listens. `addresses`, `paths` and `secrets` find copied addresses, small MTUs and previous secrets.
//! [`raw`] provides a bare endpoint with the same settings, for benchmarks. The
//! handshake and the QUIC settings are in [`ringdove_client::quic`], because clients need them too.
//!
//! The mesh runs on one thread inside a `LocalRuntime`, where quinn batches packets well and nothing needs a lock.

mod accept;
mod addresses;
mod admission;
mod counters;
mod current;
mod drivers;
mod link;
mod liveness;
mod maintain;
pub mod mesh;
mod paths;
mod probe;
pub mod raw;
mod refusals;
mod secrets;

#[cfg(test)]
mod tests;

pub use addresses::{PROBE, RefusedJoiner};
pub use counters::MeshCounters;
pub use mesh::{Links, LocalFuture, Mesh, MeshConfig, Rejection, RequestError};
pub use probe::Prober;
pub use refusals::Mismatch;
