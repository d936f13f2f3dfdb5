//! Checks the commands of a client whose user is restricted, or whose node does not know its users yet.

use super::log::Reason;
use super::login::{USERS_UNKNOWN, UsersState};
use crate::state::Session;
use crate::{Backend, Host, Telemetry, transaction};
use ringdove_commands::command::permissions::{Denial, check_outer, check_permission};
use ringdove_commands::command::{AclOp, CommandError, CommandSpec, Flags, Route, SessionOp, resolve};
use ringdove_commands::op::{LOADING, NO_CLUSTER};
use ringdove_core::acl::User;
use ringdove_core::mutants::Mutant;

impl Session {
    /// Refuses a command that the client's user may not run. EXEC is refused if the user may no longer run one of the
    /// queued commands.
    pub(crate) fn check_user(
        &mut self,
        spec: &CommandSpec,
        args: &[&[u8]],
        telemetry: &Telemetry,
        host: &mut impl Host,
    ) -> Result<(), CommandError> {
        if let UsersState::Unknown { is_loading, are_expected } = self.login.users {
            return self.check_without_users(spec, is_loading, are_expected, host.password().is_some());
        }
        // A client that is not authenticated is refused by `check_access`.
        let Some(run_as) = self.login.restricted.as_ref().filter(|_| self.is_authenticated()) else {
            return Ok(());
        };
        let user = &*run_as.user;
        let mut checked = match host.backend().mutation().is(Mutant::ExecSkipsChecks) {
            true => check_outer(user, spec, args),
            false => check_permission(user, spec, args),
        };
        let ends_transaction = self.is_in_transaction() && spec.route == Route::Session(SessionOp::Exec);
        if ends_transaction {
            checked = checked.and_then(|()| self.check_queued(user));
        }
        let Err(denial) = checked else { return Ok(()) };
        let context = if self.is_in_transaction() { "multi" } else { "toplevel" };
        let reason = Reason::of(denial.lack);
        self.log_denial(reason, context, &denial.object, user.name.as_bytes(), telemetry, host.now());
        let error = denial.error(&user.name);
        if !ends_transaction {
            return Err(error);
        }
        drop(transaction::exec(self));
        Err(CommandError::Text(format!("EXECABORT Transaction discarded because of: {error}")))
    }

    fn check_queued(&self, user: &User) -> Result<(), Denial> {
        // Only valid commands are queued.
        self.queued_commands()
            .try_for_each(|args| resolve(&args).map_or(Ok(()), |spec| check_permission(user, spec, &args)))
    }

    /// Decides what a client may do while its node does not know the cluster's users.
    ///
    /// If users are expected, the client must wait. Otherwise the cluster probably has none, and the client may run the
    /// commands that would do no harm if it had: those that reach no data, and change nothing but the connection.
    fn check_without_users(
        &self,
        spec: &CommandSpec,
        is_loading: bool,
        are_expected: bool,
        node_has_password: bool,
    ) -> Result<(), CommandError> {
        use SessionOp as Op;
        let is_allowed = match spec.route {
            Route::Session(Op::Auth | Op::Hello) => !are_expected,
            _ if spec.flags.has(Flags::NO_AUTH) => true,
            _ if are_expected => false,
            // The reply is NOAUTH.
            _ if !self.is_authenticated() => true,
            Route::Session(Op::Acl(op)) => matches!(op, AclOp::Cat | AclOp::GenPass | AclOp::WhoAmI),
            Route::Session(Op::Scripting(_) | Op::Publish(_) | Op::DMap(_) | Op::SwapDb) => false,
            Route::Session(Op::ConfigGet | Op::Role | Op::LastSave) => true,
            // A cluster that has lost members for good may depend on this command to start again.
            Route::Session(Op::AcceptLoss) if is_loading => true,
            Route::Session(_) if spec.flags.has(Flags::ADMIN) => {
                node_has_password && self.login.password.is_some()
            }
            Route::Session(_) => !spec.is_write(),
            _ => false,
        };
        match (is_allowed, is_loading, are_expected) {
            (true, ..) => Ok(()),
            (_, true, _) => Err(CommandError::Text(LOADING.error.to_owned())),
            (_, _, true) => Err(CommandError::Text(USERS_UNKNOWN.to_owned())),
            _ => Err(CommandError::Text(NO_CLUSTER.to_owned())),
        }
    }
}
