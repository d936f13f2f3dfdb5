//! What the engine keeps in place of a busy lane: the lane's last figures, and the input that waits for its return.

use super::{Committed, Lane, Survey};
use crate::context::ScriptInProgress;
use crate::controller::Order;
use crate::message::AppendError;
use crate::message::CutId;
use crate::partition::Partition;
use crate::partition::primary::{CutOrder, Delay};
use crate::peers::Mark;
use crate::stats::Stats;
use crate::waiting::Gone;
use ringdove_core::database::DATABASES;
use ringdove_core::ids::{NodeId, PartitionId, Sequence, TableVersion};
use ringdove_script::KillSwitch;
use ringdove_session::MemoryPurposes;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// The most bytes of messages that wait for one lane. Further messages are dropped, as if the network had lost them.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// The size and state of a node's replica of one partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Figures {
    /// Whether this node is the primary.
    pub is_primary: bool,
    /// Whether this node has a replica. If it has none, the other figures are 0.
    pub has_replica: bool,
    /// Whether the replica still has to be written to the journal.
    pub is_unsaved: bool,
    /// The number of entries.
    pub keys: u64,
    /// The memory of the entries, in bytes.
    pub bytes: u64,
    /// The last record.
    pub last: Sequence,
}

impl Figures {
    pub(super) fn of(partition: &Partition) -> Figures {
        let Some(replica) = &partition.replica else { return Figures::default() };
        Figures {
            is_primary: partition.is_primary(),
            has_replica: true,
            is_unsaved: !replica.is_saved,
            keys: replica.shard.key_count() as u64,
            bytes: replica.shard.bytes(),
            last: replica.last,
        }
    }
}

/// An event that concerns a lane, and that must wait if the lane is busy.
#[derive(Clone, Debug)]
pub(crate) enum LaneInput {
    /// An encoded message about one partition.
    Message(NodeId, Vec<u8>),
    /// An order for partitions of the lane, and the node whose controller has given it.
    Order(NodeId, Order),
    /// A follower has acknowledged records.
    Acked(NodeId, Mark),
    /// A follower has refused records.
    Refused(NodeId, Mark, AppendError),
    /// There is a new link to this node.
    LinkUp(NodeId),
    /// A link was lost.
    LinkDown,
    /// Some blocked operations are no longer wanted.
    Unblock(Gone),
    /// A client has sent SCRIPT KILL.
    KillScripts,
    /// The coordinator of a cut has given an order.
    Cut(CutId, CutOrder),
    /// Jobs of this node or another have held up some partitions.
    Delayed(Arc<Delay>),
    /// A step of a distributed transaction has been answered.
    StepAnswered(crate::waiting::StepId, ringdove_commands::op::ReplyBytes),
}

/// A lane that is lent to a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BusyLane {
    /// The partition on which the job works.
    pub partition: PartitionId,
    /// The name of the command that runs, or `None` if the job applies the records of another primary.
    pub command: Option<&'static str>,
    /// When the job began, on the boot-time clock.
    pub since_us: u64,
}

/// Stands in for a busy lane.
pub(crate) struct Absence {
    pub(crate) job: BusyLane,
    /// The script that the job starts, and the scripts that were paused when the job began.
    pub(crate) scripts: Vec<ScriptInProgress>,
    /// Ends the job's slice, if the job runs a script.
    pub(crate) kill_switch: Option<KillSwitch>,
    pub(crate) partitions: Vec<Figures>,
    /// The lane's partition table.
    pub(crate) table_version: TableVersion,
    /// How far the lane's primaries had committed their writes.
    pub(crate) committed: Vec<Committed>,
    pub(crate) survey: Survey,
    pub(crate) stats: Stats,
    pub(crate) delayed_us: u64,
    pub(crate) bytes_used: u64,
    pub(crate) bytes_held: u64,
    memory: MemoryPurposes,
    /// The keys of each database in the partitions that this node is the primary of.
    pub(crate) database_keys: [u64; DATABASES as usize],
    /// The primaries whose records were refused because the lane is busy, each with the partition.
    pub(crate) refused: BTreeSet<(NodeId, PartitionId)>,
    /// The inputs that [`Absence::queue`] has kept, in the order of their arrival.
    pub(crate) inputs: VecDeque<LaneInput>,
    message_bytes: usize,
}

impl Absence {
    /// Whether the job starts or resumes a script.
    pub(crate) fn runs_script(&self) -> bool {
        self.kill_switch.is_some()
    }

    /// `script` is the script that the job starts or resumes. `queued` is as for [`Lane::committed`].
    pub(crate) fn new(
        lane: &mut Lane,
        job: BusyLane,
        script: Option<ScriptInProgress>,
        queued: &BTreeSet<PartitionId>,
    ) -> Absence {
        let paused = lane.partitions.iter().filter_map(Partition::script_in_progress);
        let others =
            paused.filter(|paused| script.as_ref().is_none_or(|own| own.reply_to != paused.reply_to));
        Absence {
            job,
            scripts: others.chain(&script).cloned().collect(),
            kill_switch: script.is_some().then(|| lane.state.scripts.kill_switch.clone()),
            partitions: lane.partitions.iter().map(Figures::of).collect(),
            table_version: lane.state.view.table.version,
            committed: lane.committed(queued).collect(),
            survey: lane.survey(),
            stats: lane.state.stats,
            delayed_us: lane.state.delayed_us,
            bytes_used: lane.state.memory.arena.bytes_used(),
            bytes_held: lane.state.memory.arena.bytes_held(),
            memory: lane.memory_purposes(),
            database_keys: lane.database_keys(),
            refused: BTreeSet::new(),
            inputs: VecDeque::new(),
            message_bytes: 0,
        }
    }

    /// The lane's memory when the job began, and the messages that wait for the lane.
    pub(super) fn memory_purposes(&self) -> MemoryPurposes {
        MemoryPurposes { links: self.message_bytes as u64, ..self.memory }
    }

    /// Queues an input until the lane returns.
    pub(crate) fn queue(&mut self, input: LaneInput) {
        if let LaneInput::Message(_, bytes) = &input {
            if self.message_bytes >= MESSAGE_BYTES_MAX {
                return;
            }
            self.message_bytes += bytes.len();
        }
        self.inputs.push_back(input);
    }
}
