//! Ringdove's own commands for distributed locks. `basic.rs` has the commands, and explains leases and fencing tokens.
//! `loads.rs` lets one client load the value of a missing key while the others wait.

pub(super) mod basic;
pub(super) mod loads;
