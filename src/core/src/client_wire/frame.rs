//! The frames of the client protocol.
//!
//! A frame is `length: u32, kind: u8, body`, little-endian throughout; the length counts the kind
//! and the body. Bodies have a fixed layout and are decoded without copying. Every count and length
//! is checked against the received bytes before anything is allocated for it.
//!
//! | kind | direction | body |
//! |---|---|---|
//! | 1 request | to node | `id u64, map u16, partition u16, tagged u8, [client u64, request u64, acknowledged_below u64, age_ms u32], argc u32, argc × (length u32, bytes)` |
//! | 2 table request | to node | – |
//! | 3 open map | to node | `id u64, ttl_ms u64, idle_ms u64, bytes_max u64, name` |
//! | 4 ping | to node | `id u64` |
//! | 5 subscribe | to node | `id u64, is_pattern u8, name` |
//! | 17 response | from node | `id u64, status u8, detail u64, reply` |
//! | 18 table | from node | an encoded [`ClusterView`](super::view::ClusterView) |
//! | 19 map opened | from node | `id u64, map u16` |
//! | 20 pong | from node | `id u64` |
//! | 21 message | from node | `is_pattern u8, [length u32, pattern], length u32, channel, payload` |
//! | 22 may have missed | from node | – |

use crate::dedup::RequestTag;
use crate::ids::{ClientId, MapId, PartitionId, TableVersion};
use crate::key::KeyRef;
use crate::table::MapDefaults;
use smallvec::SmallVec;

/// The size of a frame's length prefix, in bytes.
pub const LENGTH_BYTES: usize = 4;
/// The maximum number of arguments in one request.
pub const ARGS_MAX: usize = 1 << 20;
/// The longest name of a map, in bytes.
pub const MAP_NAME_BYTES_MAX: usize = 255;

const REQUEST: u8 = 1;
const TABLE_REQUEST: u8 = 2;
const OPEN_MAP: u8 = 3;
const PING: u8 = 4;
const SUBSCRIBE: u8 = 5;
const RESPONSE: u8 = 17;
const TABLE: u8 = 18;
const MAP_OPENED: u8 = 19;
const PONG: u8 = 20;
const MESSAGE: u8 = 21;
const MAY_HAVE_MISSED: u8 = 22;

/// The value of the partition field in a request that names no partition.
const NO_PARTITION: u16 = u16::MAX;

/// The arguments of a command, borrowed from the frame.
pub type Args<'a> = SmallVec<&'a [u8], 8>;

/// The fields of a request, except its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestHead {
    /// Identifies the request within its connection; the response repeats it.
    pub id: u64,
    /// The map that the command's keys belong to.
    pub map: MapId,
    /// The partition of the command's key as the client computed it, if there is a single key. Only
    /// a hint: the node computes the partition itself.
    pub partition: Option<PartitionId>,
    /// The deduplication tag. Only writes that may be retried have one.
    pub exactly_once: Option<RequestTag>,
}

/// One command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request<'a> {
    /// Everything but the arguments.
    pub head: RequestHead,
    /// The command's name, followed by its arguments. Never empty.
    pub args: Args<'a>,
}

/// A frame from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ToNode<'a> {
    /// Run a command.
    Request(Request<'a>),
    /// Send the current partition table.
    TableRequest,
    /// Open a map, and define it if it doesn't exist.
    OpenMap {
        /// Identifies the request within its connection, as [`RequestHead::id`] does.
        id: u64,
        /// The map's name, 1 to [`MAP_NAME_BYTES_MAX`] bytes.
        name: &'a str,
        /// The default expiry and memory limit that the map gets if it doesn't exist yet.
        defaults: MapDefaults,
    },
    /// Asks for a [`FromNode::Pong`].
    Ping {
        /// A number that the pong repeats.
        id: u64,
    },
    /// Subscribe to a channel or a pattern. The subscription ends with the connection.
    Subscribe {
        /// Identifies the request within its connection, as [`RequestHead::id`] does.
        id: u64,
        /// Whether `name` is a glob pattern, for all channels that match it.
        is_pattern: bool,
        /// The channel or the pattern.
        name: &'a [u8],
    },
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The request ran, and the reply is its result, which may be a RESP error.
    Ok,
    /// The request did not run, because the partition is changing its primary.
    TryAgain {
        /// How long the client should wait before it retries, in milliseconds.
        retry_ms: u32,
    },
    /// The request did not run, because another node is the primary.
    Moved {
        /// The version of the partition table that names the primary.
        table_version: TableVersion,
    },
    /// The request may or may not have run.
    InDoubt,
    /// The request did not run. With [`Refusal::Forgotten`], an earlier attempt may have run.
    Refused(Refusal),
}

