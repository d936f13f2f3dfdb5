//! The contents of [`Message::Grants`](super::Message::Grants).

use ringdove_core::ids::{PartitionId, TableVersion};
use serde::{Deserialize, Serialize};

/// A message about the grants under which followers answer reads (`peers/grants.rs`). All times are those of the node that
/// holds the grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantMessage {
    /// Asks for a grant. The request follows the operations that the sender has forwarded.
    Request {
        /// When the request was sent.
        sent_us: u64,
        /// The sender's partition table.
        table_version: TableVersion,
    },
    /// Answers a request. A refused request gets no answer.
    Grant {
        /// When the request was sent.
        echo_us: u64,
        /// The partition table of both nodes.
        table_version: TableVersion,
        /// The sender has committed all writes that it has executed more than this long ago.
        lag_us: u64,
    },
    /// Asks the receiver to release its grant.
    Recall,
    /// The sender uses no grant that it has requested up to `sent_us`.
    Release {
        /// When the grants were released.
        sent_us: u64,
    },
    /// Like [`GrantMessage::Grant`], with a lag for each partition.
    Partial {
        /// When the request was sent.
        echo_us: u64,
        /// The partition table of both nodes.
        table_version: TableVersion,
        /// The partitions that lag, in ascending order, with their lags in microseconds. A lag of the grant's length or more leaves
        /// its partition out.
        lags: Vec<(PartitionId, u64)>,
    },
}
