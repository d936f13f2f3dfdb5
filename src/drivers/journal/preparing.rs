//! Memory for the entries of a long journal. A thread takes it from the system ahead of the replay, which would spend up to
//! half of its time in page faults.

use crate::engine::store::PreparedBlock;
use std::sync::mpsc::{Receiver, sync_channel};

/// Fewer entries are replayed in a moment, and their nodes may have no memory to spare for the blocks.
pub const LOADED_BYTES_MIN: u64 = 512 << 20;
/// Blocks that are prepared ahead.
const AHEAD_MAX: usize = 8;

/// Prepares blocks until the receiver is dropped.
pub fn blocks() -> Receiver<PreparedBlock> {
    let (blocks, prepared) = sync_channel(AHEAD_MAX);
    let prepare = move || while blocks.send(PreparedBlock::map()).is_ok() {};
    let _only_slower_without = std::thread::Builder::new().name("journal memory".to_owned()).spawn(prepare);
    prepared
}
