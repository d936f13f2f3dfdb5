//! Commands on lists. `basic.rs` has the commands, and explains how a list is stored.

pub(super) mod basic;
mod events;
mod work;
