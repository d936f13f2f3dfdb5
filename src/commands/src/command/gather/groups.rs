//! Divides the keys of a command among its parts.

use ringdove_core::database::Spread;
use ringdove_core::ids::PartitionId;

/// The keys of a command, in groups that each belong to one partition.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// Each key's partition in the high half, and its index among the arguments in the low half.
    keys: Vec<u64>,
    /// Where each group begins in `keys`. Empty while each key is a group of its own.
    starts: Vec<u32>,
    stays_separate: bool,
}

fn partition_of(key: u64) -> PartitionId {
    PartitionId((key >> u32::BITS) as u16)
}

impl Groups {
    /// One group for each of the arguments with these indices.
    pub fn new(indices: impl Iterator<Item = usize>, args: &[&[u8]], spread: Spread<'_>) -> Groups {
        let keys = indices.map(|at| u64::from(spread.partition(args[at]).0) << u32::BITS | at as u64);
        Groups { keys: keys.collect(), ..Groups::default() }
    }

    /// Makes each key a group of its own for good. Returns whether that has changed any group.
    pub fn separate(&mut self) -> bool {
        self.stays_separate = true;
        (1..self.keys.len()).contains(&std::mem::take(&mut self.starts).len())
    }

    /// Makes one group for each partition, unless the keys have been separated.
    pub fn join(&mut self) {
        if self.stays_separate {
            return;
        }
        self.keys.sort_unstable();
        let begins = |&at: &usize| at == 0 || partition_of(self.keys[at - 1]) != partition_of(self.keys[at]);
        self.starts = (0..self.keys.len()).filter(begins).map(|at| at as u32).collect();
    }

    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// The number of groups.
    pub fn len(&self) -> u32 {
        (if self.starts.is_empty() { self.keys.len() } else { self.starts.len() }) as u32
    }

    /// The partition of a group, and the indices of its keys among the arguments. A group that does not exist is empty.
    #[inline]
    pub fn get(&self, group: u32) -> (PartitionId, impl ExactSizeIterator<Item = usize>) {
        let start_of = |group: u32| match self.starts.is_empty() {
            true => self.keys.len().min(group as usize),
            false => self.starts.get(group as usize).map_or(self.keys.len(), |&at| at as usize),
        };
        let keys: &[u64] = &self.keys[start_of(group)..start_of(group + 1)];
        (partition_of(keys.first().copied().unwrap_or(0)), keys.iter().map(|&key| key as u32 as usize))
    }
}
