//! The user as whom a QUIC client has logged in.
//!
//! Unlike a Redis client, such a client logs in once, when it connects, and always with a password. It may do what a Redis
//! client of the same user may do, and can never act as an observer.

use crate::acl::{RunAs, UsersState, may_keep_subscriptions};
use ringdove_commands::command::distributed::Request;
use ringdove_commands::command::permissions::{check_database, check_permission, hash_password};
use ringdove_commands::command::{
    CatalogOp, CommandError, CommandSpec, Flags, Route, ScriptingOp, SessionOp, resolve,
};
use ringdove_core::acl::User;
use ringdove_core::catalog::UserId;
use ringdove_core::ids::{Incarnation, MapId};
use ringdove_core::pubsub::Registry;
use ringdove_core::table::Table;

/// Why a login has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginError {
    /// The node does not know the users of its cluster yet.
    TooEarly,
    /// No enabled user has this name and this password.
    Refused,
}

/// How a change of the cluster's users affects a client that has logged in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginChange {
    /// The client may do the same as before.
    None,
    /// The user has other permissions, so the client's blocked commands have to be cancelled, and its subscriptions checked.
    Permissions,
    /// The user is gone, so the connection has to be closed.
    Revoked,
}

/// A verified login.
#[derive(Clone, Debug)]
pub struct CallUser {
    cluster: Incarnation,
    id: UserId,
    run_as: RunAs,
}

impl CallUser {
    /// Verifies a login. A user that needs no password is refused, because anyone who reaches the port could be that user.
    ///
    /// # Errors
    /// See [`LoginError`].
    pub fn log_in(
        table: &Table,
        users: UsersState,
        name: &str,
        password: &[u8],
    ) -> Result<CallUser, LoginError> {
        if users != UsersState::Known {
            return Err(LoginError::TooEarly);
        }
        let admits = |user: &User| !user.is_open(false) && user.admits(Some(hash_password(password)), None);
        let (id, user) =
            table.catalog.user(name).filter(|(_, user)| admits(user)).ok_or(LoginError::Refused)?;
        let run_as = RunAs { user: user.clone(), version: table.catalog.version() };
        Ok(CallUser { cluster: table.incarnation, id, run_as })
    }

    pub(super) fn name(&self) -> &str {
        &self.run_as.user.name
    }

    /// The user whose permissions limit the client's scripts, unless the user may do everything.
    pub(super) fn restricted(&self) -> Option<&RunAs> {
        Some(&self.run_as).filter(|run_as| !run_as.user.is_unrestricted())
    }

    /// Adopts the user's permissions in `table`.
    pub(super) fn follow(&mut self, table: &Table) -> LoginChange {
        let is_same = |id: UserId| id == self.id && self.cluster.same_lineage(table.incarnation);
        let Some((_, user)) = table.catalog.user(&self.run_as.user.name).filter(|&(id, _)| is_same(id))
        else {
            return LoginChange::Revoked;
        };
        if std::sync::Arc::ptr_eq(user, &self.run_as.user) {
            return LoginChange::None;
        }
        let is_unchanged: bool = user.permissions().eq(self.run_as.user.permissions());
        self.run_as = RunAs { user: user.clone(), version: table.catalog.version() };
        if is_unchanged { LoginChange::None } else { LoginChange::Permissions }
    }

    /// Whether the user may receive everything to which the client `sink` has subscribed.
    pub(super) fn may_keep_subscriptions(&self, sink: u64, registry: &Registry) -> bool {
        may_keep_subscriptions(&self.run_as.user, sink, registry)
    }

    /// Refuses a command that the user may not run on the map with this name.
    pub(super) fn check(&self, map: MapId, args: &[&[u8]], table: &Table) -> Result<(), CommandError> {
        let (spec, user): (&CommandSpec, &User) = (resolve(args)?, &self.run_as.user);
        let is_recorded =
            |name: &[u8]| str::from_utf8(name).is_ok_and(|it| table.catalog.encoding(it).is_some());
        let checked = match (spec.route, args) {
            _ if spec.flags.has_any(Flags::OBSERVER.and(Flags::SCRIPT)) => return Err(not_for_users(spec)),
            (Route::Session(SessionOp::Distributed), [_, b"RUN", _, words @ ..]) => {
                Request::parse(words, table)?.check_permission(user, &table.places)
            }
            _ if spec.flags.has(Flags::DISTRIBUTED) => return Err(not_for_users(spec)),
            // Opening such a map changes nothing.
            (
                Route::Session(SessionOp::Scripting(ScriptingOp::Catalog(CatalogOp::OpenMap))),
                [_, name, ..],
            ) if is_recorded(name) => Ok(()),
            _ => check_permission(user, spec, args),
        };
        checked.and_then(|()| check_database(user, map)).map_err(|denial| denial.error(&user.name))
    }
}

fn not_for_users(spec: &CommandSpec) -> CommandError {
    CommandError::Text(format!(
        "NOPERM The command '{}' needs the cluster's secret or a certificate, without a login",
        spec.name
    ))
}
