//! The QUIC client. It sends each command directly to the primary of its key, pipelines commands, and gives writes
//! sequence numbers so that a retried write is applied only once.
//!
//! ```no_run
//! # async fn run() -> Result<(), ringdove::Error> {
//! use ringdove::client::{Client, ClientConfig};
//!
//! let client = Client::connect(ClientConfig::new(["127.0.0.1:7379"])).await?;
//! let visits = client.map::<str, u64>("visits").await?;
//! visits.set("front page", &1).await?;
//! assert_eq!(visits.get("front page").await?, Some(1));
//! # Ok(())
//! # }
//! ```
//!
//! The submodules are:
//!
//! - `calls`: [`Client`] and its retry loop;
//! - `routing`: which node receives a command, and whether the command can be retried;
//! - `numbering`: the sequence numbers of writes;
//! - `nodes`: one link per node, and the latest view of the partition table;
//! - `link`: a single connection;
//! - `dial`: opening connections;
//! - `subscribing`: publish/subscribe.

mod calls;
mod config;
mod dial;
#[cfg(test)]
pub(crate) mod fake_cluster;
mod link;
mod nodes;
mod numbering;
mod routing;
mod subscribing;
#[cfg(test)]
mod tests;

pub use calls::Client;
pub use config::ClientConfig;
