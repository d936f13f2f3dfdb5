//! Implements `RD.STATUS`, with which `ringdove status --quic` gets the JSON of `/v1/cluster` without access to the admin
//! server.

use crate::admin_http::{self, AdminSource};
use ringdove_core::client_wire::{CallId, ClientSession, Outcome};
use ringdove_core::resp::{Proto, ReplyWriter};

/// The command with which a QUIC client asks for the status.
pub const STATUS: &[u8] = b"RD.STATUS";

/// The pending `RD.STATUS` requests of one connection.
pub(super) struct StatusRequests {
    source: AdminSource,
    requests: Vec<CallId>,
}

impl StatusRequests {
    pub fn new(source: AdminSource) -> StatusRequests {
        StatusRequests { source, requests: Vec::new() }
    }

    /// Queues the request and returns true if it is `RD.STATUS`.
    pub fn takes(&mut self, request_id: CallId, args: &[&[u8]]) -> bool {
        let is_asked = matches!(args, [name] if *name == STATUS);
        if is_asked {
            self.requests.push(request_id);
        }
        is_asked
    }

    /// Whether any request is pending.
    pub fn is_awaited(&self) -> bool {
        !self.requests.is_empty()
    }

    /// Answers one request, so that the connection sends each reply before it makes the next.
    pub async fn answer_one(&mut self, session: &mut ClientSession) {
        let Some(request_id) = self.requests.pop() else { return };
        let status = admin_http::cluster_status(&self.source).await;
        let mut out = Vec::new();
        let mut reply = ReplyWriter::new(&mut out, Proto::Resp2);
        match status.and_then(|status| serde_json::to_vec(&status).ok()) {
            Some(json) => reply.bulk(&json),
            None => reply.error("TRYAGAIN The node is starting, stopping or overloaded"),
        }
        session.complete(request_id, Outcome::Ok, &out);
    }
}
