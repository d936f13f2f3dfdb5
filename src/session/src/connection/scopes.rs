//! Tells the node's budget which partitions a connection's commands use, and whether the length of the next command is known.

use super::pipeline::Pipeline;
use crate::transaction::TransactionRoute;
use ringdove_commands::command::lookup;
use ringdove_core::flow::Scope;
use ringdove_core::ids::Slot;
use ringdove_core::table::Table;
use smallvec::SmallVec;

/// A command is judged by the keys among this many arguments.
pub(super) const ARGS_MAX: usize = 16;
/// The length of a command is taken to be known once it lacks no more arguments than a value and the options of `SET`.
const MISSING_ARGS_MAX: usize = 5;

/// Describes the next command to the meter. The command begins with the result of `args`, and `missing` arguments have not arrived.
#[inline(never)]
pub(super) fn describe_next<'a>(
    Pipeline { meter, session, .. }: &mut Pipeline,
    args: &dyn Fn() -> SmallVec<&'a [u8], 8>,
    missing: usize,
    table: &Table,
) {
    meter.describe_next(|| {
        let queued: Option<Scope> = match session.transaction.as_ref().map(|it| it.route).unwrap_or_default()
        {
            TransactionRoute::Anywhere => None,
            TransactionRoute::Slot(slot) => Some(Scope::One(table.partition_of(slot))),
            TransactionRoute::CrossSlot => Some(Scope::Several),
        };
        let mut args: SmallVec<&[u8], 8> = args();
        // Empty arguments stand in for the missing ones, so that the keys have their positions.
        args.resize((args.len() + missing).min(ARGS_MAX), b"");
        let spec = args.first().and_then(|name| lookup(name));
        let spread = table.spread_of(table.places.named(session.info.map));
        let keys = spec.into_iter().flat_map(|spec| spec.keys.of(&args)).filter(|key| !key.is_empty());
        let scopes = keys.map(|key| Scope::One(spread.partition(key))).chain(queued);
        (scopes.reduce(Scope::and), missing <= MISSING_ARGS_MAX && !session.is_in_transaction())
    });
}

/// Notes the slot of the script or transaction with this number, if that command has just become pending.
pub(super) fn note_slot(pipeline: &mut Pipeline, number: u64, slot: Option<Slot>, table: &Table) {
    if let Some(pending) = pipeline.pending.back_mut().filter(|_| pipeline.next > number) {
        pending.scope = slot.map(|slot| table.partition_of(slot)).into();
    }
}
