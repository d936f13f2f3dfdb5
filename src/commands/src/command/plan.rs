//! Decides where a command runs: at the connection, at one partition, or in parts at several partitions.

use super::error::CommandError;
use super::gather::Gather;
use super::scan::slot_argument;
use super::script::ScriptCall;
use super::spec::{CommandSpec, Route, SessionOp};
use ringdove_core::database::Spread;
use ringdove_core::ids::{PartitionId, Slot};
use ringdove_core::resp::Proto;

/// Where a command runs.
#[derive(Debug)]
pub enum Plan {
    /// At the connection that received the command.
    Session(SessionOp),
    /// At the primary of one partition.
    One {
        /// The partition.
        partition: PartitionId,
        /// The slot of its keys.
        slot: Slot,
    },
    /// As a script, at the primary of this slot. Without a slot, the first key that the script uses decides.
    Script(Option<Slot>),
    /// In parts at several partitions. The receiving node combines their replies.
    Gather(Box<Gather>),
}

/// Plans a command that [`resolve`](super::resolve) found for `args`. `entropy` decides where
/// RANDOMKEY starts. Allocates only for a [`Plan::Gather`].
///
/// # Errors
/// If the keys have to share a slot and don't, or if the arguments are invalid wherever the command
/// runs.
#[inline]
pub fn plan(
    spec: &'static CommandSpec,
    args: &[&[u8]],
    proto: Proto,
    spread: Spread<'_>,
    entropy: u64,
) -> Result<Plan, CommandError> {
    let partitions = spread.partitions;
    match spec.route {
        Route::Session(op) => Ok(Plan::Session(op)),
        Route::Key | Route::Copies | Route::Streams => {
            check_pairs(spec, args)?;
            // A command whose `numkeys` argument yields no keys fails wherever it runs, so send it to slot 0.
            let has_none = || spec.keys.of(args).next().is_none().then_some(Slot(0));
            match common_slot(spec, args, spread).or_else(has_none) {
                Some(slot) => Ok(one(slot, partitions)),
                None if matches!(spec.route, Route::Copies) => {
                    Ok(Plan::Gather(Box::new(Gather::of_copies(spec, args, proto, spread))))
                }
                None => Err(CommandError::CrossSlot),
            }
        }
        Route::Script(source) => ScriptCall::slot(source, args, spread).map(Plan::Script),
        Route::Slot => {
            let slot = slot_argument(args)?;
            Ok(one(spread.together().unwrap_or(slot), partitions))
        }
        Route::PerKey(gathering) => {
            check_pairs(spec, args)?;
            match common_slot(spec, args, spread) {
                Some(slot) => Ok(one(slot, partitions)),
                None => Ok(Plan::Gather(Box::new(Gather::per_key(spec, gathering, args, proto, spread)))),
            }
        }
        Route::PerPartition(gathering) => {
            let gather = Gather::per_partition(spec, gathering, args, proto, spread, entropy)?;
            Ok(Plan::Gather(Box::new(gather)))
        }
    }
}

/// Whether the keys of a command that can be split into parts are in several slots.
///
/// # Errors
/// If the last key has no value.
#[inline]
pub fn has_many_slots(spec: &CommandSpec, args: &[&[u8]], spread: Spread<'_>) -> Result<bool, CommandError> {
    check_pairs(spec, args)?;
    Ok(common_slot(spec, args, spread).is_none())
}

/// Refuses a list of keys and values whose last key has no value.
#[inline]
fn check_pairs(spec: &CommandSpec, args: &[&[u8]]) -> Result<(), CommandError> {
    let complete = spec.keys.step != 2 || args.len() % 2 == 1;
    if complete { Ok(()) } else { Err(CommandError::Arity(spec.name)) }
}

fn one(slot: Slot, partition_count: u16) -> Plan {
    Plan::One { partition: slot.partition(partition_count), slot }
}

/// The slot of all keys; `None` if they are in several slots.
#[inline]
pub(super) fn common_slot(spec: &CommandSpec, args: &[&[u8]], spread: Spread<'_>) -> Option<Slot> {
    let mut keys = spec.keys.of(args);
    let slot = spread.slot(keys.next()?);
    keys.all(|key| spread.slot(key) == slot).then_some(slot)
}
