//! Runs Olric's map commands (`DM.*`) on a connection. Such a command may take several steps, which `session/olric/`
//! defines.

use super::{Connection, Pending, Pipeline, State, op_id};
use crate::command::{CommandError, DMapOp, has_dmap_prefix};
use crate::session::backend::Backend;
use crate::session::olric::{Progress, Translation, map_name};
use crate::session::{Host, OpId};
use ringdove_core::ids::MapId;
use ringdove_core::outcome::OpOutcome;
use ringdove_core::resp::{Proto, ReplyWriter};

/// A command that waits for a partition, or for its map to exist.
#[derive(Debug)]
pub(super) struct Translated {
    op: DMapOp,
    translation: Translation,
    /// `None` until the map exists. Until then, nothing has been sent to a partition.
    map: Option<MapId>,
    /// The command's name and arguments, as far as they are still needed.
    args: Vec<Vec<u8>>,
}

/// The operation ID of operations for a client that has disconnected.
const DISCARDED: OpId = OpId(u64::MAX);
/// The number of arguments that are needed to interpret a reply: the name, the map and the key.
const ARGS_TO_ANSWER: usize = 3;

/// Whether a partly received command is one of Olric's commands on maps.
pub(super) fn is_olric_command(command: &[u8]) -> bool {
    // The name is on the third line, after the number of arguments and the length of the name.
    let name = command.split(|&byte| byte == b'\n').nth(2);
    name.is_some_and(has_dmap_prefix)
}

impl Pipeline {
    /// Begins an Olric command on a map. The first use of a map creates the map for the whole cluster. Even a read
    /// requests the creation, because the map may already exist although the local partition table doesn't list it yet.
    pub(super) fn translate(
        &mut self,
        op: DMapOp,
        args: &[&[u8]],
        wants_reply: bool,
        host: &mut impl Host,
    ) -> Result<(), CommandError> {
        let name = map_name(op, args, host.table())?;
        let (proto, first) = (self.session.proto(), op_id(self.next, 0));
        let mut translation = Translation::new(op, args, proto, first, host.backend())?;
        let map = host.table().map_id(name);
        let progress = match map {
            Some(map) => translation.begin(map, args, Some(&self.large), host.backend(), &mut self.scratch),
            None => {
                host.open_map(first, name);
                Progress::Waiting(0)
            }
        };
        let bytes = match progress {
            Progress::Waiting(bytes) => bytes,
            Progress::Sleeping(us) => {
                host.sleep(first, us);
                0
            }
            Progress::Done => {
                self.push_scratch(wants_reply);
                return Ok(());
            }
        };
        let (has_more_steps, is_barrier) = match map {
            Some(_) => (translation.has_more_steps(), translation.is_barrier()),
            None => (true, true),
        };
        let needed = if has_more_steps { args } else { &args[..args.len().min(ARGS_TO_ANSWER)] };
        let args = needed.iter().map(|arg| arg.to_vec()).collect();
        self.pending_bytes += bytes;
        self.push(
            State::Translating(bytes, Box::new(Translated { op, translation, map, args })),
            wants_reply,
        );
        // Later commands must not run before the remaining steps of this one.
        self.barrier = is_barrier;
        Ok(())
    }
}

impl Connection {
    /// Whether a command is in progress that may take long, because it waits for a key or empties a map. The driver
    /// must call [`Connection::give_up`] if the client disconnects during such a command, and also when the driver
    /// itself closes the connection.
    pub fn runs_long(&self) -> bool {
        match self.pipeline.pending.back() {
            Some(Pending { state: State::Translating(_, translated), .. }) => {
                translated.translation.runs_long()
            }
            Some(Pending { state: State::Waiting(_), .. }) => self.pipeline.barrier,
            Some(Pending { state: State::Gathering(fan_out), .. }) => fan_out.blocks(),
            _ => false,
        }
    }

    /// Cancels the long-running commands of a client that has disconnected. The client stops waiting for a key or a
    /// lock, and `DM.DESTROY` empties no further partitions.
    pub fn give_up(&mut self, host: &mut impl Host) {
        if self.runs_long() {
            self.pipeline.has_given_up = true;
            host.backend().stop_waiting();
        }
        for pending in &mut self.pipeline.pending {
            if let State::Gathering(fan_out) = &mut pending.state {
                fan_out.give_up();
            }
            if let State::Translating(_, translated) = &mut pending.state {
                let args: Vec<&[u8]> = translated.args.iter().map(Vec::as_slice).collect();
                translated.translation.give_up(translated.map, &args, DISCARDED, host.backend());
            }
        }
    }
}

impl Translated {
    /// Handles the reply to the command's latest request, and runs the command's next step.
    pub(super) fn take(
        &mut self,
        answer: (OpId, OpOutcome, &[u8]),
        host: &mut impl Host,
        out: &mut Vec<u8>,
    ) -> Progress {
        let args: Vec<&[u8]> = self.args.iter().map(Vec::as_slice).collect();
        if let Some(map) = self.map {
            return self.translation.take(map, &args, answer, host.backend(), out);
        }
        let (.., reply) = answer;
        if reply.first() == Some(&b'-') {
            out.extend_from_slice(reply);
            return Progress::Done;
        }
        let map = map_name(self.op, &args, host.table()).map(|name| host.table().map_id(name));
        match map {
            Ok(Some(map)) => {
                self.map = Some(map);
                self.translation.begin(map, &args, None, host.backend(), out)
            }
            _ => {
                let error =
                    "CLUSTERQUORUM this node has switched to another cluster; the command was not run";
                ReplyWriter::new(out, Proto::default()).error(error);
                Progress::Done
            }
        }
    }
}
