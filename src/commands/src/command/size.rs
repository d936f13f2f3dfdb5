//! Upper bounds on the number of bytes that a command writes, for the `size` column of the command table. Transactions
//! use these bounds to check their size before they run.

use ringdove_store::elements::packed::AROUND_BYTES_MAX;

/// The maximum bytes of values that a command with these arguments may write, if the longest value at its keys has
/// `stored` bytes now.
pub type Size = fn(args: &[&[u8]], stored: usize) -> usize;

/// The bound for commands that write no value, such as deletes and changes of an expiry.
pub(super) fn nothing(_: &[&[u8]], _: usize) -> usize {
    0
}

/// The bound for commands that write at most their arguments, each of which may become an element.
pub(super) fn arguments(args: &[&[u8]], _: usize) -> usize {
    args.iter().map(|arg| arg.len() + AROUND_BYTES_MAX).sum()
}

/// The bound for commands that write at most the stored value plus their arguments.
pub(super) fn stored_and_arguments(args: &[&[u8]], stored: usize) -> usize {
    arguments(args, 0) + stored
}

/// The bound for commands that write at most the elements of all their keys.
pub(super) fn all_stored(args: &[&[u8]], stored: usize) -> usize {
    args.len().saturating_mul(stored)
}
