//! Ringdove's own commands for distributed locks. `basic.rs` has the commands, and explains leases and fencing tokens.

pub(super) mod basic;
