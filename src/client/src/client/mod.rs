//! The QUIC client. It sends each command directly to the primary of its key, pipelines commands, and gives writes
//! sequence numbers so that a retried write is applied only once.
//!
//! The submodules are:
//!
//! - `calls`: [`Client`] and its retry loop;
//! - `routing` and `commands`: which node receives a command, and whether the command can be retried;
//! - `write_numbers`: the sequence numbers of writes;
//! - `maps`: the named maps that have been opened, and their ids, also for an embedded node;
//! - `nodes`: one link per node, and the latest view of the partition table;
//! - `link`: a single connection;
//! - `dial`: opening connections;
//! - `pubsub`: publish/subscribe.

mod calls;
mod commands;
mod config;
mod dial;
#[cfg(test)]
pub(crate) mod fake_cluster;
mod link;
mod maps;
mod nodes;
mod pubsub;
mod routing;
#[cfg(test)]
mod tests;
mod write_numbers;

pub use calls::Client;
pub use config::ClientConfig;
#[doc(hidden)]
pub use dial::Dialer;
#[doc(hidden)]
pub use maps::{FIND_MAP, Location, NodeLink, OpenedMaps, Translation};
#[doc(hidden)]
pub use write_numbers::WriteSequence;
