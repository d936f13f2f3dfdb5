//! Reports the writes of a lane's primaries to the node, while clients anywhere in the cluster track keys.

use super::Outbox;
use crate::waiting::ReplyTo;
use ringdove_commands::command::distributed::Writer;
use ringdove_core::ids::{Epoch, PartitionId};
use ringdove_store::record::{self, Effect, RecordLog};

/// Something that tracking or monitoring clients must hear of.
#[derive(Debug)]
pub enum Activity {
    /// A key of a database has changed.
    Written {
        /// The key's partition.
        partition: PartitionId,
        /// The key.
        key: Box<[u8]>,
        /// The receiver of the write's reply.
        by: ReplyTo,
    },
    /// Like [`Activity::Written`], for a distributed transaction whose client learns of its own writes from its reply.
    Committed {
        /// The key's partition.
        partition: PartitionId,
        /// The key.
        key: Box<[u8]>,
        /// The client.
        writer: Writer,
    },
    /// The scripts of an operation have ended.
    Read {
        /// The partition in which the scripts have run.
        partition: PartitionId,
        /// The epoch of that partition.
        epoch: Epoch,
        /// The keys that the scripts have read, or `None` if they are unknown.
        keys: Option<Vec<Box<[u8]>>>,
        /// The receiver of the operation's reply.
        by: ReplyTo,
    },
    /// Any key may have changed.
    Cleared,
    /// A command is about to run. The bytes are its line in MONITOR.
    Command(Vec<u8>),
}

impl Outbox {
    /// Attributes the writes that have been reported since there were `first` activities to `writer`.
    pub(crate) fn attribute_writes(&mut self, first: usize, writer: Writer) {
        for activity in &mut self.activities[first..] {
            if let Activity::Written { partition, key, .. } = activity {
                *activity = Activity::Committed { partition: *partition, key: std::mem::take(key), writer };
            }
        }
    }

    /// Reports the keys of the last `logged` records of `log`.
    #[cold]
    pub(crate) fn report_writes(
        &mut self,
        partition: PartitionId,
        log: &RecordLog,
        logged: usize,
        by: ReplyTo,
    ) {
        let (mut records, mut previous) = (log.records_since(log.count() - logged), None);
        for _ in 0..logged {
            match record::decode(&mut records) {
                // A script that began before writes were reported may have counted its records without encoding them.
                Err(_) => return self.report_activity(Activity::Cleared),
                Ok(Effect::Remember(_)) => {}
                Ok(effect) if effect.map().database().is_none() => {}
                Ok(effect) => match effect.key() {
                    None => self.report_activity(Activity::Cleared),
                    Some(key) if previous.replace(key) == Some(key) => {}
                    Some(key) => self.report_activity(Activity::Written { partition, key: key.into(), by }),
                },
            }
        }
    }
}