/// The text that accompanies [`Refusal::ClusterDown`] if the partition is offline and is not expected to recover, so
/// that the client need not retry. Clients of version 0.1.0 ignore it.
pub const OFFLINE: &str = "OFFLINE";

/// Why a request was not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The partition has fewer live replicas than a write needs.
    NoReplicas,
    /// The node has no quorum, or the partition has no primary.
    ClusterDown,
    /// The request names a map that was never opened.
    UnknownMap,
    /// The map could not be defined, because its name is invalid or there are too many maps.
    MapRefused,
    /// The key, the value or the request is larger than the cluster takes.
    TooLarge,
    /// The node is about to stop.
    ShuttingDown,
    /// The request is a retried write that may have run, but whose outcome is no longer remembered. Further retries
    /// don't help.
    Forgotten,
}

/// A frame from a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FromNode<'a> {
    /// The answer to a [`ToNode::Request`], or to a [`ToNode::OpenMap`] that failed.
    Response {
        /// The id of the request.
        id: u64,
        /// The outcome of the request.
        outcome: Outcome,
        /// The RESP3 reply of [`Outcome::Ok`]; empty or an explanation (UTF-8) otherwise.
        reply: &'a [u8],
    },
    /// The partition table changed, or was requested: an encoded [`ClusterView`](super::view::ClusterView).
    Table(&'a [u8]),
    /// The answer to a [`ToNode::OpenMap`].
    MapOpened {
        /// The id of the request.
        id: u64,
        /// The map's id.
        map: MapId,
    },
    /// The answer to a [`ToNode::Ping`].
    Pong {
        /// The id of the ping.
        id: u64,
    },
    /// A message of a channel that the client has [subscribed](ToNode::Subscribe) to.
    Message {
        /// The pattern that matched the channel; `None` if the client subscribed to the channel itself.
        pattern: Option<&'a [u8]>,
        /// The channel.
        channel: &'a [u8],
        /// The message.
        payload: &'a [u8],
    },
    /// Some messages that were published before this frame may not have reached the client.
    MayHaveMissed,
}

/// The bytes don't follow the client protocol. The connection has to be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// A frame longer than this side accepts.
    #[error("a frame of {bytes} bytes; at most {bytes_max} are accepted")]
    FrameTooLong {
        /// The length that the frame announces.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// A frame of a kind this side doesn't know.
    #[error("a frame of unknown kind {0}")]
    UnknownKind(u8),
    /// A frame whose body is shorter or longer than its fields require.
    #[error("a frame of kind {0} whose length doesn't fit its content")]
    Length(u8),
    /// A field holds a value it can't have.
    #[error("a frame of kind {0} with a value out of range")]
    Value(u8),
}

/// Splits the first frame off `input`. Returns the frame and the number of input bytes that it occupies, or `None` if
/// the frame is not complete yet.
///
/// # Errors
/// Fails if the frame is empty, or longer than `frame_bytes_max` (kind and body).
pub fn split(input: &[u8], frame_bytes_max: usize) -> Result<Option<(RawFrame<'_>, usize)>, WireError> {
    let Some((length, rest)) = input.split_first_chunk::<LENGTH_BYTES>() else {
        return Ok(None);
    };
    let bytes = u32::from_le_bytes(*length) as usize;
    if bytes > frame_bytes_max {
        return Err(WireError::FrameTooLong { bytes, bytes_max: frame_bytes_max });
    }
    if bytes == 0 {
        return Err(WireError::Length(0));
    }
    let Some(frame) = rest.get(..bytes) else {
        return Ok(None);
    };
    Ok(Some((RawFrame { kind: frame[0], body: &frame[1..] }, LENGTH_BYTES + bytes)))
}

/// The partition that the request at the front of `input` names. The request may be incomplete.
pub fn partition_hint(input: &[u8]) -> Option<PartitionId> {
    let (&kind, rest) = input.get(LENGTH_BYTES..)?.split_first()?;
    (kind == REQUEST).then(|| Body { kind, rest }.head())?.ok()?.0.partition
}

