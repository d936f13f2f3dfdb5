//! Which reads of a connection a follower on the connection's node may take.
//!
//! The operations of a partition keep their order because they all take the same route to the primary. A read at a follower
//! leaves that route, so no earlier command of the same partition may be on it. A connection only knows which of its commands
//! have no reply. It names the latest one in [`Op::follows`], and the follower takes the read if it holds that command itself.

use crate::connection::op_id;
use ringdove_commands::op::Op;
use ringdove_core::ids::PartitionId;

/// The number of classes into which the partitions are divided.
const CLASSES: usize = 256;

/// A connection's latest operations that had to wait. Their numbers have 16 bits, and a collision only sends a read to the primary.
#[derive(Clone, Debug, Default)]
pub(crate) struct Awaited {
    /// The number of the command and of its part, for each class of partitions.
    by_partition: Option<Box<[(u16, u16); CLASSES]>>,
    /// The latest command that may concern any partition.
    any: Option<u64>,
}

impl Awaited {
    /// Notes that command `number` waits for this partition, or else for any.
    #[inline]
    pub(crate) fn note(&mut self, number: u64, partition: Option<PartitionId>) {
        match partition {
            Some(partition) => self.note_part(number, 0, partition),
            None => self.any = Some(number),
        }
    }

    /// Notes that a part of command `number` waits for this partition.
    #[inline]
    pub(crate) fn note_part(&mut self, number: u64, part: u32, partition: PartitionId) {
        let before: (u16, u16) = ((number as u16).wrapping_sub(1 << 15), 0);
        self.by_partition.get_or_insert_with(|| Box::new([before; CLASSES]))[partition.index() % CLASSES] =
            (number as u16, u16::try_from(part).unwrap_or(u16::MAX));
    }
}

/// The `count` commands before number `next`, some of which have no reply.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Earlier<A> {
    pub awaited: A,
    pub next: u64,
    pub count: usize,
}

impl Earlier<&Awaited> {
    /// For a client that expects no order among its commands.
    pub(crate) const NONE: Earlier<&'static Awaited> =
        Earlier { awaited: &Awaited { by_partition: None, any: None }, next: 0, count: 0 };

    /// Offers a read to the follower of its partition, unless an earlier command may concern any partition.
    #[inline(always)]
    pub(crate) fn offer(self, op: &mut Op<'_>) {
        op.may_use_replica = true;
        if self.count > 0 {
            self.follow(op);
        }
    }

    #[inline(always)]
    fn follow(self, op: &mut Op<'_>) {
        (op.follows, op.may_use_replica) = (self.latest_at(op.partition), !self.may_concern_all());
    }

    /// The latest of the operations that may be on the route of a partition.
    #[inline(always)]
    fn latest_at(self, partition: PartitionId) -> Option<u64> {
        let (number, part): (u16, u16) = self.awaited.by_partition.as_deref()?[partition.index() % CLASSES];
        let age: u16 = (self.next as u16).wrapping_sub(number);
        (usize::from(age) <= self.count).then(|| op_id(self.next.wrapping_sub(age.into()), part.into()).0)
    }

    #[inline(always)]
    fn may_concern_all(self) -> bool {
        self.awaited.any.is_some_and(|number| self.next - number <= self.count as u64)
    }

    /// Whether one of the commands may be on the route of a partition.
    pub(crate) fn may_concern(self, partition: PartitionId) -> bool {
        self.may_concern_all() || self.latest_at(partition).is_some()
    }

    pub(crate) fn into_owned(self) -> Earlier<Awaited> {
        let awaited: Awaited = if self.count > 0 { self.awaited.clone() } else { Awaited::default() };
        Earlier { awaited, next: self.next, count: self.count }
    }
}

/// While command `next` submits its parts, it is among the earlier commands itself.
impl Earlier<Awaited> {
    pub(crate) fn offer(&self, op: &mut Op<'_>) {
        Earlier { awaited: &self.awaited, next: self.next, count: self.count }.follow(op);
    }

    pub(crate) fn note_part(&mut self, part: u32, partition: PartitionId) {
        self.awaited.note_part(self.next, part, partition);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringdove_commands::command::lookup;
    use ringdove_core::ids::MapId;
    use ringdove_core::resp::Proto;

    /// Whether a read is offered, and which command it follows.
    fn offer(awaited: &Awaited, partition: u16, next: u64, count: usize) -> (bool, Option<u64>) {
        ringdove_families::install();
        let mut op = Op::new(lookup(b"get").unwrap(), PartitionId(partition), MapId(0), Proto::Resp2, &[]);
        Earlier { awaited, next, count }.offer(&mut op);
        (op.may_use_replica, op.follows)
    }

    #[test]
    fn a_command_concerns_its_partition_while_it_is_pending() {
        for number in [0, 5, 65_535, 1 << 36] {
            let mut awaited = Awaited::default();
            awaited.note(number, Some(PartitionId(7)));
            assert_eq!(offer(&awaited, 7, number + 3, 3), (true, Some(op_id(number, 0).0)));
            assert_eq!(offer(&awaited, 7, number + 3, 2), (true, None));
            assert_eq!(offer(&awaited, 8, number + 3, 3), (true, None));
            awaited.note(number + 3, None);
            assert!(!offer(&awaited, 8, number + 5, 2).0 && offer(&awaited, 8, number + 5, 1).0);
        }
    }
}
