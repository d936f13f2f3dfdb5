//! Begins EVAL, EVALSHA and FCALL for a Redis client.

use super::scopes::note_slot;
use super::task::Task;
use super::{Pipeline, op_id};
use crate::Host;
use crate::calls::ScriptRequest;
use ringdove_commands::command::{CommandError, CommandSpec};
use ringdove_commands::op::Submitted;
use ringdove_core::ids::Slot;

impl Pipeline {
    /// Describes the operation of the command that is about to begin.
    pub(super) fn script_request(&self, slot: Option<Slot>) -> ScriptRequest {
        let (map, proto) = (self.session.info.map, self.session.proto());
        let user = self.session.login.restricted.clone();
        ScriptRequest { op_id: op_id(self.next, 0), slot, map, proto, exactly_once: None, user }
    }

    /// Like [`Pipeline::follow`], for an operation that may run scripts. A script that is redirected takes another route.
    pub(super) fn follow_script(
        &mut self,
        submitted: Submitted,
        slot: Option<Slot>,
        wants_reply: bool,
        host: &impl Host,
    ) {
        self.note_script_reply(&self.scratch, host);
        let number: u64 = self.next;
        self.follow(self.scripts.may_redirect().then_some(Task::Exclusive), submitted, wants_reply);
        note_slot(self, number, slot, host.table());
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
            && host.redirect(host.table().partition_of(slot)).is_some()
            && spec.keys.of(args).next().is_some()
        {
            self.check_redirect(slot, spec, args, host)?;
        }
        let request = self.script_request(slot);
        let submitted = self.scripts.send_script(request, spec, args, host.backend(), &mut self.scratch)?;
        self.follow_script(submitted, slot, wants_reply, host);
        Ok(())
    }
}
