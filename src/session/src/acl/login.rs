//! Authenticates a client, and keeps the connection's copy of its user up to date.
//!
//! The invariant is that a connection runs no command and receives no message before it has compared its login with the
//! node's current users. A login is only valid for the cluster in which it was verified. A client that connected before
//! the node knew its users, or in a cluster that the node has left, is verified again.

use super::log::Reason;
use super::stored_name;
use crate::hooks::Hooks;
use crate::state::{Access, Session};
use crate::{Backend, Host, Telemetry};
use bytes::Bytes;
use ringdove_commands::command::permissions::{check_permission, hash_password};
use ringdove_commands::command::{CommandError, lookup};
use ringdove_core::acl::{DEFAULT_USER, KeyAccess, PasswordHash, User};
use ringdove_core::catalog::{UserId, UsersVersion};
use ringdove_core::ids::{Incarnation, TableVersion};
use ringdove_core::pubsub::{Kind, Registry};
use ringdove_core::table::Table;
use std::sync::Arc;

/// Whether a node knows the users of its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UsersState {
    /// The node's partition table has the cluster's users, including those of the node's ACL file.
    #[default]
    Known,
    /// The node is not in a cluster yet, or its ACL file has not been applied yet.
    Unknown {
        /// Whether the node is reading its data directory, or is waiting for the cluster of that directory.
        is_loading: bool,
        /// Whether the node has an ACL file, or has found users in its data directory.
        are_expected: bool,
        /// Whether the node has just started, and is about to form or to join a cluster.
        are_imminent: bool,
    },
}

impl UsersState {
    /// Whether all commands wait, because the node is about to serve. That state lasts for a limited time.
    pub fn holds_commands(self) -> bool {
        matches!(self, UsersState::Unknown { are_imminent: true, .. })
    }
}

/// The client's user was deleted, or may no longer receive what the client has subscribed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Revoked;

/// A restricted user, with the version of the partition table that a primary needs in order to know the user.
#[derive(Clone, Debug)]
pub(crate) struct RunAs {
    pub user: Arc<User>,
    pub version: TableVersion,
}

/// What a connection knows about its client's user. The user's name is in the client's details.
#[derive(Debug, Default)]
pub(crate) struct Login {
    /// The users with which this login was last compared; `None` if it must be compared before the next command.
    seen: Option<(Incarnation, UsersVersion)>,
    /// The cluster in which the login was verified, and the ID of the user's entry if it had one.
    verified: Option<(Incarnation, Option<UserId>)>,
    /// The password with which the client has authenticated.
    pub(super) password: Option<PasswordHash>,
    pub(super) users: UsersState,
    /// The user, unless it may do everything.
    pub restricted: Option<RunAs>,
}

impl Login {
    /// Whether the login has been compared with the users in `table`.
    #[inline(always)]
    pub fn is_current(&self, table: &Table) -> bool {
        self.seen == Some((table.incarnation, table.catalog.users_version()))
    }
}

