//! The framing of the messages between voters, whose bodies are defined in [`messages`](super::messages).
//!
//! A request is a fixed header (version, kind, the group it is meant for) and a postcard body; a
//! response is a postcard body. The decoder also checks the content: openraft trusts its peers, so
//! requests that it can't handle are refused here.

use super::command::LogCommand;
use super::config::RPC_BODY_BYTES_MAX;
use super::forms::{Entry, Payload};
use super::messages::{Append, Appended, Campaign, Install, Installed, Transfer, Transferred, Voted};
use bytes::{Buf, Bytes};
use ringdove_core::ids::{Incarnation, NodeId, VoterId};
use ringdove_core::table::Table;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The version of this wire format.
const WIRE_VERSION: u8 = 1;
/// A first byte that takes the place of the version. It means that a [`Route`] precedes the request.
const ROUTED: u8 = 0x84;
/// The size of a request header: version, kind and group.
const HEADER_BYTES: usize = 2 + GROUP_BYTES;
const GROUP_BYTES: usize = 16;

/// The Raft group that a message belongs to.
///
/// The id includes the founder, because both nodes of a split two-node cluster may start the same incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GroupId {
    /// The incarnation of the group's cluster: its identity, which changes when survivors continue without a majority.
    pub incarnation: Incarnation,
    /// The node that formed the group.
    pub founder: VoterId,
}

impl GroupId {
    fn to_bytes(self) -> [u8; GROUP_BYTES] {
        (u128::from(self.incarnation.0) << 64 | u128::from(self.founder.0)).to_le_bytes()
    }

    fn from_bytes(bytes: &[u8; GROUP_BYTES]) -> GroupId {
        let both = u128::from_le_bytes(*bytes);
        GroupId { incarnation: Incarnation((both >> 64) as u64), founder: VoterId(both as u64) }
    }
}

/// The sending and the receiving voter of a request.
///
/// Links connect processes, not voters. If both processes use their node ids as voter ids, a request is sent unchanged.
/// Otherwise it is prefixed with `ROUTED` and both voter ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// The voter that sends the request.
    pub from: VoterId,
    /// The intended receiver. No other voter may answer, because the answer would be attributed to this voter.
    pub to: VoterId,
}

impl Route {
    fn between(sender: NodeId, receiver: NodeId) -> Route {
        Route { from: sender.as_voter(), to: receiver.as_voter() }
    }

    /// Encodes a request from process `sender` to process `receiver`, adding the route if the node ids don't imply it.
    pub fn seal(self, sender: NodeId, receiver: NodeId, request: Bytes) -> Bytes {
        match self == Route::between(sender, receiver) {
            true => request,
            false => [&[ROUTED][..], &self.from.0.to_le_bytes(), &self.to.0.to_le_bytes(), &request]
                .concat()
                .into(),
        }
    }

    /// Splits the bytes that process `receiver` got from process `sender` into the route and the request.
    ///
    /// # Errors
    /// [`RpcError::Malformed`] if the bytes end within the route.
    pub fn open(sender: NodeId, receiver: NodeId, mut bytes: Bytes) -> Result<(Route, Bytes), RpcError> {
        if bytes.first() != Some(&ROUTED) {
            return Ok((Route::between(sender, receiver), bytes));
        }
        bytes.advance(1);
        let mut voter = || bytes.try_get_u64_le().map(VoterId).map_err(|_| RpcError::Malformed("too short"));
        Ok((Route { from: voter()?, to: voter()? }, bytes))
    }
}

/// Why an incoming RPC was not served. The voter's state has not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RpcError {
    /// Longer than [`RPC_BODY_BYTES_MAX`], or not a message of this protocol.
    #[error("malformed message of the Raft log: {0}")]
    Malformed(&'static str),
    /// The message belongs to a group other than this node's, or to a group that this node has left.
    #[error("message of a foreign Raft log ({theirs:?})")]
    Foreign {
        /// The group named in the message.
        theirs: GroupId,
    },
    /// The request is addressed to a voter id that this node doesn't have, or doesn't have yet.
    #[error("message for another voter")]
    OtherVoter,
    /// The log is waiting for disk space.
    #[error("the disk of the Raft log is full")]
    DiskFull,
    /// The log is shutting down, or has failed.
    #[error("the Raft log is stopped")]
    Stopped,
}

/// A request of one voter to another.
#[derive(Debug)]
pub(super) enum Request {
    Append(Append),
    Vote(Campaign),
    PreVote(Campaign),
    InstallSnapshot(Install),
    TransferLeader(Transfer),
}

const KIND_APPEND: u8 = 1;
const KIND_VOTE: u8 = 2;
const KIND_PRE_VOTE: u8 = 3;
const KIND_SNAPSHOT: u8 = 4;
const KIND_TRANSFER: u8 = 5;

impl Request {
    /// Encodes the request for `group`. `None` if it exceeds [`RPC_BODY_BYTES_MAX`].
    pub(super) fn encode(&self, group: GroupId) -> Option<Bytes> {
        match self {
            Request::Append(body) => encode_append(body, group),
            Request::Vote(body) => framed(KIND_VOTE, group, body),
            Request::PreVote(body) => framed(KIND_PRE_VOTE, group, body),
            Request::InstallSnapshot(body) => framed(KIND_SNAPSHOT, group, body),
            Request::TransferLeader(body) => framed(KIND_TRANSFER, group, body),
        }
    }

