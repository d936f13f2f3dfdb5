//! The payload of FUNCTION DUMP and FUNCTION RESTORE: an opcode and the source code for each library, followed by the
//! same footer as in the dump of a value.

use super::{DumpError, Items, Reader, open, push_footer, push_string};
use thiserror::Error;

/// The opcode that precedes the source code of a library.
const LIBRARY: u8 = 245;
/// The opcode of the release candidates of Redis 7.0, which Redis itself no longer reads.
const EARLY_LIBRARY: u8 = 246;
/// The format version of Redis 7.0, which introduced functions.
const VERSION: u16 = 10;

/// Why a payload cannot be restored. The texts are those of Redis's error replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum PayloadError {
    /// The footer is wrong.
    #[error(transparent)]
    Footer(DumpError),
    /// The payload comes from a release candidate of Redis 7.0.
    #[error("Pre-GA function format not supported")]
    EarlyFormat,
    /// The payload contains something other than libraries.
    #[error("given type is not a function")]
    NoFunction,
    /// The source code of a library is truncated, or the payload exceeds the size limit.
    #[error("Failed loading library payload")]
    Source,
}

/// Encodes the source code of libraries.
pub fn encode<'a>(sources: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut payload = Vec::new();
    for source in sources {
        payload.push(LIBRARY);
        push_string(source, &mut payload);
    }
    push_footer(0, VERSION, &mut payload);
    payload
}

/// Decodes the source code of libraries. Allocates at most a small multiple of `bytes_max`.
///
/// # Errors
/// See [`PayloadError`].
pub fn decode(payload: &[u8], bytes_max: usize) -> Result<Items, PayloadError> {
    let mut reader = Reader::new(open(payload).map_err(PayloadError::Footer)?.0);
    let mut sources = Items::new(bytes_max);
    while let Ok(opcode) = reader.byte() {
        match opcode {
            LIBRARY => {
                let source = reader.string(&mut sources);
                source.and_then(|source| sources.push(&source)).map_err(|_| PayloadError::Source)?;
            }
            EARLY_LIBRARY => return Err(PayloadError::EarlyFormat),
            _ => return Err(PayloadError::NoFunction),
        }
    }
    Ok(sources)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rdb::seal;

    #[test]
    fn a_payload_of_redis_8_is_read_and_written() {
        let dump = b"\xf5@B#!lua name=a\nredis.register_function('f',function() return 1 end)\n\x0e\x00G\x06T\xa4\xe4m\xbb&";
        let sources = decode(dump, 1_000).unwrap();
        assert!(sources.iter().eq([&dump[3..69]]));
        assert_eq!(encode(sources.iter())[..71], [&dump[..69], b"\x0a\x00"].concat());
        assert_eq!(decode(dump, 10).unwrap_err(), PayloadError::Source);
    }

    #[test]
    fn invalid_payloads_are_refused() {
        let error = |payload: &[u8]| decode(payload, 1_000).unwrap_err();
        assert_eq!(error(b"no valid payload"), PayloadError::Footer(DumpError::Footer));
        assert_eq!(error(&seal(b"\xf6a")), PayloadError::EarlyFormat);
        assert_eq!(error(&seal(b"\x00\x01a")), PayloadError::NoFunction);
        assert_eq!(error(&seal(b"\xf5\x09a")), PayloadError::Source);
    }
}
