//! Begins EVAL, EVALSHA and FCALL for a Redis client.

use super::{Pipeline, State, op_id};
use crate::command::{CommandError, CommandSpec};
use crate::op::Submitted;
use crate::session::calls::ScriptRequest;
use crate::session::{Host, cluster};
use ringdove_core::ids::Slot;

impl Pipeline {
    /// Describes the operation of the command that is about to begin.
    pub(super) fn script_request(&self, slot: Option<Slot>) -> ScriptRequest {
        let (map, proto) = (self.session.info.map, self.session.proto());
        ScriptRequest {
            op_id: op_id(self.next, 0),
            slot,
            map,
            proto,
            exactly_once: None,
            user: self.session.login.restricted.clone(),
        }
    }

    pub(super) fn begin_script(
        &mut self,
        spec: &CommandSpec,
        slot: Option<Slot>,
        args: &[&[u8]],
        wants_reply: bool,
        host: &mut impl Host,
    ) -> Result<(), CommandError> {
        if let Some(slot) = slot
            && let Some(address) = self.redirect(slot.partition(host.table().settings.partitions), host)
            && spec.keys.of(args).next().is_some()
        {
            return Err(cluster::moved(slot, address));
        }
        let request = self.script_request(slot);
        match self.scripts.send_script(request, spec, args, host.backend(), &mut self.scratch)? {
            Submitted::Done | Submitted::Failed(_) => {
                self.note_script_reply(&self.scratch, host);
                self.push_scratch(wants_reply);
            }
            Submitted::Pending(bytes) => {
                self.pending_bytes += bytes;
                self.push(State::Waiting(bytes), wants_reply);
                self.barrier = self.scripts.may_redirect();
            }
        }
        Ok(())
    }
}
