//! Requests that concern named maps.

use super::Engine;
use crate::message::Message;
use ringdove_core::ids::NodeId;
use ringdove_core::table::{MapChange, MapDefaults, MapDefinition};
use ringdove_core::time::Now;

impl Engine {
    /// Requests a permanent map of this name, unless the partition table has one. A map that exists keeps its defaults.
    pub fn open_map(&mut self, now: Now, name: &str, defaults: MapDefaults) {
        let table = &self.node.view.table;
        if table.permanent_map_id(name).is_none() {
            let defaults = table.map_id(name).map_or(defaults, |map| table.map_defaults(map));
            self.define_map(now, MapDefinition { name: name.to_owned(), defaults });
        }
    }

    /// Requests the creation or the destruction of a temporary map. The request is repeated until the partition table
    /// shows its result.
    pub fn change_map(&mut self, now: Now, change: MapChange) {
        self.node.view.set_now(now);
        self.node.requests.change_map(&self.node.view, &mut self.node.queues, change);
        self.settle();
    }

    /// Stops repeating a request of [`Engine::change_map`].
    pub fn drop_map_change(&mut self, change: &MapChange) {
        self.node.requests.drop_map_change(change);
    }

    /// Asks all members at once for newer partition tables, so that [`Engine::has_newest_table`] soon holds.
    pub fn ask_for_tables(&mut self) {
        let table = &self.node.view.table;
        let pull = Message::TablePull { incarnation: table.incarnation, version: table.version };
        table.live_members().for_each(|member| self.node.peers.send_control(member.node, &pull));
        self.node.peers.send_heartbeats_now();
    }

    /// Whether this node's partition table is at least as new as the tables that the reachable members, who must be a
    /// majority, had at the time `since_us`. Asks the members that have not answered since then.
    pub fn has_newest_table(&mut self, since_us: u64) -> bool {
        let (view, peers) = (&self.node.view, &mut self.node.peers);
        let awaited = peers.iter().filter(|&(node, peer)| {
            let is_known = peers.answered_us(node) > since_us && peer.table_version <= view.table.version;
            peer.linked && view.table.is_live(node) && !is_known
        });
        let awaited: Vec<NodeId> = awaited.map(|(node, _)| node).collect();
        awaited.iter().for_each(|&node| peers.send_heartbeat_now(node));
        awaited.is_empty() && view.sees_majority() && view.table.is_live(view.me)
    }
}
