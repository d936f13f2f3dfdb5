//! The checks of recovery that a cluster of a directed test runs by itself.

use super::histories::Histories;
use super::lost_directory::LostDirectory;
use super::{HISTORY, LOST_DIRECTORY};
use crate::cluster::Cluster;
use ringdove_core::ids::NodeId;

/// Checks invariant (l) after each input, and invariant (m) after each change of the partition table, for the
/// primary of each partition that has too few in-sync replicas. A test removes its monitor before it really destroys a
/// directory.
#[derive(Debug, Default)]
pub struct Monitor {
    histories: Histories,
    lost_directory: LostDirectory,
    losses_checked: u64,
}

impl Monitor {
    /// How often the loss of a directory was checked.
    pub fn losses_checked(&self) -> u64 {
        self.losses_checked
    }

    pub(crate) fn after_input(&mut self, cluster: &Cluster, node: NodeId) {
        if let Err(why) = self.histories.check_node(cluster, &cluster.nodes[&node], &[]) {
            panic!("{HISTORY}: {why}");
        }
    }

    pub(crate) fn after_event(&mut self, cluster: &Cluster) {
        if !self.lost_directory.follow(cluster) {
            return;
        }
        for lost in self.lost_directory.exposed(true) {
            match self.lost_directory.check(cluster, &self.histories, lost) {
                Ok(applies) => self.losses_checked += u64::from(applies),
                Err(why) => panic!("{LOST_DIRECTORY} at {} µs: {why}", cluster.now().mono_us),
            }
        }
    }
}
