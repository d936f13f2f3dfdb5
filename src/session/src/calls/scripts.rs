//! Sends scripts to their partitions, for all kinds of clients.
//!
//! A script that declares no keys in a sharded database is first sent to an arbitrary partition. If the script uses a
//! key, that partition redirects it, and [`ScriptSender`] sends the script again.

use crate::ScriptLocation;
use crate::acl::RunAs;
use crate::backend::Backend;
use crate::host::OpId;
use ringdove_commands::command::{
    CommandError, CommandList, CommandSpec, Route, ScriptCall, ScriptHeader, ScriptSource, redirected_slot,
    resolve,
};
use ringdove_commands::op::{Op, ReplyBytes, Submitted};
use ringdove_core::dedup::RequestTag;
use ringdove_core::ids::{MapId, Slot, TableVersion};
use ringdove_core::resp::Proto;
use ringdove_core::script::ScriptHash;
use std::collections::BTreeMap;
use std::sync::Arc;

const CATALOG_UNREACHABLE: &str = "CLUSTERDOWN This node does not have the script, and cannot reach the nodes that store the cluster's scripts";

/// Where a script runs, and how it is answered.
#[derive(Clone, Debug)]
pub(crate) struct ScriptRequest {
    pub op_id: OpId,
    /// `None` if the slot is only known once the script uses a key.
    pub slot: Option<Slot>,
    pub map: MapId,
    pub proto: Proto,
    pub exactly_once: Option<RequestTag>,
    /// The client's user, unless the client may do everything.
    pub user: Option<RunAs>,
}

impl ScriptRequest {
    fn header(&self, writes: bool) -> ScriptHeader {
        let version = self.user.as_ref().map_or(TableVersion(0), |run_as| run_as.version);
        ScriptHeader { writes, slot: self.slot, version }
    }
}

/// The result of passing a reply to [`ScriptSender::follow`].
pub(crate) enum Followed {
    /// The reply was no redirection, so it is final.
    Unchanged,
    /// The script was sent again, and another reply will arrive for the same operation ID.
    Pending,
    /// The script was sent again, and this is its final reply.
    Replied(ReplyBytes),
}

/// Sends the scripts of one client, and keeps those that may still be redirected.
#[derive(Debug, Default)]
pub(crate) struct ScriptSender {
    without_slot: BTreeMap<OpId, (ScriptRequest, ScriptHeader, CommandList)>,
}

impl ScriptSender {
    /// Submits EVAL, EVALSHA or FCALL.
    pub fn send_script(
        &mut self,
        request: ScriptRequest,
        spec: &CommandSpec,
        args: &[&[u8]],
        backend: &mut impl Backend,
        out: &mut Vec<u8>,
    ) -> Result<Submitted, CommandError> {
        let mut header = request.header(spec.has_effects());
        // A retry must reach the same partition, which may remember the first attempt.
        let slot = request.slot.unwrap_or_else(|| Slot::of(args[1]));
        Ok(match locate(spec, args, &mut header.version, backend)? {
            None => self.send(request, header, slot, args, backend, out),
            Some(body) => self.send(request, header, slot, &with_body(spec, args, &body), backend, out),
        })
    }

    /// Submits a transaction that contains scripts. `watched` holds the number of watched keys, followed by each key
    /// and its version.
    pub fn send_transaction(
        &mut self,
        request: ScriptRequest,
        watched: &[&[u8]],
        commands: &CommandList,
        backend: &mut impl Backend,
        out: &mut Vec<u8>,
    ) -> Result<Submitted, CommandError> {
        let mut header = request.header(false);
        let (mut located, mut at) = (CommandList::default(), 0);
        while let Some(args) = commands.next(&mut at) {
            let spec = resolve(&args)?;
            header.writes |= spec.has_effects();
            match locate(spec, &args, &mut header.version, backend) {
                Ok(Some(body)) => located.push(&with_body(spec, &args, &body)),
                // The partition finds the same error, and puts it in the right place of the reply.
                Ok(None) | Err(_) => located.push(&args),
            }
            if located.bytes() > ringdove_core::limits::OPERATION_BYTES_MAX {
                return Err(CommandError::err(
                    "the transaction is too large with the code of its scripts; load them with SCRIPT LOAD first",
                ));
            }
        }
        let words: Vec<&[u8]> =
            [&b"EXEC"[..]].iter().chain(watched).copied().chain(located.words()).collect();
        let slot = request.slot.unwrap_or(Slot(0));
        Ok(self.send(request, header, slot, &words, backend, out))
    }