/// The longest frame that a node accepts if a value has at most `value_bytes_max` bytes. It has room for one such
/// value, plus 1 MiB for the rest of the request.
pub const fn frame_bytes_max(value_bytes_max: u32) -> usize {
    value_bytes_max as usize + (1 << 20)
}

/// The first bytes of a request's frame: its length, its kind and its id.
pub type RequestFront = [u8; LENGTH_BYTES + 1 + size_of::<u64>()];

/// Extracts the request id from the first bytes of a frame. Returns `None` for kinds of frames that get no
/// [response](FromNode::Response).
pub fn request_id(front: &RequestFront) -> Option<u64> {
    let id = front.last_chunk()?;
    matches!(front[LENGTH_BYTES], REQUEST | OPEN_MAP | SUBSCRIBE).then(|| u64::from_le_bytes(*id))
}

/// Whether the request with these first bytes is a subscription: its response is always a RESP reply.
pub fn is_subscription(front: &RequestFront) -> bool {
    front[LENGTH_BYTES] == SUBSCRIBE
}

/// A frame whose body is not yet decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RawFrame<'a> {
    kind: u8,
    body: &'a [u8],
}

impl<'a> RawFrame<'a> {
    /// Peeks at a request in order to prefetch its key. Returns the partition that the request names, the
    /// [`KeyRef::hash`] of its first argument after the command name, and whether it has an exactly-once tag, which
    /// indicates a write. The rest of the frame is not validated.
    pub fn peek_key(self) -> Option<(PartitionId, u64, bool)> {
        let mut body = Body { kind: self.kind, rest: self.body };
        let (head, _) = (self.kind == REQUEST).then(|| body.head())?.ok()?;
        let partition = head.partition?;
        body.bytes().ok()?;
        let key = KeyRef::new(head.map, body.bytes().ok()?);
        Some((partition, key.hash, head.exactly_once.is_some()))
    }

    /// For a frame that failed to decode only because it exceeds a limit, returns the request id, the refusal and an
    /// explanation.
    #[cold]
    pub fn beyond_limits(self) -> Option<(u64, Refusal, String)> {
        let mut body = Body { kind: self.kind, rest: self.body };
        match self.kind {
            REQUEST => {
                let (head, count) = body.head().ok()?;
                let why = || format!("a request of {count} arguments; at most {ARGS_MAX} are accepted");
                (count > ARGS_MAX).then(|| (head.id, Refusal::TooLarge, why()))
            }
            OPEN_MAP => {
                let id = body.u64().ok()?;
                body.array::<24>().ok()?;
                let why = format!("the name of a map has 1 to {MAP_NAME_BYTES_MAX} bytes of UTF-8");
                Some((id, Refusal::MapRefused, why))
            }
            _ => None,
        }
    }

    /// Decodes a client's frame.
    ///
    /// # Errors
    /// Fails if the frame is malformed, or is not of a kind that clients send.
    pub fn to_node(self) -> Result<ToNode<'a>, WireError> {
        let mut body = Body { kind: self.kind, rest: self.body };
        let frame = match self.kind {
            REQUEST => ToNode::Request(body.request()?),
            TABLE_REQUEST => ToNode::TableRequest,
            OPEN_MAP => {
                let id = body.u64()?;
                let defaults =
                    MapDefaults { ttl_ms: body.u64()?, idle_ms: body.u64()?, bytes_max: body.u64()? };
                let name = std::str::from_utf8(body.take_rest()).map_err(|_| body.bad_value())?;
                if name.is_empty() || name.len() > MAP_NAME_BYTES_MAX {
                    return Err(body.bad_value());
                }
                ToNode::OpenMap { id, name, defaults }
            }
            PING => ToNode::Ping { id: body.u64()? },
            SUBSCRIBE => {
                let (id, is_pattern) = (body.u64()?, body.boolean()?);
                ToNode::Subscribe { id, is_pattern, name: body.take_rest() }
            }
            unknown => return Err(WireError::UnknownKind(unknown)),
        };
        body.end()?;
        Ok(frame)
    }

    /// Decodes a node's frame.
    ///
    /// # Errors
    /// Fails if the frame is malformed, or is not of a kind that nodes send.
    pub fn from_node(self) -> Result<FromNode<'a>, WireError> {
        let mut body = Body { kind: self.kind, rest: self.body };
        let frame = match self.kind {
            RESPONSE => {
                let id = body.u64()?;
                let (status, detail) = (body.u8()?, body.u64()?);
                let outcome = Outcome::from_wire(status, detail).ok_or_else(|| body.bad_value())?;
                FromNode::Response { id, outcome, reply: body.take_rest() }
            }
            TABLE => FromNode::Table(body.take_rest()),
            MAP_OPENED => FromNode::MapOpened { id: body.u64()?, map: MapId(body.u16()?) },
            PONG => FromNode::Pong { id: body.u64()? },
            MESSAGE => {
                let pattern = if body.boolean()? { Some(body.bytes()?) } else { None };
                FromNode::Message { pattern, channel: body.bytes()?, payload: body.take_rest() }
            }
            MAY_HAVE_MISSED => FromNode::MayHaveMissed,
            unknown => return Err(WireError::UnknownKind(unknown)),
        };
        body.end()?;
        Ok(frame)
    }
}

