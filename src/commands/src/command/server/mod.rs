//! The rows of the commands that a connection handles itself: commands about the connection, the server or the cluster,
//! publish/subscribe, and Olric's commands. Most of them are implemented in the crate `ringdove-session`.
//!
//! `introspection.rs` describes the command table to clients.

pub(super) mod acl;
pub(super) mod administration;
pub(super) mod audit;
pub(super) mod basic;
pub mod info;
pub(super) mod introspection;
pub(super) mod maps;
pub(super) mod mode;
pub(super) mod modules;
pub(super) mod monitor;
pub(super) mod monitoring;
pub(super) mod olric;
pub(super) mod pubsub;
mod secrets;
pub(super) mod sentinel;
