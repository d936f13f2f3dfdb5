//! The engine's interface to the catalog of scripts, functions and users.

use super::Engine;
use crate::node::{Node, is_cut_off_from_voters, latest_version, refuse};
use ringdove_commands::op::{LOADING, Submitted};
use ringdove_commands::session::{CatalogCommand, ScriptCache, ScriptLocation, UsersState};
use ringdove_core::acl::User;
use ringdove_core::ids::{Level, TableVersion};
use ringdove_core::outcome::RequestId;
use ringdove_core::script::ScriptHash;
use ringdove_core::time::Now;
use std::sync::Arc;

impl Engine {
    /// Runs a SCRIPT or FUNCTION command of a local client. The reply arrives as for [`Engine::submit`].
    pub(crate) fn use_catalog(
        &mut self,
        now: Now,
        request_id: RequestId,
        command: CatalogCommand,
        out: &mut Vec<u8>,
    ) -> Submitted {
        self.node.view.set_now(now);
        let is_loading = self.is_loading();
        let Node { catalog, view, peers, .. } = &mut self.node;
        let submitted = match command {
            CatalogCommand::Query(query) if query.is_local() || !is_loading => {
                catalog.query(view, peers, request_id, query, out)
            }
            CatalogCommand::Update(update) => catalog.update(view, peers, request_id, update, out),
            CatalogCommand::Query(_) => refuse(LOADING, out),
        };
        if let Submitted::Pending(_) = submitted {
            self.settle();
        }
        submitted
    }

    /// Sets the users of this node's ACL file, ordered by name. The node applies them to each cluster that it enters, and
    /// does not [know its users](Engine::users_state) before that.
    pub fn set_acl_file(&mut self, users: Vec<Arc<User>>) {
        self.node.catalog.set_acl_file(&self.node.view.table, users);
    }

    /// Whether this node knows the users of its cluster.
    pub fn users_state(&self) -> UsersState {
        let (table, catalog) = (self.table(), &self.node.catalog);
        if table.incarnation.0 != 0 && !catalog.awaits_seeding(table) {
            return UsersState::Known;
        }
        let stored = self.journal_state.replay().and_then(|replay| replay.table.as_ref());
        let has_users = stored.is_some_and(|table| table.catalog.users().next().is_some());
        UsersState::Unknown {
            is_loading: self.is_loading(),
            are_expected: has_users || catalog.has_acl_file(),
        }
    }

    /// The level of the cluster that this node is in or has found, if the node has an ACL file and that level cannot
    /// store users. The driver must then stop the node.
    pub fn level_without_users(&self) -> Option<Level> {
        self.node.catalog.level_without_users(self.table())
    }

    /// The scripts that this node has received with EVAL.
    pub fn script_cache(&self) -> &ScriptCache {
        &self.node.catalog.cache
    }

    /// See [`Backend::cache_script`](ringdove_commands::session::Backend::cache_script).
    pub(crate) fn cache_script(&mut self, body: &[u8]) -> Result<ScriptHash, String> {
        self.node.catalog.cache.insert(&self.node.view.table.catalog, body)
    }

    /// See [`Backend::find_script`](ringdove_commands::session::Backend::find_script).
    pub(crate) fn find_script(&mut self, hash: &ScriptHash) -> ScriptLocation {
        match self.node.catalog.find_script(&self.node.view, hash) {
            Some(location) => location,
            None if is_cut_off_from_voters(&self.node.view, &self.node.peers) => ScriptLocation::Unknown,
            None => ScriptLocation::Catalog(latest_version(&self.node.view, &self.node.peers)),
        }
    }

    /// See [`Backend::find_function`](ringdove_commands::session::Backend::find_function).
    pub(crate) fn find_function(&self, name: &[u8]) -> TableVersion {
        let (table, latest) = (self.table(), latest_version(&self.node.view, &self.node.peers));
        // Unlike a script, a function that this node knows may have been replaced in a later table.
        match table.catalog.function(name) {
            Some(_) if latest == table.version => table.catalog.version(),
            _ => latest,
        }
    }
}
