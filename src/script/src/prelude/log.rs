//! Writes the messages of `redis.log` to the node's log, at a bounded rate and length.

use super::Native;
use mlua::{BorrowedBytes, Result};
use ringdove_core::script::Stopwatch;
use ringdove_core::text::visible;
use std::cell::Cell;
use std::sync::Arc;

const MESSAGE_BYTES_MAX: usize = 1024;
/// The limit for each level, so that hidden debug messages do not displace warnings.
const MESSAGES_PER_SECOND_MAX: u64 = 100;

pub(super) fn register(native: &Native<'_>, stopwatch: &Arc<dyn Stopwatch>) -> Result<()> {
    native.table.raw_set("LOG_BYTES_MAX", MESSAGE_BYTES_MAX)?;
    let counts: [Cell<(u64, u64)>; 4] = Default::default();
    native.add_with("log", stopwatch, move |_, stopwatch, (level, message): (usize, BorrowedBytes)| {
        let counter = &counts[level.min(3)];
        let (second, (counted_second, count)) = (stopwatch.now_us() / 1_000_000, counter.get());
        let count = if second == counted_second { count + 1 } else { 1 };
        counter.set((second, count));
        if count <= MESSAGES_PER_SECOND_MAX {
            let text = visible(&String::from_utf8_lossy(&message[..message.len().min(MESSAGE_BYTES_MAX)]));
            write(level, format_args!("a script logged: {text}"));
        } else if count == MESSAGES_PER_SECOND_MAX + 1 {
            write(
                level,
                format_args!(
                    "scripts call redis.log too often; their other messages in this second are dropped"
                ),
            );
        }
        Ok(())
    })
}

fn write(level: usize, message: std::fmt::Arguments<'_>) {
    match level {
        0 => tracing::trace!("{message}"),
        1 => tracing::debug!("{message}"),
        2 => tracing::info!("{message}"),
        _ => tracing::warn!("{message}"),
    }
}