/// Appends a request frame. `args` may hold at most [`ARGS_MAX`] arguments, and the frame must fit
/// the node's frame limit; see [`request_bytes`].
pub fn encode_request(out: &mut Vec<u8>, head: &RequestHead, args: &[&[u8]]) {
    debug_assert!(args.len() <= ARGS_MAX);
    out.reserve(request_bytes(args));
    framed(out, REQUEST, |out| {
        out.extend_from_slice(&head.id.to_le_bytes());
        out.extend_from_slice(&head.map.0.to_le_bytes());
        let partition = head.partition.map_or(NO_PARTITION, |partition| partition.0);
        out.extend_from_slice(&partition.to_le_bytes());
        match head.exactly_once {
            None => out.push(0),
            Some(tag) => {
                out.push(1);
                out.extend_from_slice(&tag.client.0.to_le_bytes());
                out.extend_from_slice(&tag.request.to_le_bytes());
                out.extend_from_slice(&tag.acknowledged_below.to_le_bytes());
                out.extend_from_slice(&tag.age_ms.to_le_bytes());
            }
        }
        out.extend_from_slice(&(args.len() as u32).to_le_bytes());
        for arg in args {
            out.extend_from_slice(&(arg.len() as u32).to_le_bytes());
            out.extend_from_slice(arg);
        }
    });
}

/// An upper bound of the bytes [`encode_request`] appends.
pub fn request_bytes(args: &[&[u8]]) -> usize {
    const FIXED: usize = LENGTH_BYTES + 1 + 8 + 2 + 2 + 1 + 28 + 4;
    args.iter().fold(FIXED, |sum, arg| sum.saturating_add(4).saturating_add(arg.len()))
}

impl ToNode<'_> {
    /// Appends this frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            ToNode::Request(request) => encode_request(out, &request.head, &request.args),
            ToNode::TableRequest => framed(out, TABLE_REQUEST, |_| ()),
            ToNode::OpenMap { id, name, defaults } => framed(out, OPEN_MAP, |out| {
                for number in [*id, defaults.ttl_ms, defaults.idle_ms, defaults.bytes_max] {
                    out.extend_from_slice(&number.to_le_bytes());
                }
                out.extend_from_slice(name.as_bytes());
            }),
            ToNode::Ping { id } => framed(out, PING, |out| out.extend_from_slice(&id.to_le_bytes())),
            ToNode::Subscribe { id, is_pattern, name } => framed(out, SUBSCRIBE, |out| {
                out.extend_from_slice(&id.to_le_bytes());
                out.push(u8::from(*is_pattern));
                out.extend_from_slice(name);
            }),
        }
    }
}

impl FromNode<'_> {
    /// Appends this frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            FromNode::Response { id, outcome, reply } => {
                respond(out, id, |out| {
                    out.extend_from_slice(reply);
                    Some(outcome)
                });
            }
            FromNode::Table(view) => framed(out, TABLE, |out| out.extend_from_slice(view)),
            FromNode::MapOpened { id, map } => framed(out, MAP_OPENED, |out| {
                out.extend_from_slice(&id.to_le_bytes());
                out.extend_from_slice(&map.0.to_le_bytes());
            }),
            FromNode::Pong { id } => framed(out, PONG, |out| out.extend_from_slice(&id.to_le_bytes())),
            FromNode::MayHaveMissed => framed(out, MAY_HAVE_MISSED, |_| ()),
            FromNode::Message { pattern, channel, payload } => framed(out, MESSAGE, |out| {
                out.push(u8::from(pattern.is_some()));
                for name in pattern.into_iter().chain([channel]) {
                    out.extend_from_slice(&(name.len() as u32).to_le_bytes());
                    out.extend_from_slice(name);
                }
                out.extend_from_slice(payload);
            }),
        }
    }
}

