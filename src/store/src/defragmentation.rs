//! Decides when data is moved to release memory, and how fast.
//!
//! *Waste* is memory that has held data and is still resident: free slots in the arenas, and holes in the heap. When the
//! waste exceeds its *allowance*, a *pass* begins. The pass visits every shard, moves entries out of the most wasteful
//! blocks (`arena/defragmentation.rs`), and compacts the size classes of the heap that have holes (`heap.rs`). All arenas
//! share the heap, so one [`Defragmenter`] serves a whole node.
//!
//! A pass advances in short steps. It also keeps pace with the writes: the steps grow so that the pass ends before new data
//! has taken half an allowance of further memory.

use crate::Arena;
use crate::heap::{Classes, Compactor, Holes, Ledger};

/// The allowance of a full node is this fraction (1/20) of its data.
const TIGHT_PART: u64 = 20;
const ALLOWANCE_BYTES_MIN: u64 = 1 << 20;
/// While its limit has room for it, a node allows this fraction (1/8) of its data and [`LOOSE_BYTES`].
const LOOSE_PART: u64 = 8;
const LOOSE_BYTES: u64 = 32 << 20;

/// The work of an ordinary step. A unit is the work of looking at one slot of an index.
const STEP_WORK: u64 = 3_000;
/// The most work of a step that has to catch up with the writes.
const STEP_WORK_MAX: u64 = 64 * STEP_WORK;

/// Measures the waste of a node's arenas, and holds the state of the current pass.
#[derive(Debug, Default)]
pub struct Defragmenter {
    holes: Holes,
    free_slot_bytes: u64,
    allowance_bytes: u64,
    /// The least waste since the last pass began.
    least_waste_bytes: u64,
    /// The bytes that a pass has to visit on account of the growth in the last measurement.
    latest_due_bytes: u64,
    pass: Option<Pass>,
}

/// One visit of all data.
#[derive(Debug, Default)]
pub struct Pass {
    pub(crate) heap: Compactor,
    pub(crate) moves_everything: bool,
    /// The bytes of the data that the pass has visited, and that it should have visited by now.
    visited_bytes: u64,
    due_bytes: u64,
    /// The work of the current step.
    work: u64,
}

impl Defragmenter {
    /// Takes note of the changes in the arenas. `used_bytes` is the size of the node's data, and `bytes_max` its limit or 0.
    /// Returns whether the data has taken so much further memory that the next measurement should follow soon.
    pub fn measure<'a>(
        &mut self,
        arenas: impl Iterator<Item = &'a mut Arena>,
        used_bytes: u64,
        bytes_max: u64,
    ) -> bool {
        let (mut ledger, mut grown_bytes): (Option<Ledger>, u64) = (None, 0);
        self.free_slot_bytes = 0;
        for arena in arenas {
            grown_bytes += arena.report_changes(&mut ledger);
            self.free_slot_bytes += arena.wasted_bytes();
        }
        grown_bytes += ledger.map_or(0, |ledger| self.holes.apply(&ledger));
        self.least_waste_bytes = self.least_waste_bytes.min(self.waste_bytes());
        let room: u64 = if bytes_max == 0 { u64::MAX } else { bytes_max.saturating_sub(used_bytes) };
        let loose: u64 = room.min(used_bytes / LOOSE_PART + LOOSE_BYTES);
        self.allowance_bytes = loose.max(used_bytes / TIGHT_PART).max(ALLOWANCE_BYTES_MIN);
        self.latest_due_bytes = grown_bytes * (2 * used_bytes).div_ceil(self.allowance_bytes);
        if let Some(pass) = &mut self.pass {
            pass.due_bytes += self.latest_due_bytes;
        }
        grown_bytes > self.allowance_bytes / 16
    }

    /// Whether the measured waste exceeds its allowance.
    pub fn is_due(&self) -> bool {
        self.waste_bytes() > self.allowance_bytes
    }

    /// Whether enough new waste has appeared to restart a pass that cannot reach its remaining shards.
    pub fn is_due_again(&self) -> bool {
        self.is_due() && self.waste_bytes() > self.least_waste_bytes + self.allowance_bytes / 2
    }

    fn waste_bytes(&self) -> u64 {
        self.free_slot_bytes + self.holes.bytes()
    }

    /// Begins a pass, which takes over the work of an unfinished one. With `moves_everything`, the pass also moves the data
    /// that wastes no memory, which is useful in tests.
    pub fn begin(&mut self, moves_everything: bool) {
        let mut heap: Compactor = self.pass.take().unwrap_or_default().heap;
        let has_holes: bool = self.holes.bytes() > self.allowance_bytes / 4;
        let classes: Classes = if has_holes { self.holes.take() } else { Classes::default() };
        self.least_waste_bytes = self.waste_bytes();
        heap.restart(if moves_everything { Classes::ALL } else { classes });
        self.pass =
            Some(Pass { heap, moves_everything, due_bytes: self.latest_due_bytes, ..Pass::default() });
    }

    /// Begins a step of the current pass. For each arena, the caller [plans](Arena::plan_draining) once, and then
    /// [visits](crate::Shard::defragment) all shards.
    pub fn step(&mut self) -> Option<&mut Pass> {
        let pass: &mut Pass = self.pass.as_mut()?;
        pass.work = 0;
        Some(pass)
    }

    /// Ends the pass.
    pub fn end(&mut self) {
        self.pass = None;
    }
}

impl Pass {
    /// Whether the writes are ahead of the pass.
    fn is_behind(&self) -> bool {
        self.visited_bytes < self.due_bytes
    }

    /// Whether the current step may do more work.
    pub fn has_time(&self) -> bool {
        self.work < if self.is_behind() { STEP_WORK_MAX } else { STEP_WORK }
    }

    /// Counts the work of freeing `count` entries, leaves or pages of the operating system.
    pub fn note_freed(&mut self, count: usize) {
        self.work += 16 * count as u64;
    }

    /// Counts a look at data of this size.
    pub(crate) fn note_visited(&mut self, bytes: u64) {
        self.visited_bytes += bytes;
        self.work += 1;
    }

    /// Counts the work of moving an entry or an allocation.
    pub(crate) fn note_moved(&mut self, bytes: usize) {
        self.work += 16 + bytes as u64 / 64;
    }

    /// Whether a value or a leaf of this size should be offered to the compactor. If so, that work is counted.
    pub(crate) fn admits(&mut self, bytes: usize) -> bool {
        let is_wanted: bool = self.heap.wants(bytes);
        if is_wanted {
            self.note_moved(bytes);
        }
        is_wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_waste_restarts_a_pass() {
        let mut defragmenter =
            Defragmenter { free_slot_bytes: 500, allowance_bytes: 100, ..Defragmenter::default() };
        defragmenter.begin(false);
        assert!(defragmenter.is_due() && !defragmenter.is_due_again());
        defragmenter.free_slot_bytes += 51;
        assert!(defragmenter.is_due_again());
    }
}
