//! Ringdove's own commands for distributed locks. `basic.rs` has the commands, and explains leases and fencing tokens.
//! `loads.rs` lets one client load the value of a missing key while the others wait.

pub(super) mod basic;
pub(super) mod loads;

use crate::DataType;
use ringdove_commands::command::Group;
use ringdove_store::{EntryKind, Shape};

pub(crate) const TYPE: DataType = DataType {
    name: "lock",
    kind: EntryKind::LOCK,
    shape: Shape::Bytes,
    group: Group::RINGDOVE,
    encoding: |_| "lock",
    rdb: None,
    commands: &[basic::SPECS, loads::SPECS],
    example_writes: "RD.LOCK $key owner $n0000000",
    example_read: "RD.LOCKINFO $key",
};
