//! The Redis serialization protocol (RESP2 and RESP3): codecs for commands and replies.
//!
//! - [`Decoder`] parses commands from a read buffer without copying; [`Excess`] skips commands that exceed a limit.
//! - [`ReplyWriter`] encodes replies as RESP2 or RESP3.
//! - [`Reply`] is a reply as a client parses it.
//!
//! Source: the Redis serialization protocol specification (RESP2, and RESP3 as negotiated by HELLO).

mod decoder;
mod excess;
mod inline;
mod reply;
mod writer;

pub use decoder::{
    COMMON_ARGS_MAX, CommandPrefix, CommonArgs, Decoded, Decoder, DecoderLimits, LARGE_BYTES_MIN,
    ProtocolError, Trust,
};
pub use excess::{Excess, Limit};
pub use inline::unquote;
pub use reply::{Reply, ReplyError, ReplyLimits, reply_len};
pub use writer::ReplyWriter;

use serde::{Deserialize, Serialize};

/// Which version of the protocol a client asked for with HELLO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proto {
    /// RESP2: the default of a new connection.
    #[default]
    Resp2,
    /// RESP3: adds nulls, maps, sets, doubles, booleans and verbatim strings.
    Resp3,
}