    /// Submits an operation at the partition of `slot`, and follows a redirection that arrives at once.
    fn send(
        &mut self,
        request: ScriptRequest,
        header: ScriptHeader,
        slot: Slot,
        command: &[&[u8]],
        backend: &mut impl Backend,
        out: &mut Vec<u8>,
    ) -> Submitted {
        let (start, partition) = (out.len(), slot.partition(backend.partition_count()));
        let exactly_once = request.exactly_once.filter(|_| header.writes);
        let user = request.user.as_ref().map_or("", |run_as| &run_as.user.name);
        let submitted = header.wrap(user, command, |spec, args| {
            let op = Op { exactly_once, ..Op::new(spec, partition, request.map, request.proto, args) };
            backend.submit(request.op_id, op, out)
        });
        if header.slot.is_some() {
            return submitted;
        }
        if let Submitted::Pending(_) = submitted {
            let mut kept = CommandList::default();
            kept.push(command);
            self.without_slot.insert(request.op_id, (request, header, kept));
        } else if let Some(slot) = redirected_slot(&out[start..]) {
            out.truncate(start);
            let header = ScriptHeader { slot: Some(slot), ..header };
            return self.send(request, header, slot, command, backend, out);
        }
        submitted
    }

    /// Whether a script may still be sent to another partition, where later commands must not overtake it.
    #[inline]
    pub fn may_redirect(&self) -> bool {
        !self.without_slot.is_empty()
    }

    /// Examines the reply to any operation, and sends a redirected script again.
    #[inline]
    pub fn follow(&mut self, op_id: OpId, reply: &[u8], backend: &mut impl Backend) -> Followed {
        if self.may_redirect()
            && let Some((request, header, kept)) = self.without_slot.remove(&op_id)
            && let Some(slot) = redirected_slot(reply)
            && let Some(command) = kept.next(&mut 0)
        {
            let (header, mut out) = (ScriptHeader { slot: Some(slot), ..header }, Vec::new());
            let outcome = self.send(request, header, slot, &command, backend, &mut out).outcome();
            return outcome
                .map_or(Followed::Pending, |outcome| Followed::Replied(ReplyBytes::of(outcome, out)));
        }
        Followed::Unchanged
    }
}

/// Makes sure that the primary can find the code of a command. Either raises `version` to the partition table that the
/// primary needs, or returns a script that only the local node knows.
pub(super) fn locate(
    spec: &CommandSpec,
    args: &[&[u8]],
    version: &mut TableVersion,
    backend: &mut impl Backend,
) -> Result<Option<Arc<[u8]>>, CommandError> {
    let Route::Script(source) = spec.route else { return Ok(None) };
    let needed = match source {
        ScriptSource::Body => {
            ScriptCall::parse(source, args)?;
            return backend.cache_script(args[1]).map(|_| None).map_err(CommandError::Text);
        }
        ScriptSource::Function => backend.find_function(args[1]),
        ScriptSource::Hash => {
            match backend.find_script(&ScriptHash::parse(args[1]).ok_or(CommandError::NoScript)?) {
                ScriptLocation::Catalog(needed) => needed,
                ScriptLocation::Local(body) => return Ok(Some(body)),
                ScriptLocation::Unknown => return Err(CommandError::Text(CATALOG_UNREACHABLE.to_owned())),
            }
        }
    };
    *version = needed.max(*version);
    Ok(None)
}

/// Turns EVALSHA into EVAL.
pub(super) fn with_body<'a>(spec: &CommandSpec, args: &[&'a [u8]], body: &'a [u8]) -> Vec<&'a [u8]> {
    let name: &[u8] = if spec.has_effects() { b"EVAL" } else { b"EVAL_RO" };
    [name, body].into_iter().chain(args[2..].iter().copied()).collect()
}
