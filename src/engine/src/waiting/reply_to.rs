//! The receivers of replies: clients, other nodes, and the partitions that send steps of distributed transactions.

use ringdove_core::ids::{NodeId, PartitionId};
use ringdove_core::outcome::RequestId;

/// The receiver of the reply to an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyTo {
    /// A client of this node.
    Local(RequestId),
    /// The node that forwarded the operation, and that node's id for the operation.
    Node(NodeId, u64),
    /// No receiver, as for expiry and eviction.
    Nobody,
}

/// Identifies a step that a partition has sent. The number is unique within the lane, and includes the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(u64);

impl CallId {
    /// The sink of all steps, which no connection has.
    const SINK: u64 = u64::MAX;
    const PARTITION_SHIFT: u32 = 48;

    /// The id of the steps whose answers are ignored.
    pub(crate) const IGNORED: CallId = CallId(0);

    pub(crate) fn new(partition: PartitionId, number: u64) -> CallId {
        CallId(u64::from(partition.0) << CallId::PARTITION_SHIFT | (number % (1 << CallId::PARTITION_SHIFT)))
    }

    /// The step that a reply answers; `None` if the reply is for a client.
    #[inline(always)]
    pub fn of(request_id: RequestId) -> Option<CallId> {
        (request_id.sink == CallId::SINK).then_some(CallId(request_id.number))
    }

    /// The partition that has sent the step.
    pub fn partition(self) -> PartitionId {
        PartitionId((self.0 >> CallId::PARTITION_SHIFT) as u16)
    }

    pub(crate) fn reply_to(self) -> ReplyTo {
        ReplyTo::Local(RequestId { sink: CallId::SINK, number: self.0 })
    }
}