impl Session {
    /// Compares the login with the node's current users, and adopts the user's current permissions.
    #[cold]
    pub(crate) fn follow_users(&mut self, host: &mut impl Host) -> Result<(), Revoked> {
        self.hooks.set(Hooks::RESTRICTED, true);
        (self.login.seen, self.login.users) = (None, host.backend().users_state());
        let (incarnation, catalog) = (host.table().incarnation, host.table().catalog.clone());
        let is_default = self.info.user == DEFAULT_USER;
        let verified = self.login.verified.filter(|(cluster, _)| cluster.same_lineage(incarnation));
        if self.login.users != UsersState::Known {
            // Only the default user can be verified again later, and subscribers would receive messages meanwhile.
            let may_receive = incarnation.0 != 0 && self.is_listening();
            return if is_default && !may_receive { Ok(()) } else { Err(Revoked) };
        }
        self.follow_level(host.table().level);
        let (id, user) = catalog.user(&self.info.user).unzip();
        match (verified, user) {
            (Some((_, verified)), _) if is_default || verified == id => {}
            _ if !is_default => return Err(Revoked),
            // Without an entry, the node's own password has decided.
            (_, None) => {}
            (_, Some(user)) => match user.admits(self.login.password, host.password().map(hash_password)) {
                true if self.is_authenticated() => {}
                true => self.access = Access::All,
                false if self.is_listening() || self.transaction.is_some() || self.is_in_transaction() => {
                    return Err(Revoked);
                }
                false => self.access = Access::Unauthenticated,
            },
        }
        let user = user.filter(|user| !user.is_unrestricted());
        // A SELECT that was not checked against these users must not give access to another database.
        if verified.is_none()
            && self.info.database != 0
            && !(self.is_authenticated() && may_select(user, self.info.database))
        {
            return Err(Revoked);
        }
        // A client that is not authenticated receives only the events of Sentinel, whatever it has subscribed to.
        if self.is_authenticated() && !self.info.subscriptions.is_none() {
            if user.is_some_and(|user| !may_keep_subscriptions(user, self.info.id.0, host.registry())) {
                return Err(Revoked);
            }
            promote_subscriptions(user.map(|user| &**user), self.info.id.0, host.registry());
            crate::pubsub::update_access(self);
        }
        self.login.restricted = user.map(|user| RunAs { user: user.clone(), version: catalog.version() });
        self.login.verified = Some((incarnation, id));
        self.login.seen = Some((incarnation, catalog.users_version()));
        self.hooks.set(Hooks::RESTRICTED, user.is_some());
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
        let has_password = host.password().is_some();
        let default = host.table().catalog.user(DEFAULT_USER);
        self.login.users == UsersState::Known
            && default.map_or(!has_password, |(_, user)| user.is_open(has_password))
    }

    /// Makes `name` the client's user if `password` is right. Otherwise the client keeps its user.
    pub(crate) fn authenticate(
        &mut self,
        name: &[u8],
        password: &[u8],
        telemetry: &Telemetry,
        host: &impl Host,
    ) -> Result<(), CommandError> {
        let (table, is_known) = (host.table(), self.login.users == UsersState::Known);
        let (given, password) = (password, Some(hash_password(password)));
        let user = super::find_user(&table.catalog, name);
        let Some(user) = user.filter(|user| user.admits(password, host.password().map(hash_password))) else {
            if host.is_sentinel_password(given) {
                self.has_sentinel_password = true;
                return Ok(());
            }
            let command = self.info.command.to_ascii_uppercase();
            self.log_denial(Reason::Auth, "toplevel", command.as_bytes(), name, telemetry, host.now());
            return Err(CommandError::Text(
                "WRONGPASS invalid username-password pair or user is disabled.".to_owned(),
            ));
        };
        let id = stored_name(name).and_then(|name| table.catalog.user(name)).map(|(id, _)| id);
        let verified = is_known.then_some((table.incarnation, id));
        let restricted =
            (!user.is_unrestricted()).then(|| RunAs { user: user.clone(), version: table.catalog.version() });
        self.login = Login { seen: None, verified, password, users: self.login.users, restricted };
        self.info.user.clone_from(&user.name);
        self.hooks.set(Hooks::RESTRICTED, true);
        if !self.is_authenticated() {
            self.access = Access::All;
        }
        Ok(())
    }

    /// Whether the client's user may read `key` with some command. Use this before a key's name is sent to a client
    /// that has not named the key itself.
    pub fn may_read_key(&self, key: &[u8]) -> bool {
        let may_read =
            |user: &User| user.permissions().any(|selector| selector.allows_key(key, KeyAccess::READ));
        self.is_authenticated()
            && self.login.users == UsersState::Known
            && self.login.restricted.as_ref().is_none_or(|run_as| may_read(&run_as.user))
    }
}

/// `user` is `None` if the user is unrestricted.
fn may_select(user: Option<&Arc<User>>, database: u16) -> bool {
    user.zip(lookup(b"select")).is_none_or(|(user, spec)| {
        check_permission(user, spec, &[b"select", database.to_string().as_bytes()]).is_ok()
    })
}

pub(crate) fn may_keep_subscriptions(user: &User, sink: u64, registry: &Registry) -> bool {
    [Kind::Channel, Kind::Pattern, Kind::Shard].into_iter().all(|kind| {
        let is_allowed = |name: &[u8]| {
            user.permissions().any(|selector| selector.allows_channel(name, kind == Kind::Pattern))
        };
        registry.names_of(sink, kind).all(|name| is_allowed(name))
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
