//! Which reads of a connection may be answered by a follower on the connection's node.
//!
//! The operations of a partition keep their order because they all take the same route to the primary. A read at a follower
//! leaves that route, so no earlier command of the same partition may be waiting for its reply.

use super::{Pending, Pipeline, State};
use ringdove_commands::command::{Flags, lookup};
use ringdove_core::ids::PartitionId;

impl Pipeline {
    /// Whether a command that may write has no reply yet. A client that gives it up may read its keys through another
    /// connection, and that read must not overtake it either.
    pub(super) fn has_unanswered_write(&self) -> bool {
        let may_write = |pending: &Pending| {
            !matches!(pending.state, State::Ready(_))
                && lookup(pending.timing.name.as_bytes()).is_none_or(|spec| !spec.flags.has(Flags::READONLY))
        };
        self.pending.iter().any(may_write)
    }
}

/// The number of classes into which the partitions are divided.
const CLASSES: usize = 256;

/// The numbers of a connection's latest commands that had to wait, modulo 2¹⁶. A collision only sends a read to the primary.
#[derive(Debug, Default)]
pub(super) struct Awaited {
    /// The latest command with a single partition, for each class of partitions.
    by_partition: Option<Box<[u16; CLASSES]>>,
    /// The latest command that may concern any partition.
    any: Option<u64>,
}

impl Awaited {
    /// Notes that command `number` waits. `partition` is its only partition.
    #[inline]
    pub(super) fn note(&mut self, number: u64, partition: Option<PartitionId>) {
        let Some(partition) = partition else { return self.any = Some(number) };
        let before: u16 = (number as u16).wrapping_sub(1 << 15);
        self.by_partition.get_or_insert_with(|| Box::new([before; CLASSES]))[partition.index() % CLASSES] =
            number as u16;
    }

    /// Whether any of the `count` commands before number `next` may concern this partition.
    #[inline]
    pub(super) fn concerns(&self, partition: PartitionId, next: u64, count: usize) -> bool {
        let is_pending = |number: u16| usize::from((next as u16).wrapping_sub(number)) <= count;
        self.any.is_some_and(|number| next - number <= count as u64)
            || self
                .by_partition
                .as_ref()
                .is_some_and(|by_partition| is_pending(by_partition[partition.index() % CLASSES]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_concerns_its_partition_while_it_is_pending() {
        for number in [0, 5, 65_535, 1 << 40] {
            let mut awaited = Awaited::default();
            awaited.note(number, Some(PartitionId(7)));
            assert!(awaited.concerns(PartitionId(7), number + 3, 3));
            assert!(
                !awaited.concerns(PartitionId(7), number + 3, 2)
                    && !awaited.concerns(PartitionId(8), number + 3, 3)
            );
            awaited.note(number + 3, None);
            assert!(
                awaited.concerns(PartitionId(8), number + 5, 2)
                    && !awaited.concerns(PartitionId(8), number + 5, 1)
            );
        }
    }
}
