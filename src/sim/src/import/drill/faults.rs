//! The faults of a drill.

use super::client::is_token;
use super::{Contents, Drill, Import, Keys, Side};
use crate::checks::Violation;
use crate::cluster::{Blackout, Directories, NodeSpec};
use crate::testing::{SECOND_US, whole};
use ringdove_core::ids::Sequence;

/// The memory limit of a source that fills up, and the values that fill it.
const MEMORY_BYTES: u64 = 256 << 10;
const FILLER_BYTES: usize = 4_000;
const FILLERS: u64 = 120;

impl Drill {
    /// Injects one fault amid writes. The import may be away meanwhile, and may stay away.
    pub(super) fn inject_fault(&mut self) -> Result<(), Violation> {
        self.copy_directories();
        self.write_for(SECOND_US)?;
        match self.random.below(6) {
            0 | 1 => self.import.kill(),
            2 => self.import.is_cut_off = true,
            _ => {}
        }
        tracing::info!(is_running = self.import.is_running(), self.import.is_cut_off, "drill: next fault");
        self.copy_directories();
        self.write_for(SECOND_US)?;
        if self.random.per_million(400_000) {
            self.interrupt_import()?;
        }
        match self.random.below(12) {
            0..4 => self.black_out(&[Side::Source])?,
            4..8 => self.black_out(&[Side::Target])?,
            8..11 => self.black_out(&[Side::Source, Side::Target])?,
            _ => self.fill_memory()?,
        }
        // A source that has lost records may write past the import's position.
        self.write_for(3 * SECOND_US)?;
        if self.random.per_million(700_000) {
            self.bring_import_back();
        }
        Ok(())
    }

    /// Lets an import run until it changes a key of the standby, and may kill it there.
    fn interrupt_import(&mut self) -> Result<(), Violation> {
        self.bring_import_back();
        let digest = |import: &Import| Contents::of(&import.target).map(|contents| contents.digest());
        let before: Option<u64> = digest(&self.import);
        self.pass(SECOND_US, &|import| digest(import) != before)?;
        if self.random.per_million(700_000) {
            tracing::info!("drill: import killed");
            self.import.kill();
        }
        Ok(())
    }

    pub(super) fn bring_import_back(&mut self) {
        self.import.is_cut_off = false;
        if !self.import.is_running() {
            tracing::info!(ending = ?self.import.ending(), "drill: import restarted");
            self.import.start();
        }
    }

    /// Sometimes replaces the copy of a cluster's directories.
    fn copy_directories(&mut self) {
        for side in [Side::Source, Side::Target] {
            if self.random.per_million(400_000) && whole(self.cluster(side)) {
                tracing::info!(?side, "drill: directories copied");
                self.copies[side as usize] = Some(self.cluster(side).copy_directories());
                self.is_copy_forked &= side != Side::Source;
            }
        }
    }

    /// Ends all processes of these clusters, starts them one by one, and notes what the clusters have lost.
    pub(super) fn black_out(&mut self, sides: &[Side]) -> Result<(), Violation> {
        self.check_held()?;
        let before: Vec<Sequence> = self.ends()?;
        // Whether the import may stop is only known once the source is back.
        let mut may_stop: bool = self.may_stop;
        self.may_stop |= sides.contains(&Side::Source);
        let (visible, mut ended): (Vec<Sequence>, Vec<(Side, NodeSpec)>) = (self.visible.clone(), Vec::new());
        for &side in sides {
            let copy: Option<Directories> = self.copies[side as usize].take();
            let blackout: Blackout<'_> = self.draw_blackout(side, copy.as_ref());
            if matches!(blackout, Blackout::Restore(_) | Blackout::Rollback(_)) {
                may_stop |= side == Side::Source && self.is_copy_forked;
                self.may_be_fenced |= side == Side::Target;
            }
            ended.extend(
                self.cluster(side).black_out(blackout).into_iter().map(|node_spec| (side, node_spec)),
            );
            self.copies[side as usize] = copy;
        }
        while !ended.is_empty() {
            (0..self.random.below(20)).try_for_each(|_| self.turn())?;
            let (side, node_spec) = ended.swap_remove(self.random.below(ended.len() as u64) as usize);
            self.cluster(side).start_on(node_spec);
        }
        if sides.contains(&Side::Target) {
            self.held = self.keys(Side::Target)?;
            self.held.retain(|key, _| is_token(key));
        }
        if sides.contains(&Side::Source) {
            let (after, keys): (Vec<Sequence>, Keys) = (self.ends()?, self.keys(Side::Source)?);
            tracing::info!(?before, ?visible, ?after, "drill: source is back");
            let lacks = |ends: &[Sequence]| after.iter().zip(ends).any(|(after, end)| after < end);
            self.is_copy_forked |= lacks(&before);
            self.may_stop = may_stop || lacks(&visible);
            self.counts.harmless_restarts += u64::from(!self.may_stop);
            self.client.forget_lost(&keys);
        }
        Ok(())
    }

    /// Waits until all partitions of the source are served, and returns their last records.
    pub(super) fn ends(&mut self) -> Result<Vec<Sequence>, Violation> {
        self.wait("a cluster recovers by itself", |drill| Some(Contents::of(&drill.source)?.ends()))
    }

    fn draw_blackout<'a>(&mut self, side: Side, copy: Option<&'a Directories>) -> Blackout<'a> {
        let (power_cuts, restores): (&mut u64, &mut u64) = match side {
            Side::Source => (&mut self.counts.source_power_cuts, &mut self.counts.source_restores),
            Side::Target => (&mut self.counts.standby_power_cuts, &mut self.counts.standby_restores),
        };
        let blackout: Blackout<'a> = Blackout::draw(&mut self.random, copy);
        match blackout {
            Blackout::Kill => {}
            Blackout::PowerCut | Blackout::WorstPowerCut => *power_cuts += 1,
            Blackout::Restore(_) | Blackout::Rollback(_) => *restores += 1,
        }
        tracing::info!(?side, ?blackout, "drill: blackout");
        blackout
    }

    /// Fills the source, and frees its memory again. The standby has the same limit, or a smaller one until an operator raises it.
    fn fill_memory(&mut self) -> Result<(), Violation> {
        // Only then does the limit of one node bound all data of the source.
        let has_all_on_each: bool = self.source.live().len() <= self.source.settings().replicas.into();
        let (is_equal, refusals) =
            (has_all_on_each && self.random.per_million(600_000), self.client.refusals);
        tracing::info!(is_equal, "drill: memory fills up");
        self.source.set_memory(MEMORY_BYTES);
        self.import.target.set_memory(if is_equal { MEMORY_BYTES } else { MEMORY_BYTES / 8 });
        for filler in 0..FILLERS {
            let command: String = format!("SET filler{filler} {}", "x".repeat(FILLER_BYTES));
            self.client.send(&mut self.source, &mut self.random, &command);
            self.turn()?;
        }
        self.counts.full_sources += u64::from(self.client.refusals > refusals);
        self.counts.full_standbys += u64::from(!is_equal);
        if is_equal {
            self.settle()?;
        }
        for filler in 0..FILLERS {
            self.client.send(&mut self.source, &mut self.random, &format!("DEL filler{filler}"));
        }
        self.write_for(SECOND_US)?;
        self.source.set_memory(0);
        self.import.target.set_memory(0);
        Ok(())
    }
}
