//! Checks the commands of a client whose user is restricted.

use super::log::Reason;
use crate::state::Session;
use crate::{Backend, Host, Telemetry, transaction};
use ringdove_commands::command::permissions::{Denial, check_outer, check_permission};
use ringdove_commands::command::{CommandError, CommandSpec, Route, SessionOp, resolve};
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
        if !self.knows_users() {
            return self.check_without_users(spec, host);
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
        let ends_transaction =
            self.is_in_transaction() && matches!(spec.route, Route::Session(SessionOp::Exec));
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
}
