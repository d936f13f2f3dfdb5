//! Runs Olric's map commands (`DM.*`) on a connection. Such a command may take several steps, which `session/olric/`
//! defines.

use super::task::{self, Task};
use super::{Pipeline, op_id};
use crate::backend::Backend;
use crate::olric::{Progress, Translation, map_name};
use crate::{Host, OpId};
use ringdove_commands::command::{CommandError, DMapOp, has_dmap_prefix};
use ringdove_commands::op::LargeArgs;
use ringdove_core::ids::MapId;
use ringdove_core::outcome::OpOutcome;
use ringdove_core::resp::{Proto, ReplyWriter};
use ringdove_core::table::MAP_COUNT_MAX;

/// A command that waits for a partition, or for its map to exist.
#[derive(Debug)]
pub(super) struct Translated {
    op: DMapOp,
    translation: Translation,
    /// The operation ID of the command's requests to the host.
    first: OpId,
    stage: Stage,
    /// Whether the client has disconnected.
    is_cancelled: bool,
    /// Whether operations may follow that later commands must not overtake.
    pub has_later_steps: bool,
    /// The command's name and arguments, as far as they are still needed.
    args: Vec<Vec<u8>>,
}

/// What a command waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The creation of its map.
    Naming,
    /// A partition table that is certain to list the map if the map exists.
    Refreshing,
    /// The partitions of this map.
    Running(MapId),
    /// The removal of its map from the partition table.
    Freeing,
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
    /// Begins an Olric command on a map.
    pub(super) fn translate(
        &mut self,
        op: DMapOp,
        args: &[&[u8]],
        wants_reply: bool,
        host: &mut impl Host,
    ) -> Result<(), CommandError> {
        let name = map_name(op, args)?;
        let (proto, first) = (self.session.proto(), op_id(self.next, 0));
        let translation = Translation::new(op, args, proto, first, host.backend())?;
        let mut translated = Translated {
            op,
            translation,
            first,
            stage: Stage::Naming,
            args: Vec::new(),
            is_cancelled: false,
            has_later_steps: true,
        };
        let progress = translated.begin(name, args, Some(&self.large), host, &mut self.scratch);
        let progress: task::Progress = translated.proceed(progress, first, host);
        if let task::Progress::Done(_) = progress {
            self.push_scratch(wants_reply);
            return Ok(());
        }
        let (has_more_steps, is_barrier) = match translated.stage {
            Stage::Running(_) => {
                (translated.translation.has_more_steps(), translated.translation.is_barrier())
            }
            _ => (true, true),
        };
        let needed = if has_more_steps { args } else { &args[..args.len().min(ARGS_TO_ANSWER)] };
        translated.args = needed.iter().map(|arg| arg.to_vec()).collect();
        translated.has_later_steps = is_barrier;
        self.follow(Some(Task::Olric(translated)), progress, wants_reply);
        Ok(())
    }
}

impl Translated {
    /// Whether the command may wait for a lock, or empties a map.
    pub(super) fn runs_long(&self) -> bool {
        self.translation.runs_long()
    }

    /// Cancels the command, because its client has disconnected.
    pub(super) fn give_up(&mut self, backend: &mut impl Backend) {
        let args: Vec<&[u8]> = self.args.iter().map(Vec::as_slice).collect();
        let map = if let Stage::Running(map) = self.stage { Some(map) } else { None };
        self.is_cancelled = true;
        self.translation.give_up(map, &args, DISCARDED, backend);
    }

    /// Starts the sleep that the command's translation asks for, if it does.
    fn proceed(&self, progress: Progress, op_id: OpId, host: &mut impl Host) -> task::Progress {
        match progress {
            Progress::Done => task::Progress::Done(OpOutcome::Answered),
            Progress::Waiting(bytes) => task::Progress::Waiting(bytes),
            Progress::Sleeping(us) => {
                host.sleep(op_id, us);
                task::Progress::Waiting(0)
            }
        }
    }

    /// Looks the map up, and starts the command. Only a command that stores a key creates its map. Other commands find
    /// nothing in an absent map, but first make sure that the local partition table is not merely late.
    fn begin(
        &mut self,
        name: &str,
        args: &[&[u8]],
        large: Option<&LargeArgs>,
        host: &mut impl Host,
        out: &mut Vec<u8>,
    ) -> Progress {
        let start = out.len();
        if let Some(map) = host.table().map_id(name) {
            self.stage = Stage::Running(map);
            let progress = self.translation.begin(map, args, large, host.backend(), out);
            return self.free_name(progress, map, host, out, start);
        }
        let is_current = self.stage == Stage::Refreshing;
        let is_answered = self.translation.answer_without_map(args, out);
        if !is_answered && host.table().accepts_map(name) {
            self.stage = Stage::Naming;
            host.open_map(self.first, name);
            return Progress::Waiting(0);
        }
        if !is_current {
            out.truncate(start);
            self.stage = Stage::Refreshing;
            host.refresh_maps(self.first);
            return Progress::Waiting(0);
        }
        if !is_answered {
            let error = format!(
                "INVALIDARGUMENT invalid argument: there are {MAP_COUNT_MAX} maps already, and no more are possible"
            );
            ReplyWriter::new(out, Proto::default()).error(&error);
        }
        Progress::Done
    }

    /// Frees the name of a temporary map that `DM.DESTROY` has emptied, and holds back the reply `out[start..]` until
    /// then. Returns `progress` in all other cases.
    fn free_name(
        &mut self,
        progress: Progress,
        map: MapId,
        host: &mut impl Host,
        out: &mut Vec<u8>,
        start: usize,
    ) -> Progress {
        let is_emptied =
            self.op == DMapOp::Destroy && progress == Progress::Done && out.get(start) == Some(&b'+');
        if !is_emptied || self.is_cancelled || !host.table().is_temporary(map) {
            return progress;
        }
        out.truncate(start);
        self.stage = Stage::Freeing;
        host.destroy_map(self.first, map);
        Progress::Waiting(0)
    }

    /// Handles the reply to the command's latest request, and runs the command's next step.
    pub(super) fn take(
        &mut self,
        answer: (OpId, OpOutcome, &[u8]),
        host: &mut impl Host,
        out: &mut Vec<u8>,
    ) -> task::Progress {
        let (owned, start, (.., reply)) = (std::mem::take(&mut self.args), out.len(), answer);
        let args: Vec<&[u8]> = owned.iter().map(Vec::as_slice).collect();
        let progress = match (self.stage, map_name(self.op, &args)) {
            (Stage::Running(map), _) => {
                let progress = self.translation.take(map, &args, answer, host.backend(), out);
                self.free_name(progress, map, host, out, start)
            }
            (Stage::Naming | Stage::Refreshing, Ok(name)) if reply.first() != Some(&b'-') => {
                self.begin(name, &args, None, host, out)
            }
            _ => {
                out.extend_from_slice(reply);
                Progress::Done
            }
        };
        self.args = owned;
        self.proceed(progress, answer.0, host)
    }
}