/// Appends a [`FromNode::Message`] without its payload, which has to follow on the stream.
pub(super) fn encode_message_head(
    out: &mut Vec<u8>,
    pattern: Option<&[u8]>,
    channel: &[u8],
    payload_bytes: usize,
) {
    let start = out.len();
    FromNode::Message { pattern, channel, payload: &[] }.encode(out);
    let length = (out.len() - start - LENGTH_BYTES + payload_bytes) as u32;
    out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
}

impl Outcome {
    fn to_wire(self) -> (u8, u64) {
        match self {
            Outcome::Ok => (0, 0),
            Outcome::TryAgain { retry_ms } => (1, u64::from(retry_ms)),
            Outcome::Moved { table_version } => (2, table_version.0),
            Outcome::InDoubt => (3, 0),
            Outcome::Refused(refusal) => (4, refusal.to_wire()),
        }
    }

    fn from_wire(status: u8, detail: u64) -> Option<Outcome> {
        Some(match status {
            0 => Outcome::Ok,
            1 => Outcome::TryAgain { retry_ms: u32::try_from(detail).ok()? },
            2 => Outcome::Moved { table_version: TableVersion(detail) },
            3 => Outcome::InDoubt,
            4 => Outcome::Refused(Refusal::from_wire(detail)?),
            _ => return None,
        })
    }
}

impl Refusal {
    fn to_wire(self) -> u64 {
        match self {
            Refusal::NoReplicas => 1,
            Refusal::ClusterDown => 2,
            Refusal::UnknownMap => 3,
            Refusal::MapRefused => 4,
            Refusal::TooLarge => 5,
            Refusal::ShuttingDown => 6,
            Refusal::Forgotten => 7,
        }
    }

    fn from_wire(detail: u64) -> Option<Refusal> {
        Some(match detail {
            1 => Refusal::NoReplicas,
            2 => Refusal::ClusterDown,
            3 => Refusal::UnknownMap,
            4 => Refusal::MapRefused,
            5 => Refusal::TooLarge,
            6 => Refusal::ShuttingDown,
            7 => Refusal::Forgotten,
            _ => return None,
        })
    }
}

/// Appends the response to a request; `run` appends the reply. If `run` returns `None`, there is no reply yet, and
/// nothing is appended.
pub fn respond(
    out: &mut Vec<u8>,
    id: u64,
    run: impl FnOnce(&mut Vec<u8>) -> Option<Outcome>,
) -> Option<Outcome> {
    const OUTCOME_BYTES: usize = 9;
    let start = out.len();
    let mut outcome = None;
    framed(out, RESPONSE, |out| {
        out.extend_from_slice(&id.to_le_bytes());
        let outcome_at = out.len();
        out.extend_from_slice(&[0; OUTCOME_BYTES]);
        outcome = run(out);
        if let Some(outcome) = outcome {
            let (status, detail) = outcome.to_wire();
            out[outcome_at] = status;
            out[outcome_at + 1..outcome_at + OUTCOME_BYTES].copy_from_slice(&detail.to_le_bytes());
        }
    });
    if outcome.is_none() {
        out.truncate(start);
    }
    outcome
}

/// Appends a frame whose length is filled in once its body is written.
fn framed(out: &mut Vec<u8>, kind: u8, body: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0, 0, 0, 0, kind]);
    body(out);
    let length = (out.len() - start - LENGTH_BYTES) as u32;
    out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
}

/// The rest of a frame's body while it is decoded.
struct Body<'a> {
    kind: u8,
    rest: &'a [u8],
}

