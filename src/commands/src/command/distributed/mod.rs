//! Distributed transactions, which run commands on keys of several partitions atomically.
//!
//! This module knows what the commands mean. The engine runs the commit protocol, in `partition/primary/transactions/`.
//!
//! - `request.rs`: the encoding of a transaction as the arguments of `RD.TX`.
//! - `plan.rs`: divides a transaction into one *fragment* per partition.
//! - `excerpt.rs`: the parts of a value that a partition lends to another.
//! - `trial.rs`: runs a fragment without changing anything, and returns its replies and effects.
//! - `replies.rs`: combines the replies of the fragments.
//! - `reset.rs`: scripts that list the keys of all slots in order to delete them.
//! - `list_move.rs`: the halves of `LMOVE`, for a single node.
//! - `flush_mark.rs`: orders transactions with FLUSHALL.
//!
//! Most commands run in the partition of their keys, so their cost does not depend on the size of the values. A command
//! whose own keys are in several partitions, such as `RENAME`, runs in one partition, the
//! *executor*. The other partitions *lend* their values to the executor, and later receive the effects on those keys.
//! Every command on a lent key runs at the executor, so the commands on each key keep their order.
//!
//! Commands such as `MSET` and `JSON.MSET` are split by key instead. Such a command must change nothing if one of its pieces fails. The
//! coordinator then aborts the attempt, and repeats a transaction with further commands without splitting that command.

pub mod excerpt;
mod flush_mark;
mod list_move;
mod plan;
mod replies;
mod request;
pub mod reset;
mod trial;

pub use flush_mark::FlushMark;
pub use list_move::ListMove;
pub use plan::{Executor, Fragment, Plan};
pub use replies::{Layout, WrittenKeys};
pub use request::{Form, LockSet, Request, RequestWriter, Writer};
pub use trial::{Changes, Trial, TrialError, TrialLimits};

use super::error::CommandError;
use super::events::Events;
use super::spec::{CommandSpec, Flags, Group, SessionOp};

/// The limit on a transaction's commands, on the values that it lends, and on the effects in each partition, in bytes.
pub const BYTES_MAX: usize = ringdove_core::limits::TRANSACTION_BYTES_MAX;

/// The row of all steps of the protocol. The first argument names the step.
pub const SPEC: &CommandSpec = &SPECS[0];
/// The same for a transaction that only reads. Its steps are reads.
pub const READ_SPEC: &CommandSpec = &SPECS[1];

#[rustfmt::skip] // One row per line.
pub(super) const SPECS: &[CommandSpec] = &[
    CommandSpec::session(Group::RINGDOVE, "rd.tx", -2, Flags::WRITE.and(Flags::DISTRIBUTED).and(Flags::NOSCRIPT), SessionOp::Distributed, "0.2.0", "Run a step of a transaction on several partitions. For internal use")
        // Each command of the transaction sends its own events.
        .with_events(Events::Silent),
    CommandSpec::session(Group::RINGDOVE, "rd.tx_ro", -2, Flags::READONLY.and(Flags::DISTRIBUTED).and(Flags::NOSCRIPT), SessionOp::Distributed, "0.3.0", "As RD.TX, for a transaction that only reads"),
];

/// The words with which the errors about the limits of a transaction begin, after their codes.
pub const LIMITED: &str = "An operation on keys of several slots may";

/// Whether a transaction was refused with this reply because it is too large, or takes too long.
pub fn exceeds_limit(reply: &[u8]) -> bool {
    let text: Option<&[u8]> =
        reply.strip_prefix(b"-").and_then(|error| error.splitn(2, |&it| it == b' ').nth(1));
    text.is_some_and(|text| text.starts_with(LIMITED.as_bytes()))
}

/// The error for a transaction that exceeds [`BYTES_MAX`].
pub fn too_large() -> CommandError {
    CommandError::Text(format!(
        "CROSSSLOT {LIMITED} send, copy or write at most {} MiB, so nothing was written. \
         Give the keys a common hash tag such as {{user1}}, use a database from 1 to 15, or send less at a time",
        BYTES_MAX >> 20
    ))
}
