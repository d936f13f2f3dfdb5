//! Finds scripts and functions for this node's clients.

use crate::lane::NodeView;
use crate::peers::Peers;
use ringdove_commands::session::{ScriptCache, ScriptLocation};
use ringdove_core::ids::TableVersion;
use ringdove_core::script::ScriptHash;

#[derive(Default)]
pub(crate) struct CatalogClient {
    pub(crate) cache: ScriptCache,
}

/// The latest table version that this node has, or that a member has announced.
pub(crate) fn latest_version(view: &NodeView, peers: &Peers) -> TableVersion {
    let members = peers.iter().filter(|(node, _)| view.table.members.contains_key(node));
    members.map(|(_, peer)| peer.table_version).fold(view.table.version, TableVersion::max)
}

impl CatalogClient {
    pub(crate) fn find_script(
        &mut self,
        view: &NodeView,
        peers: &Peers,
        hash: &ScriptHash,
    ) -> ScriptLocation {
        if view.table.catalog.script(hash).is_some() {
            return ScriptLocation::Catalog(view.table.catalog.version());
        }
        self.cache
            .get(hash)
            .map_or_else(|| ScriptLocation::Catalog(latest_version(view, peers)), ScriptLocation::Local)
    }
}
