//! Applies changes of the users to a connection. The connection is closed if its user has lost access.

use super::{Connection, Pipeline};
use crate::Host;
use crate::acl::{Guard, Revoked};
use crate::hooks::Hooks;
use ringdove_commands::command::{CommandError, CommandSpec};

/// A client that has gone, and whose connection to a restarting node is older than this, may have timed out.
const GIVEN_UP_US: u64 = 500_000;

const DENIED: &str = "DENIED ringdove is running in protected mode: the user `default` needs no password, so only clients on \
                      the loopback interface are served. Give every node a password with --require-pass-file, or run `CONFIG \
                      SET requirepass PASSWORD` on a node's machine. If no stranger can reach this port, you can instead start \
                      every node with `--protected-mode no`, or run `CONFIG SET protected-mode no`";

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
        let is_abandoned: bool = self.tentative.has_departed() && self.is_held && self.session.is_early();
        let is_late: bool =
            self.session.is_loading() && host.now().mono_us > self.session.info.connected_at_us + GIVEN_UP_US;
        // The commands of a client that now has to authenticate must not continue.
        if self.session.follow_users(host) == Err(Revoked) || (is_busy && !self.session.is_authenticated()) {
            self.revoke(host);
        } else if is_abandoned && (is_late || host.table().members.len() > 1) {
            // The client may have continued on another connection, and a late write would overwrite what it has written there.
            self.revoke(host);
        } else {
            self.check_blocked(host);
        }
    }

    /// Closes the connection without running further commands. A client whose own ACL command has caused this still gets the reply to that command.
    #[cold]
    fn revoke(&mut self, host: &mut impl Host) {
        (self.closing, self.split) = (true, None);
        if !self.pending.iter().all(|pending| pending.timing.name.starts_with("acl|"))
            || self.pending.is_empty()
        {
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
        // An earlier command from the same input may have been AUTH or RESET. Users that have become known meanwhile are
        // left to the next `process`, because the keys of this input were hashed for the table without them.
        if self.session.knows_users() {
            self.follow_users(host);
        }
        if self.session.is_denied {
            self.closing = true;
            return Err(CommandError::Text(DENIED.to_owned()));
        }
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
            Guard::new(&self.session.info, &self.telemetry, host.now())
                .note_script_reply(&self.session.login, reply);
        }
    }
}
