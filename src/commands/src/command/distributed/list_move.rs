//! Expresses `LMOVE` and `RPOPLPUSH` as a push and a pop, which a single node can run in one step without a transaction.

use crate::command::spec::CommandSpec;
use crate::command::table::lookup;
use ringdove_store::EntryView;

/// The two halves of a command with [`Flags::MOVES_ITEM`](crate::command::Flags::MOVES_ITEM).
#[derive(Clone, Copy, Debug)]
pub struct ListMove {
    /// Runs first, with the destination and the item. Redis reports the events in this order.
    pub push: &'static CommandSpec,
    /// Runs on the source. Its reply is that of the whole command.
    pub pop: &'static CommandSpec,
    pops_left: bool,
}

impl ListMove {
    /// Returns `None` if the arguments do not name two ends.
    pub fn of(args: &[&[u8]]) -> Option<ListMove> {
        let is_left = |at: usize, default: bool| match args.get(at) {
            Some(end) if end.eq_ignore_ascii_case(b"LEFT") => Some(true),
            Some(end) => end.eq_ignore_ascii_case(b"RIGHT").then_some(false),
            None => Some(default),
        };
        let (pops_left, pushes_left): (bool, bool) = (is_left(3, false)?, is_left(4, true)?);
        Some(ListMove {
            push: lookup(if pushes_left { b"lpush" } else { b"rpush" })?,
            pop: lookup(if pops_left { b"lpop" } else { b"rpop" })?,
            pops_left,
        })
    }

    /// Whether an entry holds a list.
    pub fn accepts(&self, entry: &EntryView<'_>) -> bool {
        self.pop.group.kinds.contains(&entry.value.kind())
    }

    /// The item that the pop would take from `source`, if that is a list.
    pub fn item<'a>(&self, source: &EntryView<'a>) -> Option<&'a [u8]> {
        let list = source.value.collection(source.value.kind()).filter(|_| self.accepts(source))?;
        Some(list.at(if self.pops_left { 0 } else { list.len().checked_sub(1)? })?.value)
    }
}