    /// Decodes a request and the group it is meant for. Checks that openraft can handle it and that the sender named in
    /// the request is `from`.
    pub(super) fn decode(from: VoterId, bytes: &[u8]) -> Result<(GroupId, Request), RpcError> {
        if bytes.len() > RPC_BODY_BYTES_MAX {
            return Err(RpcError::Malformed("too long"));
        }
        let (header, body) =
            bytes.split_first_chunk::<HEADER_BYTES>().ok_or(RpcError::Malformed("too short"))?;
        let &[version, kind, ref group @ ..] = header;
        if version != WIRE_VERSION {
            return Err(RpcError::Malformed("unknown version"));
        }
        let group = GroupId::from_bytes(group);
        let request = match kind {
            KIND_APPEND => Request::Append(whole(body)?),
            KIND_VOTE => Request::Vote(whole(body)?),
            KIND_PRE_VOTE => Request::PreVote(whole(body)?),
            KIND_SNAPSHOT => Request::InstallSnapshot(whole(body)?),
            KIND_TRANSFER => Request::TransferLeader(whole(body)?),
            _ => return Err(RpcError::Malformed("unknown kind")),
        };
        request.check(from)?;
        Ok((group, request))
    }

    fn check(&self, from: VoterId) -> Result<(), RpcError> {
        let (vote, committed) = match self {
            Request::Append(request) => {
                check_entries(request)?;
                (&request.vote, true)
            }
            Request::InstallSnapshot(Install { vote, snapshot }) => {
                if snapshot.table.as_deref().is_some_and(|table| !is_valid(table)) {
                    return Err(RpcError::Malformed("table"));
                }
                (vote, true)
            }
            Request::Vote(request) | Request::PreVote(request) => (&request.vote, false),
            Request::TransferLeader(request) => (&request.vote, true),
        };
        if vote.leader.voter != from {
            return Err(RpcError::Malformed("in another node's name"));
        }
        if vote.committed != committed {
            return Err(RpcError::Malformed("vote"));
        }
        Ok(())
    }
}

/// Like [`Request::encode`], but borrows the request, so that the caller can remove entries and retry if the result is
/// too large.
pub(super) fn encode_append(request: &Append, group: GroupId) -> Option<Bytes> {
    framed(KIND_APPEND, group, request)
}

fn framed<T: Serialize>(kind: u8, group: GroupId, body: &T) -> Option<Bytes> {
    let mut out = vec![WIRE_VERSION, kind];
    out.extend(group.to_bytes());
    postcard::to_extend(body, &mut out).ok()?;
    (out.len() <= RPC_BODY_BYTES_MAX).then(|| Bytes::from(out))
}

/// Encodes a response. `None` cannot happen short of a bug in a serializer.
pub(super) fn encode_response<T: Serialize>(response: &T) -> Option<Bytes> {
    postcard::to_vec(response).ok().map(Bytes::from)
}

/// Decodes a response; `None` if it is not one.
pub(super) fn decode_response<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    whole(bytes).ok()
}

/// Decodes a request or a response, and encodes the result again. Fuzz tests use this to exercise the decoders.
///
/// # Errors
/// [`RpcError`], as for an incoming request.
pub fn recode(from: NodeId, bytes: &[u8]) -> Result<Option<Bytes>, RpcError> {
    fn response<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<Bytes> {
        decode_response::<T>(bytes).as_ref().and_then(encode_response)
    }
    match bytes.split_first() {
        Some((0, rest)) => Ok(response::<Appended>(rest)),
        Some((0xFF, rest)) => Ok(response::<Voted>(rest)),
        Some((0xFE, rest)) => Ok(response::<Installed>(rest)),
        Some((0xFD, rest)) => Ok(response::<Transferred>(rest)),
        _ => {
            let receiver = NodeId(0);
            let (route, body) = Route::open(from, receiver, Bytes::copy_from_slice(bytes))?;
            let (group, request) = Request::decode(route.from, &body)?;
            Ok(request.encode(group).map(|body| route.seal(from, receiver, body)))
        }
    }
}

/// Decodes a body that must fill `bytes` exactly.
fn whole<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RpcError> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok(_) => Err(RpcError::Malformed("trailing bytes")),
        Err(_) => Err(RpcError::Malformed("body")),
    }
}

/// Checks that the entries are consecutive, and that the tables in them are valid.
fn check_entries(request: &Append) -> Result<(), RpcError> {
    let mut previous = request.previous;
    for Entry { id, payload } in &request.entries {
        let expected_index = previous.map_or(Some(0), |previous| previous.index.checked_add(1));
        if Some(id.index) != expected_index || previous.is_some_and(|previous| previous.leader > id.leader) {
            return Err(RpcError::Malformed("entries out of order"));
        }
        if matches!(payload, Payload::Command(LogCommand::Begin { table, .. }) if !is_valid(table)) {
            return Err(RpcError::Malformed("table"));
        }
        previous = Some(*id);
    }
    Ok(())
}

/// Whether the table is valid.
fn is_valid(table: &Table) -> bool {
    table.settings.partitions.is_power_of_two() && table.checks().is_ok()
}
