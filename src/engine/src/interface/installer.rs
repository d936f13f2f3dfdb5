//! Passes a new partition table to the lanes (groups of partitions), each of which may receive it at a different time.

use crate::lane::{LaneId, LaneSet};
use ringdove_core::ids::TableVersion;
use ringdove_core::table::Table;
use std::sync::Arc;

/// A partition table that some lanes don't have yet. Until all lanes have it, the node uses and announces the previous
/// table. Once a deposed primary announces the new table, other nodes assume that none of its lanes still serves reads
/// of the old epoch.
struct Installation {
    before: Arc<Table>,
    table: Arc<Table>,
    /// For each lane, the time at which it receives the table; `None` if it already has the table.
    due_us: Vec<Option<u64>>,
}

/// Installs one partition table at a time in the lanes.
#[derive(Default)]
pub(super) struct TableInstaller {
    current: Option<Installation>,
}

impl TableInstaller {
    /// Starts the change from `before` to `table`. `due_us` has a time for each lane. The previous installation must be
    /// complete.
    pub(super) fn begin(&mut self, before: Arc<Table>, table: Arc<Table>, due_us: Vec<Option<u64>>) {
        self.current = Some(Installation { before, table, due_us });
    }

    /// The table that some lanes don't have yet.
    pub(super) fn table(&self) -> Option<&Arc<Table>> {
        self.current.as_ref().map(|current| &current.table)
    }

    /// Takes the lanes that are due by `until_us`, if there are any. Returns the table to install in them, and the version
    /// of the table whose catalog the journal already has.
    pub(super) fn take_due(&mut self, until_us: u64) -> Option<(Arc<Table>, TableVersion, LaneSet)> {
        let Installation { before, table, due_us } = self.current.as_mut()?;
        let mut due = LaneSet::default();
        for (id, due_us) in (0..).map(LaneId).zip(due_us) {
            if due_us.take_if(|due_us| *due_us <= until_us).is_some() {
                due = due.with(id);
            }
        }
        let since = if before.incarnation == table.incarnation { before.version } else { TableVersion(0) };
        (!due.is_empty()).then(|| (table.clone(), since, due))
    }

    /// Ends the installation if no lane is left, and returns the previous table and the new one.
    pub(super) fn take_complete(&mut self) -> Option<(Arc<Table>, Arc<Table>)> {
        let done = self.current.take_if(|current| current.due_us.iter().all(Option::is_none))?;
        Some((done.before, done.table))
    }
}
