//! Commands on lists. `basic.rs` has the commands, and explains how a list is stored.

pub(super) mod basic;
mod events;
#[cfg(test)]
mod tests;
mod work;
