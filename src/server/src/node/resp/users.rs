//! Applies changes of the users to the connections, and gives ACL LOAD and ACL SAVE access to the ACL file.

use super::RespServer;
use super::host::RespHost;
use crate::config::AclFile;
use ringdove_core::acl::User;
use ringdove_engine::interface::EngineView;
use ringdove_session::{NO_ACL_FILE, UsersState};
use std::sync::Arc;
use std::time::Duration;

/// How often a node that does not know its users checks whether their state has changed.
const UNKNOWN_USERS_PERIOD: Duration = Duration::from_millis(100);

impl RespServer {
    /// Wakes all connections whenever the users change, so that idle clients lose their access too.
    pub async fn watch_users(self: Arc<Self>) {
        let (mut tables, mut seen) = (self.core.tables(), None);
        loop {
            let users = |engine: EngineView<'_>, _| {
                (engine.table().incarnation, engine.table().catalog.users_version(), engine.users_state())
            };
            let current = self.core.inspect(users);
            if seen.replace(current) != Some(current) {
                self.sinks.lock().values().for_each(|sink| sink.wake.notify());
            }
            tokio::select! {
                _ = tables.changed() => {}
                () = tokio::time::sleep(UNKNOWN_USERS_PERIOD), if current.2 != UsersState::Known => {}
            }
        }
    }
}

impl RespHost<'_> {
    fn acl_file(&self) -> Result<AclFile, String> {
        self.front.config.lock().acl_file.clone().ok_or_else(|| NO_ACL_FILE.to_owned())
    }

    pub(super) fn read_users(&mut self) -> Result<Vec<Arc<User>>, String> {
        let users =
            self.acl_file()?.read_again().map_err(|error| format!("{error}. No user was changed"))?.users();
        self.access.with(|engine, now| engine.admin(now).set_acl_file(users.clone()));
        Ok(users)
    }

    pub(super) fn write_users(&mut self, users: &[Arc<User>]) -> Result<(), String> {
        let file = self.acl_file()?;
        // The node lock keeps two threads from writing the file at once.
        self.access
            .with(|engine, now| file.write(users).map(|()| engine.admin(now).set_acl_file(users.to_vec())))
    }
}
