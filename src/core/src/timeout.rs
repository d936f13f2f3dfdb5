//! The timeout argument of blocking commands. Nodes and clients both need to know how long a command may block.

use crate::number::parse_integer;

/// The longest wait that messages between nodes can express, minus one hour of margin for the reply.
const WAIT_MS_MAX: u64 = (u32::MAX - 3_600_000) as u64;

/// The position and the unit of a blocking command's timeout. The command's name is argument 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timeout {
    /// The argument at this index, in seconds. A timeout of 0 means forever.
    Seconds(u8),
    /// The last argument, in seconds. A timeout of 0 means forever.
    SecondsLast,
    /// The argument at this index, in whole milliseconds. A timeout of 0 means that the command does not block.
    Millis(u8),
}

/// Why a timeout in seconds is invalid. The texts are those of Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimeoutError {
    /// The argument is not a finite number.
    #[error("timeout is not a float or out of range")]
    NotNumber,
    /// The number is below zero.
    #[error("timeout is negative")]
    Negative,
    /// The number of milliseconds does not fit into an `i64`.
    #[error("timeout is out of range")]
    TooLarge,
}

impl Timeout {
    /// How long the command with these arguments may block, in milliseconds. Returns 0 if the timeout is invalid, because
    /// the command then fails at once.
    pub fn wait_ms(self, args: &[&[u8]]) -> u64 {
        let seconds = |text: &&[u8]| parse_seconds(text).ok();
        let wait_ms = match self {
            Timeout::Seconds(at) => args.get(usize::from(at)).and_then(seconds),
            Timeout::SecondsLast => args.last().and_then(seconds),
            Timeout::Millis(at) => args.get(usize::from(at)).and_then(|text| parse_millis(text)),
        };
        wait_ms.unwrap_or(0).min(WAIT_MS_MAX)
    }
}

/// Parses a timeout in whole milliseconds. Returns `None` if `text` is negative or not an integer.
pub fn parse_millis(text: &[u8]) -> Option<u64> {
    parse_integer(text).and_then(|ms| u64::try_from(ms).ok())
}

/// Parses a timeout in seconds, which may have a fraction, and returns it in milliseconds. A timeout of 0 means
/// forever, and is returned as `u64::MAX`.
///
/// # Errors
/// Fails if `text` is not a number, is negative or is too large.
pub fn parse_seconds(text: &[u8]) -> Result<u64, TimeoutError> {
    let seconds = std::str::from_utf8(text).ok().and_then(|text| text.parse::<f64>().ok());
    match seconds.filter(|seconds| seconds.is_finite()) {
        None => Err(TimeoutError::NotNumber),
        Some(seconds) if seconds < 0.0 => Err(TimeoutError::Negative),
        Some(seconds) if seconds * 1_000.0 >= i64::MAX as f64 => Err(TimeoutError::TooLarge),
        Some(0.0) => Ok(u64::MAX),
        Some(seconds) => Ok((seconds * 1_000.0).ceil() as u64),
    }
}
