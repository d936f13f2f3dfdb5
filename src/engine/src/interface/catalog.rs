//! The engine's interface to the catalog of scripts and functions.

use super::Engine;
use crate::node::{Node, latest_version};
use ringdove_commands::session::ScriptLocation;
use ringdove_core::ids::TableVersion;
use ringdove_core::script::ScriptHash;

impl Engine {
    /// See [`Backend::cache_script`](ringdove_commands::session::Backend::cache_script).
    pub(crate) fn cache_script(&mut self, body: &[u8]) -> Result<ScriptHash, String> {
        self.node.catalog.cache.insert(&self.node.view.table.catalog, body)
    }

    /// See [`Backend::find_script`](ringdove_commands::session::Backend::find_script).
    pub(crate) fn find_script(&mut self, hash: &ScriptHash) -> ScriptLocation {
        let Node { catalog, view, peers, .. } = &mut self.node;
        catalog.find_script(view, peers, hash)
    }

    /// See [`Backend::find_function`](ringdove_commands::session::Backend::find_function).
    pub(crate) fn find_function(&self, name: &[u8]) -> TableVersion {
        let catalog = &self.table().catalog;
        match catalog.function(name) {
            Some(_) => catalog.version(),
            None => latest_version(&self.node.view, &self.node.peers),
        }
    }
}
