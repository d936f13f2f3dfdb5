//! Formats the lines that MONITOR shows.

use crate::command::spec::{CommandSpec, Flags};
use crate::command::table::is_secret;
use ringdove_core::time::Now;
use std::fmt::Display;
use std::io::Write;

/// A line shows at most this many bytes of a command's arguments.
const SHOWN_BYTES_MAX: usize = 256 << 10;

/// The line for a command of `client`, with its passwords redacted. As in Redis, administrative commands have no line.
pub fn monitor_line(
    spec: &CommandSpec,
    args: &[&[u8]],
    database: u16,
    client: impl Display,
    now: Now,
) -> Option<Vec<u8>> {
    if spec.flags.has(Flags::ADMIN) {
        return None;
    }
    let us = now.wall_ms % 1_000 * 1_000 + now.mono_us % 1_000;
    let mut line = format!("{}.{us:06} [{database} {client}]", now.wall_ms / 1_000).into_bytes();
    let mut room = SHOWN_BYTES_MAX;
    for (at, &arg) in args.iter().enumerate() {
        if room == 0 {
            write!(line, " \"... ({} more arguments)\"", args.len() - at).ok()?;
            break;
        }
        let arg = if spec.secrets.is_some() && is_secret(args, at) { b"(redacted)" } else { arg };
        let (shown, omitted) = arg.split_at(arg.len().min(room));
        room = room.saturating_sub(shown.len() + 3);
        line.extend_from_slice(b" \"");
        shown.iter().for_each(|&byte| escape(byte, &mut line));
        if !omitted.is_empty() {
            write!(line, "... ({} more bytes)", omitted.len()).ok()?;
        }
        line.push(b'"');
    }
    Some(line)
}

/// Appends a byte in the notation that redis-cli reads.
fn escape(byte: u8, line: &mut Vec<u8>) {
    match byte {
        b'\'' => line.push(byte),
        0x07 => line.extend_from_slice(b"\\a"),
        0x08 => line.extend_from_slice(b"\\b"),
        _ => line.extend(byte.escape_ascii()),
    }
}
