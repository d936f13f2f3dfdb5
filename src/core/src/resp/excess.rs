//! Skips the rest of a command that exceeds a size limit, so that the client gets an error and the connection stays
//! usable.

use super::decoder::{LINE_BYTES_MAX, ProtocolError, length_at};
use thiserror::Error;

/// The most bytes that are skipped. If a command is longer, the connection is closed instead.
const SKIPPED_BYTES_MAX: u64 = 1 << 30;
/// The minimum encoded size of an argument, including its length line.
const ARGUMENT_BYTES_MIN: u64 = 6;
/// The number of bytes at the end of a line.
const LINE_END: u64 = 2;

/// The limit that a command exceeds. Its text is the error that the client gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Limit {
    /// The size in bytes of one argument.
    #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len, {0} bytes)")]
    Argument(usize),
    /// The number of arguments, the command's name included.
    #[error("ERR argument list exceeds maximum allowed size ({0} arguments)")]
    Arguments(usize),
    /// The size in bytes of the whole command.
    #[error("ERR command exceeds maximum allowed size ({0} bytes)")]
    Command(usize),
    /// The size in bytes of an inline command.
    #[error("ERR inline command exceeds maximum allowed size ({0} bytes)")]
    Line(usize),
    /// The limits before authentication: the number of arguments, and the size of each in bytes.
    #[error(
        "NOAUTH Authentication required. Before it, a command may have {0} arguments of {1} bytes at most"
    )]
    Unauthenticated(usize, usize),
}

/// The state of skipping a command that exceeds a limit.
#[derive(Debug)]
pub struct Excess {
    /// The limit.
    pub limit: Limit,
    rest: Rest,
    skipped: u64,
}

/// The part of a command that is still to be skipped.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rest {
    /// Everything up to the end of the line.
    Line,
    /// `bytes` of an argument, its line end included, and `count` further arguments.
    Arguments { bytes: u64, count: u64 },
}

impl Excess {
    /// Starts skipping `rest`. Returns `None` if `rest` is too long to be skipped.
    pub(super) fn new(limit: Limit, rest: Rest) -> Option<Excess> {
        let announced = match rest {
            Rest::Line => 0,
            Rest::Arguments { bytes, count } => {
                bytes.saturating_add(count.saturating_mul(ARGUMENT_BYTES_MIN))
            }
        };
        (announced <= SKIPPED_BYTES_MAX).then_some(Excess { limit, rest, skipped: 0 })
    }

    /// Skips the received part of the command at the front of `input`. Returns how many bytes to drop, and whether
    /// the command ends with them.
    ///
    /// # Errors
    /// Fails if the bytes are no longer a valid command, or it is too long even to be skipped.
    pub fn pass(&mut self, input: &[u8]) -> Result<(usize, bool), ProtocolError> {
        let mut at = 0;
        let is_over = loop {
            match &mut self.rest {
                Rest::Line => match input[at..].iter().position(|&byte| byte == b'\n') {
                    Some(end) => {
                        at += end + 1;
                        break true;
                    }
                    None => {
                        at = input.len();
                        break false;
                    }
                },
                Rest::Arguments { bytes, count } => {
                    let received = (*bytes).min((input.len() - at) as u64);
                    *bytes -= received;
                    at += received as usize;
                    if *bytes > 0 {
                        break false;
                    }
                    if *count == 0 {
                        break true;
                    }
                    match input.get(at) {
                        None => break false,
                        Some(b'$') => {}
                        Some(&other) => return Err(ProtocolError::expected_bulk(other)),
                    }
                    let (too_big, invalid) = (ProtocolError::LengthLineTooBig, ProtocolError::InvalidLength);
                    let Some((length, next)) = length_at(input, at + 1, too_big, invalid)? else {
                        break false;
                    };
                    let length = u64::try_from(length).map_err(|_| invalid)?;
                    if length > SKIPPED_BYTES_MAX {
                        return Err(invalid);
                    }
                    (*bytes, *count) = (length + LINE_END, *count - 1);
                    at = next;
                }
            }
        };
        self.skipped += at as u64;
        if !is_over && self.skipped > SKIPPED_BYTES_MAX {
            return Err(match self.rest {
                Rest::Line => ProtocolError::InlineTooBig,
                Rest::Arguments { .. } => ProtocolError::CommandTooBig,
            });
        }
        Ok((at, is_over))
    }
}

/// Whether an overlong line looks like part of an HTTP request.
pub(super) fn is_http(line: &[u8]) -> bool {
    let name = line.split(u8::is_ascii_whitespace).find(|word| !word.is_empty()).unwrap_or_default();
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}

/// Starts skipping an overlong inline command whose end is not in `buffer`. Fails if the line looks like HTTP.
pub(super) fn of_line(buffer: &[u8]) -> Result<Excess, ProtocolError> {
    if is_http(buffer) {
        return Err(ProtocolError::Http);
    }
    Excess::new(Limit::Line(LINE_BYTES_MAX), Rest::Line).ok_or(ProtocolError::InlineTooBig)
}
