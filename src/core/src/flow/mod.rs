//! Flow control: one budget for the memory of a node's work in progress.
//!
//! An incomplete command counts by the bytes received. A complete command is charged until its reply has been sent. The reply follows
//! forwarding, replication and the journal, so the charge covers their copies too. Only the start of a command and the reading
//! of a long command ever wait for the budget. Nothing inside the cluster does.
//!
//! Each client has a [`Meter`], which adds up its charges and says whether its next command may begin. The node has one
//! [`Ledger`], which adds up the meters, and decides whose turn it is once the budget is spent. A driver calls
//! [`Meter::offer`] before it lets a client run, and [`Meter::settle`] afterwards.
//!
//! The charge for a reply is a prediction. **Invariant:** the prediction only sets a client's pace, and the limits on memory apply
//! to true lengths. The bytes by which a client's unsent replies exceed their charges are its *surplus*, which the ledger adds up. Wherever
//! the reply to a read finds no room, that reply is [withheld](Withheld), and the read is repeated with the true charge. Other
//! commands cannot be repeated, so a driver closes the clients with the most surplus if the node's [`Buffers`] are full.

mod buffers;
mod ledger;
mod meter;
mod reply_sizes;
mod stalls;
#[cfg(test)]
mod tests;
mod withheld;

pub use buffers::{Buffers, SET_ASIDE_BYTES_MAX};
pub use ledger::{AccountId, Demand, Ledger, SILENT_US_MAX, TICK_US, Usage, Verdict};
pub use meter::{Charge, Holdings, Meter, Work};
pub use reply_sizes::FEW_VALUES_MAX;
pub use stalls::Scope;
pub use withheld::Withheld;

/// The charge for the bookkeeping of one operation, in bytes.
pub const OPERATION_BYTES: usize = 512;
/// A client may always hold replies of this length, even if the node's memory for replies is exhausted.
pub const UNCHARGED_REPLY_BYTES_MAX: usize = 64 << 10;
/// The copies of a request that a node may hold at once: in the input, in the partition's log or the router, in a frame, and in
/// the journal's buffer.
const REQUEST_COPIES: usize = 4;

/// Frees the part of an input buffer that an earlier, long command has left unused, because no charge covers that part.
#[inline]
pub fn trim_input(input: &mut Vec<u8>, is_slowed: bool) {
    let unused_bytes_max: usize = if is_slowed { 32 << 10 } else { 256 << 10 };
    if input.capacity() > 2 * input.len() + unused_bytes_max {
        input.shrink_to_fit();
    }
}

/// The charge for a request of this length, without its reply.
#[inline(always)]
pub fn cost_of(request_bytes: usize) -> usize {
    REQUEST_COPIES * request_bytes + OPERATION_BYTES
}