impl<'a> Body<'a> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        let (array, rest) = self.rest.split_first_chunk::<N>().ok_or(WireError::Length(self.kind))?;
        self.rest = rest;
        Ok(*array)
    }

    fn u8(&mut self) -> Result<u8, WireError> {
        self.array::<1>().map(|[byte]| byte)
    }

    fn boolean(&mut self) -> Result<bool, WireError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(self.bad_value()),
        }
    }

    fn u16(&mut self) -> Result<u16, WireError> {
        self.array().map(u16::from_le_bytes)
    }

    fn u32(&mut self) -> Result<u32, WireError> {
        self.array().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Result<u64, WireError> {
        self.array().map(u64::from_le_bytes)
    }

    fn bytes(&mut self) -> Result<&'a [u8], WireError> {
        let length = self.u32()? as usize;
        let (bytes, rest) = self.rest.split_at_checked(length).ok_or(WireError::Length(self.kind))?;
        self.rest = rest;
        Ok(bytes)
    }

    fn take_rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.rest)
    }

    fn bad_value(&self) -> WireError {
        WireError::Value(self.kind)
    }

    fn end(&self) -> Result<(), WireError> {
        if self.rest.is_empty() { Ok(()) } else { Err(WireError::Length(self.kind)) }
    }

    /// The head of a request, and how many arguments it announces.
    fn head(&mut self) -> Result<(RequestHead, usize), WireError> {
        let id = self.u64()?;
        let map = MapId(self.u16()?);
        let partition = Some(self.u16()?).filter(|&partition| partition != NO_PARTITION);
        let exactly_once = match self.u8()? {
            0 => None,
            1 => Some(RequestTag {
                client: ClientId(self.u64()?),
                request: self.u64()?,
                acknowledged_below: self.u64()?,
                age_ms: self.u32()?,
            }),
            _ => return Err(self.bad_value()),
        };
        let count = self.u32()? as usize;
        Ok((RequestHead { id, map, partition: partition.map(PartitionId), exactly_once }, count))
    }

    fn request(&mut self) -> Result<Request<'a>, WireError> {
        let (head, count) = self.head()?;
        if head.exactly_once.is_some_and(|tag| tag.acknowledged_below > tag.request) {
            return Err(self.bad_value());
        }
        if count == 0 || count > ARGS_MAX {
            return Err(self.bad_value());
        }
        // Each argument takes four bytes at least, so the count is bounded by what has arrived.
        if count > self.rest.len() / 4 {
            return Err(WireError::Length(self.kind));
        }
        let mut args = Args::with_capacity(count);
        for _ in 0..count {
            args.push(self.bytes()?);
        }
        Ok(Request { head, args })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    const FRAME_BYTES_MAX: usize = 1 << 20;

    fn decode_all(input: &[u8]) -> Result<Vec<RawFrame<'_>>, WireError> {
        let mut frames = Vec::new();
        let mut rest = input;
        while let Some((frame, taken)) = split(rest, FRAME_BYTES_MAX)? {
            frames.push(frame);
            rest = &rest[taken..];
        }
        Ok(frames)
    }

    fn tag() -> impl Strategy<Value = RequestTag> {
        (any::<u64>(), any::<u64>(), any::<u64>(), any::<u32>()).prop_map(|(client, a, b, age_ms)| {
            RequestTag { client: ClientId(client), request: a.max(b), acknowledged_below: a.min(b), age_ms }
        })
    }

    fn outcome() -> impl Strategy<Value = Outcome> {
        prop_oneof![
            Just(Outcome::Ok),
            any::<u32>().prop_map(|retry_ms| Outcome::TryAgain { retry_ms }),
            any::<u64>().prop_map(|version| Outcome::Moved { table_version: TableVersion(version) }),
            Just(Outcome::InDoubt),
            (1u64..=7).prop_map(|code| Outcome::Refused(Refusal::from_wire(code).expect("known"))),
        ]
    }

    proptest! {
        #[test]
        fn requests_round_trip(
            id: u64, map: u16, partition in proptest::option::of(0u16..16_384),
            exactly_once in proptest::option::of(tag()),
            args in vec(vec(any::<u8>(), 0..40), 1..20),
        ) {
            let head = RequestHead {
                id, map: MapId(map), partition: partition.map(PartitionId), exactly_once,
            };
            let mut bytes = Vec::new();
            let borrowed: Args<'_> = args.iter().map(Vec::as_slice).collect();
            encode_request(&mut bytes, &head, &borrowed);
            prop_assert!(bytes.len() <= request_bytes(&borrowed));
            ToNode::Ping { id }.encode(&mut bytes);
            let frames = decode_all(&bytes).unwrap();
            prop_assert_eq!(frames.len(), 2);
            let peek_key = partition.zip(args.get(1)).map(|(partition, key)| {
                (PartitionId(partition), KeyRef::new(MapId(map), key).hash, exactly_once.is_some())
            });
            prop_assert_eq!(frames[0].peek_key(), peek_key);
            prop_assert_eq!(frames[1].peek_key(), None);
            prop_assert_eq!(
                frames[0].to_node(), Ok(ToNode::Request(Request { head, args: borrowed }))
            );
            prop_assert_eq!(frames[1].to_node(), Ok(ToNode::Ping { id }));
        }

        #[test]
        fn responses_round_trip(id: u64, outcome in outcome(), reply in vec(any::<u8>(), 0..60)) {
            let mut bytes = Vec::new();
            let response = FromNode::Response { id, outcome, reply: &reply };
            response.encode(&mut bytes);
            let mut at_once = Vec::new();
            prop_assert_eq!(respond(&mut at_once, id, |_| None), None);
            let run = |out: &mut Vec<u8>| {
                out.extend_from_slice(&reply);
                Some(outcome)
            };
            prop_assert_eq!(respond(&mut at_once, id, run), Some(outcome));
            prop_assert_eq!(&at_once, &bytes);
            FromNode::Table(&reply).encode(&mut bytes);
            FromNode::MapOpened { id, map: MapId(7) }.encode(&mut bytes);
            let frames = decode_all(&bytes).unwrap();
            prop_assert_eq!(frames[0].from_node(), Ok(response));
            prop_assert_eq!(frames[1].from_node(), Ok(FromNode::Table(&reply)));
            prop_assert_eq!(frames[2].from_node(), Ok(FromNode::MapOpened { id, map: MapId(7) }));
        }

        #[test]
        fn subscriptions_and_messages_round_trip(
            id: u64, is_pattern: bool, name in vec(any::<u8>(), 0..40), payload in vec(any::<u8>(), 0..40),
        ) {
            let mut bytes = Vec::new();
            let subscribe = ToNode::Subscribe { id, is_pattern, name: &name };
            subscribe.encode(&mut bytes);
            let pattern = is_pattern.then_some(&b"p*"[..]);
            let message = FromNode::Message { pattern, channel: &name, payload: &payload };
            message.encode(&mut bytes);
            FromNode::MayHaveMissed.encode(&mut bytes);
            let frames = decode_all(&bytes).unwrap();
            prop_assert_eq!(frames[0].to_node(), Ok(subscribe));
            prop_assert_eq!(frames[1].from_node(), Ok(message));
            prop_assert_eq!(frames[2].from_node(), Ok(FromNode::MayHaveMissed));
        }

        #[test]
        fn hostile_bytes_never_panic(kind: u8, body in vec(any::<u8>(), 0..200)) {
            let mut bytes = ((body.len() + 1) as u32).to_le_bytes().to_vec();
            bytes.push(kind);
            bytes.extend_from_slice(&body);
            if let Ok(Some((frame, _))) = split(&bytes, FRAME_BYTES_MAX) {
                let _ = frame.peek_key();
                let _ = frame.to_node();
                let _ = frame.from_node();
            }
            let _ = decode_all(&body);
        }

        #[test]
        fn a_damaged_request_never_panics(at: proptest::sample::Index, byte: u8, cut: proptest::sample::Index) {
            let head = RequestHead { id: 1, map: MapId(0), partition: None, exactly_once: None };
            let mut bytes = Vec::new();
            encode_request(&mut bytes, &head, &[b"SET", b"key", b"value"]);
            let at = at.index(bytes.len());
            bytes[at] = byte;
            bytes.truncate(cut.index(bytes.len() + 1));
            if let Ok(frames) = decode_all(&bytes) {
                for frame in frames {
                    let _ = frame.peek_key();
                    let _ = frame.to_node();
                }
            }
        }
    }

    #[test]
    fn a_long_frame_is_refused_before_it_arrives() {
        let claim = (FRAME_BYTES_MAX as u32 + 1).to_le_bytes();
        assert!(matches!(split(&claim, FRAME_BYTES_MAX), Err(WireError::FrameTooLong { .. })));
    }

    #[test]
    fn a_count_beyond_the_bytes_is_refused() {
        let mut bytes = Vec::new();
        let head = RequestHead { id: 1, map: MapId(0), partition: None, exactly_once: None };
        encode_request(&mut bytes, &head, &[b"PING"]);
        // The frame ends with the count, the length of the argument and its four bytes.
        let count_at = bytes.len() - 12;
        bytes[count_at..count_at + 4].copy_from_slice(&(ARGS_MAX as u32).to_le_bytes());
        let (frame, _) = split(&bytes, FRAME_BYTES_MAX).unwrap().unwrap();
        assert_eq!(frame.to_node(), Err(WireError::Length(REQUEST)));
    }
}
