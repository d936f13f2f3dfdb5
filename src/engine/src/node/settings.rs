//! Requests changes of cluster-wide settings from the controller: named maps, replica counts, database swaps and
//! keyspace notifications.

use super::Node;
use crate::controller::Report;
use ringdove_core::ids::{Level, NodeId};
use ringdove_core::notifications::Classes;
use ringdove_core::table::{ClusterSettings, CopyCounts, MAP_COUNT_MAX, MapDefaults, MapDefinition, Swap};

/// Why a node can't ask for databases to be swapped now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwapError {
    /// This node is already waiting for another swap.
    Busy,
    /// There is no leader with a majority to commit the swap.
    NoMajority,
}

impl Node {
    /// Requests the definition of a named map, if its name is valid and the partition table has room for it.
    pub(crate) fn define_map(&mut self, definition: MapDefinition) {
        let is_wanted = self.map_wanted.iter().any(|wanted| wanted.name == definition.name);
        if is_wanted && definition.defaults == MapDefaults::default() {
            // Keep the earlier request, which may have defaults.
            return;
        }
        self.map_wanted.retain(|wanted| wanted.name != definition.name);
        if self.view.table.takes_map(&definition.name) && self.map_wanted.len() < MAP_COUNT_MAX {
            self.map_wanted.push(definition.clone());
            self.report(Report::DefineMap(definition));
        }
    }

    /// The cluster's settings, with the replica counts that this node has requested if that request is still pending.
    pub(crate) fn settings(&self) -> ClusterSettings {
        let settings = self.view.table.settings;
        let CopyCounts { replicas, min_copies } = self.replicas_wanted.unwrap_or(settings.copies());
        ClusterSettings { replicas, min_copies, ..settings }
    }

    /// Requests new replica counts. Returns false if the cluster is below level 3, or there is no leader with a
    /// majority.
    pub(crate) fn set_replicas(&mut self, replicas: CopyCounts) -> bool {
        let can = self.view.table.level >= Level(3) && self.is_led() && self.view.sees_majority();
        if can && replicas != self.settings().copies() {
            self.replicas_wanted = Some(replicas);
            self.report(Report::SetReplicas(replicas));
        }
        can
    }

    /// Asks for two databases to be swapped, one pair at a time. Returns the number of the request.
    pub(crate) fn swap(&mut self, databases: [u8; 2]) -> Result<u64, SwapError> {
        if self.swap_wanted.is_some() {
            return Err(SwapError::Busy);
        }
        if !self.is_led() || !self.view.sees_majority() {
            return Err(SwapError::NoMajority);
        }
        self.swaps += 1;
        let swap = Swap { number: self.swaps, databases };
        self.swap_wanted = Some(swap);
        self.report(Report::Swap(swap));
        Ok(swap.number)
    }

    /// Stops repeating the swap request with this number.
    pub(crate) fn drop_swap(&mut self, number: u64) {
        self.swap_wanted = self.swap_wanted.filter(|wanted| wanted.number != number);
    }

    /// Whether this node's notification setting has been committed, and all linked live members have this node's table.
    /// Sends a heartbeat to members that are behind.
    pub(crate) fn is_agreed_everywhere(&mut self) -> bool {
        let Node { view, peers, .. } = self;
        let outdated = peers.iter().filter(|(node, peer)| {
            peer.linked && view.table.is_live(*node) && peer.table_version < view.table.version
        });
        let outdated: Vec<NodeId> = outdated.map(|(node, _)| node).collect();
        outdated.iter().for_each(|&node| peers.send_heartbeat_now(node));
        outdated.is_empty() && self.notifications_wanted.is_none()
    }

    /// The classes of keyspace notifications: this node's pending request, or else the table's setting.
    pub(crate) fn notifications(&self) -> Classes {
        self.notifications_wanted.unwrap_or(self.view.table.notifications)
    }

    /// Requests new classes of keyspace notifications. Returns false in the same cases as [`Node::set_replicas`].
    pub(crate) fn set_notifications(&mut self, classes: Classes) -> bool {
        let can = self.view.table.level >= Level(3) && self.is_led() && self.view.sees_majority();
        if can && classes != self.notifications() {
            self.notifications_wanted = Some(classes);
            self.report(Report::Notify(classes));
        }
        can
    }
}
