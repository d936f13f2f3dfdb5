//! What only a Redis client does with its login: it may connect before the node knows its users, starts as the default user,
//! and can log in again.
//!
//! A client that connected before the node knew its users, or in a cluster that the node has left, is verified again.

use super::{Guard, Login, Revoked, UsersState};
use crate::hooks::Hooks;
use crate::state::{Access, Session};
use crate::{Backend, Host, Telemetry, transaction};
use bytes::Bytes;
use ringdove_commands::command::permissions::{Denial, check_outer, check_permission};
use ringdove_commands::command::{CommandError, CommandSpec, Route, SessionOp, lookup, resolve};
use ringdove_core::acl::{DEFAULT_USER, KeyAccess, User};
use ringdove_core::catalog::shared::default_user;
use ringdove_core::mutants::Mutant;
use ringdove_core::pubsub::{Kind, Registry};
use std::sync::Arc;

impl Session {
    /// Compares the login with the node's current users, and adopts the user's current permissions.
    #[cold]
    pub(crate) fn follow_users(&mut self, host: &mut impl Host) -> Result<(), Revoked> {
        self.hooks.set(Hooks::RESTRICTED, true);
        (self.login.seen, self.login.users) = (None, host.backend().users_state());
        let is_default: bool = self.info.user == DEFAULT_USER;
        let is_stranger: bool = host.is_protected() && !self.info.remote.ip().is_loopback();
        if let UsersState::Unknown { are_expected, .. } = &mut self.login.users {
            *are_expected |= is_stranger && host.password().is_none();
            // Only the default user can be verified again later, and subscribers would receive messages meanwhile.
            let may_receive = host.table().incarnation.0 != 0 && self.is_listening();
            return if is_default && !may_receive { Ok(()) } else { Err(Revoked) };
        }
        let is_verified: bool = self.login.is_valid(&self.info.user, host.table());
        if !is_verified {
            let user: Arc<User> = default_user(host.table(), host.password());
            self.is_denied |= is_stranger && !user.is_guarded();
            match user.admits(self.login.password) && !self.is_denied {
                _ if !is_default => return Err(Revoked),
                true if self.is_authenticated() => {}
                true => self.access = Access::All,
                false if self.is_listening() || self.transaction.is_some() || self.is_in_transaction() => {
                    return Err(Revoked);
                }
                false => self.access = Access::Unauthenticated,
            }
        }
        let login: Login = self.login.renewed(&self.info.user, host.table());
        // A SELECT that was not checked against these users must not give access to another database.
        if !is_verified
            && self.info.database != 0
            && !(self.is_authenticated() && may_select(login.restricted_user(), self.info.database))
        {
            return Err(Revoked);
        }
        // A client that is not authenticated receives only the events of Sentinel, whatever it has subscribed to.
        if self.is_authenticated() && !self.info.subscriptions.is_none() {
            login.check_subscriptions(self.info.id.0, host.registry())?;
            promote_subscriptions(login.restricted_user(), self.info.id.0, host.registry());
            crate::pubsub::update_access(self);
        }
        self.hooks.set(Hooks::RESTRICTED, login.restricted.is_some() || self.is_denied);
        self.login = login;
        Ok(())
    }

    /// Whether the node knew its users when the login was last compared with them.
    pub(crate) fn knows_users(&self) -> bool {
        self.login.users == UsersState::Known
    }

    /// Whether the node was about to serve when the login was last compared with its users.
    pub(crate) fn is_early(&self) -> bool {
        self.login.users.holds_commands()
    }

    /// Whether the node was returning with a data directory when the login was last compared with its users.
    pub(crate) fn is_loading(&self) -> bool {
        matches!(self.login.users, UsersState::Unknown { is_loading: true, .. })
    }

    /// Whether the client receives messages that it has not asked for one by one.
    fn is_listening(&self) -> bool {
        !self.info.subscriptions.is_none() || self.hooks.has(Hooks::TRACKING) || self.info.is_monitor
    }

    /// Whether AUTH without a user's name is pointless, because the default user accepts every password.
    pub(crate) fn is_default_open(&self, host: &impl Host) -> bool {
        self.knows_users() && default_user(host.table(), host.password()).is_open()
    }

    /// Makes `name` the client's user if `password` is right. Otherwise the client keeps its user.
    pub(crate) fn authenticate(
        &mut self,
        name: &[u8],
        password: &[u8],
        telemetry: &Telemetry,
        host: &impl Host,
    ) -> Result<(), CommandError> {
        let verified = Login::verify(name, password, host.password(), host.table(), self.login.users);
        let Some((login, user)) = verified else {
            if host.is_sentinel_password(password) {
                self.has_sentinel_password = true;
                return Ok(());
            }
            return Err(Guard::new(&self.info, telemetry, host.now()).refuse_login(self.info.command, name));
        };
        self.login = login;
        self.info.user.clone_from(&user.name);
        self.hooks.set(Hooks::RESTRICTED, true);
        if !self.is_authenticated() {
            self.access = Access::All;
        }
        Ok(())
    }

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
        let Some(user) = self.login.restricted_user().filter(|_| self.is_authenticated()) else {
            return Ok(());
        };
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
        let error: CommandError = Guard::new(&self.info, telemetry, host.now()).refuse(&denial, context);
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

    /// Whether the client's user may read `key` with some command. Use this before a key's name is sent to a client
    /// that has not named the key itself.
    pub fn may_read_key(&self, key: &[u8]) -> bool {
        let may_read =
            |user: &User| user.permissions().any(|selector| selector.allows_key(key, KeyAccess::READ));
        self.is_authenticated()
            && self.login.users == UsersState::Known
            && self.login.restricted_user().is_none_or(may_read)
    }
}

/// `user` is `None` if the user is unrestricted.
fn may_select(user: Option<&User>, database: u16) -> bool {
    user.zip(lookup(b"select")).is_none_or(|(user, spec)| {
        check_permission(user, spec, &[b"select", database.to_string().as_bytes()]).is_ok()
    })
}

/// Turns the subscriptions that a client has made as a client of Sentinel into ordinary ones, as far as its user may make
/// them. `user` is `None` if the user is unrestricted.
fn promote_subscriptions(user: Option<&User>, sink: u64, registry: &mut Registry) {
    for (kind, command) in [(Kind::Channel, b"subscribe".as_slice()), (Kind::Pattern, b"psubscribe")] {
        let Some(spec) = lookup(command) else { continue };
        let is_allowed =
            |name: &&Bytes| user.is_none_or(|user| check_permission(user, spec, &[command, name]).is_ok());
        let names: Vec<Bytes> = registry.names_of(sink, kind).filter(is_allowed).cloned().collect();
        names.iter().for_each(|name| registry.subscribe(sink, kind, name));
    }
}
