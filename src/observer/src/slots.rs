//! Finds the partitions of a standby that hold the keys of a partition of its source.
//!
//! Partitions are ranges of slots. With equal key groups, each partition of the source therefore maps to consecutive partitions of
//! the standby, or to a part of one. A group that only one cluster has sends keys of database 0 to further partitions.

use crate::host::Error;
use ringdove_core::ids::{PartitionId, Slot};
use ringdove_core::key_groups::KeyGroups;
use ringdove_core::observer::Cut;

/// How a cluster assigns keys to partitions.
#[derive(Clone)]
pub(crate) struct Layout {
    pub partitions: u16,
    pub groups: KeyGroups,
}

impl Layout {
    fn of(cut: &Cut) -> Layout {
        Layout { partitions: cut.positions.len() as u16, groups: cut.key_groups().clone() }
    }

    /// Whether a partition may hold a group that `other` lacks. A group with a star may be in any partition.
    fn has_own_group(&self, partition: PartitionId, other: &Layout) -> bool {
        let mut own = self.groups.as_slice().iter().filter(|group| !other.groups.as_slice().contains(group));
        own.any(|group| {
            group.contains('*') || Slot::of(group.as_bytes()).partition(self.partitions) == partition
        })
    }
}

/// The layouts of a source and of its standby.
#[derive(Clone)]
pub(crate) struct Layouts {
    pub source: Layout,
    pub standby: Layout,
}

impl Layouts {
    /// Reads the layouts from a cut of each cluster. Fails if the standby could not tell from which partition a key has come.
    pub fn of(source: &Cut, standby: &Cut) -> Result<Layouts, Error> {
        if !source.key_groups().is_empty() && standby.details.is_none() {
            return Err(Error::Failed(
                "the source has key groups, so this cluster must be at level 6, which needs ringdove 0.4.0 or later on all nodes. \
                 `ringdove backup` and `ringdove restore` work at any level"
                    .to_owned(),
            ));
        }
        Ok(Layouts { source: Layout::of(source), standby: Layout::of(standby) })
    }

    /// The source's groups, if they are not the standby's.
    pub fn differing_groups(&self) -> Option<KeyGroups> {
        (self.source.groups != self.standby.groups).then(|| self.source.groups.clone())
    }

    /// The partitions of the standby that have slots in common with `from`.
    pub fn overlapping(&self, from: PartitionId) -> Vec<PartitionId> {
        let ((first, last), count) = (from.slots(self.source.partitions), self.standby.partitions);
        (first.partition(count).0..=last.partition(count).0).map(PartitionId).collect()
    }

    /// The other partitions of the standby that may hold keys of `from`. All those keys are in database 0.
    pub fn further(&self, from: PartitionId) -> Vec<PartitionId> {
        let Layouts { source, standby } = self;
        if source.groups == standby.groups {
            return Vec::new();
        }
        let (overlapping, is_scattered) = (self.overlapping(from), source.has_own_group(from, standby));
        let others =
            (0..standby.partitions).map(PartitionId).filter(|to| overlapping.binary_search(to).is_err());
        others.filter(|&to| is_scattered || standby.has_own_group(to, source)).collect()
    }
}
