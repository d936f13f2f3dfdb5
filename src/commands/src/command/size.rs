//! Upper bounds on the number of bytes that a command writes, for the `size` column of the command table. Transactions
//! use these bounds to check their size before they run.

use ringdove_core::number::parse_integer;
use ringdove_store::elements::packed::OVERHEAD_BYTES_MAX;

/// The maximum bytes of values that a command with these arguments may write, if the longest value at its keys has
/// `stored` bytes now.
pub type Size = fn(args: &[&[u8]], stored: usize) -> usize;

/// An upper bound on the number of stored elements per key that a write command returns or rewrites. It lets a
/// transaction change a few elements of a collection even if the whole collection exceeds the size limit of
/// transactions.
#[derive(Clone, Copy, Debug)]
pub(super) enum ElementBound {
    /// The command may use the whole value. This is the default, and is always safe.
    All,
    /// The command uses only the elements that its arguments name.
    Named,
    /// The command pops one element, or as many as a numeric argument says.
    Count,
    /// No stored element counts toward the size of the command.
    Zero,
}

impl ElementBound {
    /// The maximum number of elements for a command with these arguments, or `usize::MAX` if there is no bound.
    pub(super) fn of(self, args: &[&[u8]]) -> usize {
        match self {
            ElementBound::All => usize::MAX,
            ElementBound::Named => args.len(),
            ElementBound::Count => {
                let counts = args[2..].iter().filter_map(|arg| usize::try_from(parse_integer(arg)?).ok());
                counts.max().unwrap_or(0).max(1)
            }
            ElementBound::Zero => 0,
        }
    }
}

/// The bound for commands that write no value, such as deletes and changes of an expiry.
pub(super) fn nothing(_: &[&[u8]], _: usize) -> usize {
    0
}

/// The bound for commands that write at most their arguments, each of which may become an element.
pub(super) fn arguments(args: &[&[u8]], _: usize) -> usize {
    args.iter().map(|arg| arg.len() + OVERHEAD_BYTES_MAX).sum()
}

/// The bound for commands that write at most the stored value plus their arguments.
pub(super) fn stored_and_arguments(args: &[&[u8]], stored: usize) -> usize {
    arguments(args, 0) + stored
}

/// The bound for commands that write at most the elements of all their keys.
pub(super) fn all_stored(args: &[&[u8]], stored: usize) -> usize {
    args.len().saturating_mul(stored)
}
