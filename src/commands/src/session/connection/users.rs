//! Applies changes of the users to a connection. The connection is closed if its user has lost access, and a blocked
//! command is cancelled if its user may no longer run it.

use super::{Connection, Pipeline};
use crate::command::{CommandError, CommandList, CommandSpec};
use crate::session::acl::Revoked;
use crate::session::hooks::Hooks;
use crate::session::{Backend, Host};
use ringdove_core::mutants::Mutant;
use ringdove_core::resp::ReplyWriter;

/// A command that waits for a key, kept so that its permissions can be checked again.
#[derive(Debug)]
pub(super) struct Blocked {
    spec: &'static CommandSpec,
    command: CommandList,
    /// The encoded error, once the user has lost the permission.
    denial: Option<Vec<u8>>,
}

impl Blocked {
    /// The error that replaces the command's reply, if any. An element that was popped before the cancellation reached its
    /// primary is still delivered, because it would otherwise be lost.
    pub(super) fn into_denial(self, is_cancelled: bool) -> Option<Vec<u8>> {
        self.denial.filter(|_| is_cancelled || !self.spec.is_write())
    }
}

impl Connection {
    /// Adopts the current permissions of the client's user. [`process`](Connection::process) does so itself. A driver
    /// must call this before it puts messages into the output, and must process every connection when the users change.
    #[inline(always)]
    pub fn follow_users(&mut self, host: &mut impl Host) {
        self.pipeline.follow_users(host);
    }
}

impl Pipeline {
    #[inline(always)]
    pub(super) fn follow_users(&mut self, host: &mut impl Host) {
        if !self.session.login.is_current(host.table()) {
            self.verify_login(host);
        }
    }

    #[cold]
    fn verify_login(&mut self, host: &mut impl Host) {
        let is_busy = self.session.is_authenticated() && (!self.pending.is_empty() || self.split.is_some());
        // The commands of a client that now has to authenticate must not continue.
        if self.session.follow_users(host) == Err(Revoked) || (is_busy && !self.session.is_authenticated()) {
            self.revoke(host);
        } else {
            self.check_blocked(host);
        }
    }

    /// Notes that the command that has just begun may wait for a key.
    #[cold]
    pub(super) fn note_blocked(&mut self, spec: &'static CommandSpec, args: &[&[u8]]) {
        let mut command = CommandList::default();
        command.push(args);
        self.blocked = Some(Box::new(Blocked { spec, command, denial: None }));
    }

    /// Cancels the blocked command if its user may no longer run it.
    fn check_blocked(&mut self, host: &mut impl Host) {
        if host.backend().mutation().is(Mutant::BlockedKeepsPermission) {
            return;
        }
        let Some(blocked) = self.blocked.as_mut().filter(|blocked| blocked.denial.is_none()) else { return };
        let args = blocked.command.next(&mut 0).unwrap_or_default();
        let checked = self.session.check_user(blocked.spec, &args, &self.telemetry, host);
        drop(args);
        if let Err(error) = checked {
            let denial = blocked.denial.insert(Vec::new());
            ReplyWriter::new(denial, self.session.proto()).error(&error.to_string());
            self.cancel_blocked(host.backend());
        }
    }

    /// Closes the connection. A client whose own ACL command has caused this still gets the reply to that command.
    #[cold]
    fn revoke(&mut self, host: &mut impl Host) {
        (self.closing, self.split) = (true, None);
        if !self.pending.iter().all(|pending| pending.name.starts_with("acl|")) || self.pending.is_empty() {
            host.kill(self.session.info.id);
        }
    }

    /// Refuses a command that the client's user may not run.
    pub(super) fn check_user(
        &mut self,
        spec: &CommandSpec,
        args: &[&[u8]],
        host: &mut impl Host,
    ) -> Result<(), CommandError> {
        if !self.session.hooks.has(Hooks::RESTRICTED) {
            return Ok(());
        }
        // An earlier command from the same input may have been AUTH or RESET.
        self.follow_users(host);
        if self.closing {
            return Err(CommandError::Text(
                "NOPERM The user of this connection has lost its access".to_owned(),
            ));
        }
        self.session.check_user(spec, args, &self.telemetry, host)
    }

    /// Examines the reply to a command that may have run a script.
    #[inline]
    pub(super) fn note_script_reply(&self, reply: &[u8], host: &impl Host) {
        if self.session.hooks.has(Hooks::RESTRICTED) {
            self.session.log_script_denial(reply, &self.telemetry, host.now());
        }
    }
}
