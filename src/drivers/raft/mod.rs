//! The Raft log: openraft between a few voters, with the partition table as its state machine.
//!
//! Overview:
//! - [`AgreedLog`] is the handle: form a group, propose entries, read, watch, choose the voters.
//! - [`RpcSender`] sends its messages to other nodes, as opaque bytes; [`channel`] bridges to links
//!   that live on one thread. Incoming messages go to [`AgreedLog::handle`].
//! - `command` defines the log's entries, `log_store` keeps them, `state_machine` applies them, and `seat` runs openraft on
//!   both.
//! - `disk` is the log of a data directory, in a `reserved_file`; `loading` reads it at the start.
//! - `wire` is the wire format of the messages, `network` openraft's view of [`RpcSender`],
//!   `voters` the one task that changes the membership.
//!
//! No voter ever returns without its vote. A node with a data directory syncs votes and entries before it answers, and keeps
//! its [`VoterId`](crate::engine::ids::VoterId) across restarts. A node without one gets a new id with each process.

mod agreed_log;
mod command;
mod config;
mod disk;
mod loading;
mod log_store;
mod network;
mod reserved_file;
mod seat;
mod state_machine;
#[cfg(test)]
mod tests;
mod voters;
mod wire;

pub use agreed_log::{AgreedLog, FormError, LogStatus, ProposeError, Proposed, ReadError, Role, StartError};
pub use config::{ENTRY_BYTES_MAX, LogConfig, RPC_BODY_BYTES_MAX, TABLE_BYTES_MAX};
pub use disk::{Disk, FILE_NAME, Synced};
pub use loading::Loaded;
pub use network::{OutgoingRpc, RpcFailure, RpcSender, channel};
pub use wire::{GroupId, Refusal, Route, recode};
