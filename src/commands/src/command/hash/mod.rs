//! Commands on hashes. `basic.rs` reads and writes fields, and `expiry.rs` handles the expiry of individual fields.

pub(super) mod basic;
mod events;
pub(super) mod expiry;
