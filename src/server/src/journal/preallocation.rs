//! Preallocates memory for the replay of a large journal. A thread maps the memory ahead of the replay, which would
//! otherwise spend up to half of its time in page faults.

use ringdove_store::PreparedBlock;
use std::sync::mpsc::{Receiver, sync_channel};

/// Preallocation starts once this much data is loaded. Less data replays quickly anyway, and a small node may have no
/// memory to spare.
pub const LOADED_BYTES_MIN: u64 = 512 << 20;
/// The maximum number of blocks that are prepared in advance.
const AHEAD_MAX: usize = 8;

/// Starts a thread that maps blocks of memory until the returned receiver is dropped.
pub fn blocks() -> Receiver<PreparedBlock> {
    let (blocks, prepared) = sync_channel(AHEAD_MAX);
    let prepare = move || while blocks.send(PreparedBlock::map()).is_ok() {};
    let _only_slower_without = std::thread::Builder::new().name("journal memory".to_owned()).spawn(prepare);
    prepared
}
