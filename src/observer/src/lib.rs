//! The observer's side of backups and standby clusters.
//!
//! An [`Observer`] copies each partition of a source cluster while it receives the partition's committed records, and then
//! advances from one consistent cut to the next. It writes both to a [`Sink`]. `ringdove backup` stops at the first cut. A
//! [`Follower`] continues, with a standby cluster as its sink, until [`promote`] opens that cluster.
//!
//! | file | contents |
//! |---|---|
//! | `host.rs` | The links, the clock and the errors |
//! | `source.rs` | The requests to the source, and their size |
//! | `copy.rs` | Which keys of a partition the sink has, and what a record means for the others |
//! | `feed.rs` | The position in one partition's log |
//! | `observer.rs` | The copy of all partitions, and the cuts |
//! | `standby.rs` | The sink that writes to a cluster with any number of partitions |
//! | `follower.rs` | The loop of an import, and the planned switch |
//! | `promotion.rs` | Opening a standby |
//!
//! **Architecture Invariant:** this crate uses no Tokio, sockets, clocks, threads or locks. Its futures only wait for a [`Host`]
//! and its [`Link`]s, so the simulator runs them in virtual time.
#![forbid(unsafe_code)]
#![deny(missing_docs)]
#![allow(async_fn_in_trait, reason = "all futures run on one thread")]

mod copy;
mod feed;
mod follower;
mod host;
mod observer;
mod promotion;
mod source;
mod standby;

pub use copy::{Piece, Sink};
pub use follower::{Ending, Follower, Options};
pub use host::{Error, Event, Host, Link, ask};
pub use observer::Observer;
pub use promotion::{Opened, promote, request_switch};
