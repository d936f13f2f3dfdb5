//! Memory for the entries of a long journal. A thread takes it from the system ahead of the replay, which would spend up to
//! half of its time in page faults.

use crate::engine::store::PreparedBlock;
use std::sync::mpsc::{Receiver, sync_channel};

/// Shorter journals are replayed in a moment, and their nodes may have no memory to spare.
const JOURNAL_BYTES_MIN: u64 = 256 << 20;
/// Blocks that are prepared ahead.
const AHEAD_MAX: usize = 8;

/// Prepares blocks for a journal of this length, until the receiver is dropped.
pub fn blocks_for(journal_bytes: u64) -> Receiver<PreparedBlock> {
    let (blocks, prepared) = sync_channel(AHEAD_MAX);
    if journal_bytes >= JOURNAL_BYTES_MIN {
        let prepare = move || while blocks.send(PreparedBlock::map()).is_ok() {};
        let _only_slower_without =
            std::thread::Builder::new().name("journal memory".to_owned()).spawn(prepare);
    }
    prepared
}
