//! The steps of a drill's operator, and the checks of their results.

use super::client::is_token;
use super::{Contents, Drill, Keys, Side, is_open};
use crate::checks::Violation;
use crate::testing::SECOND_US;
use ringdove_core::role::ClusterRole;
use ringdove_observer::{Error, Opened};

impl Drill {
    /// Runs an import with `--over` and `--accept-loss` until it has reached a cut. Later imports lack these flags.
    pub(super) fn begin_standby(&mut self) -> Result<(), Violation> {
        tracing::info!("drill: import with --over");
        let cuts: u64 = self.import.cuts;
        (self.import.options.replaces, self.may_stop, self.visible) = (true, false, self.ends()?);
        self.import.options.accepts_loss = true;
        self.import.start();
        self.wait("an import with --over reaches a cut", |drill| (drill.import.cuts > cuts).then_some(()))?;
        (self.import.options.replaces, self.may_both_be_open) = (false, false);
        self.import.options.accepts_loss = false;
        (self.held, self.copies[Side::Target as usize]) = (Keys::new(), None);
        // A power cut must not bring back the tokens that the operator has just given up.
        let synced_us: u64 =
            self.source.now().mono_us + self.import.target.sync_us.unwrap_or(0) + SECOND_US / 2;
        self.wait("time passes", |drill| {
            (drill.counts.stops == 0 || drill.source.now().mono_us > synced_us).then_some(())
        })
    }

    /// Checks that the standby has kept its tokens, and notes its new ones.
    pub(super) fn check_held(&mut self) -> Result<(), Violation> {
        let mut keys: Keys = self.keys(Side::Target)?;
        if let Some(token) = self.held.keys().find(|&token| !keys.contains_key(token)) {
            return Err(
                self.broken("an import never continues over a loss", format!("it has deleted {token}"))
            );
        }
        keys.retain(|key, _| is_token(key));
        self.held = keys;
        Ok(())
    }

    fn has_stopped(&self) -> bool {
        self.import.ending() == Some(&Err(Error::Lost))
    }

    /// Waits until both clusters are equal. If the import stops instead, checks that it stays stopped, and begins anew.
    pub(super) fn settle(&mut self) -> Result<(), Violation> {
        self.bring_import_back();
        let cuts: u64 = self.import.cuts;
        self.wait("a standby catches up by itself", |drill| {
            let are_equal = || {
                Some(Contents::of(&drill.source)?.digest() == Contents::of(&drill.import.target)?.digest())
            };
            (drill.has_stopped() || (drill.import.cuts >= cuts + 2 && are_equal()?)).then_some(())
        })?;
        self.check_held()?;
        if !self.has_stopped() {
            // A copy of the standby may still have records that both clusters have lost.
            self.copies[Side::Target as usize].take_if(|_| self.may_stop);
            (self.may_stop, self.visible) = (false, self.ends()?);
            return Ok(());
        }
        self.counts.stops += 1;
        let before: Keys = self.keys(Side::Target)?;
        self.write_for(2 * SECOND_US)?;
        self.import.start();
        self.wait("a stopped import stays stopped", |drill| drill.has_stopped().then_some(()))?;
        if self.keys(Side::Target)? != before {
            return Err(self.broken("a stopped import stays stopped", "the standby has changed".to_owned()));
        }
        self.begin_standby()
    }

    /// Opens the standby without its source, and checks what the command claims.
    pub(super) fn promote(&mut self) -> Result<(), Violation> {
        tracing::info!("drill: forced promotion");
        (self.may_both_be_open, self.may_be_fenced) = (true, false);
        self.import.promote();
        let opened: Opened = match self.wait("a forced promotion ends", |drill| drill.import.take_opened())? {
            Ok(opened) => opened,
            // An import has started meanwhile.
            Err(Error::Fenced) => return self.promote(),
            Err(error) => return Err(self.broken("a forced promotion succeeds", error.to_string())),
        };
        self.counts.promotions += 1;
        self.check_held()?;
        let claimed_ms: u64 =
            opened.moment.filter(|_| !opened.has_lost).map_or(0, |(moment, _)| moment.source_ms);
        match self.client.missing(&self.held, claimed_ms) {
            Some(token) => Err(self.broken(
                "a forced promotion tells the truth",
                format!("{token} is missing after {opened:?}"),
            )),
            None => Ok(()),
        }
    }

    /// Carries out a planned switch amid writes. The import or one of the clusters may fail during the pause.
    pub(super) fn switch(&mut self) -> Result<(), Violation> {
        self.settle()?;
        tracing::info!("drill: planned switch");
        // A restored directory would undo the switch.
        self.copies = [None, None];
        self.import.request_switch();
        self.insist_on_switch(|drill| !is_open(&drill.source))?;
        self.write_for(6 * (self.import.delay_us + self.import.target_delay_us_max) + 1)?;
        // An open cluster may lose writes in a power cut, and so may one whose opening is under way.
        let power_cuts: u64 = self.counts.standby_power_cuts;
        let may_be_opening: bool = self
            .source
            .agreed()
            .is_some_and(|table| matches!(ClusterRole::of(&table.catalog), ClusterRole::Retired { .. }));
        match self.random.below(5) {
            0 => self.import.start(),
            1 => self.black_out(&[Side::Source])?,
            2 => self.black_out(&[Side::Target])?,
            _ => {}
        }
        self.insist_on_switch(|drill| is_open(&drill.import.target) || drill.has_stopped())?;
        // The source must not open again when the time of its pause is over.
        self.write_for(4 * SECOND_US)?;
        self.check_held()?;
        let has_switched: bool = is_open(&self.import.target);
        self.counts.switches += u64::from(has_switched);
        let may_lack: bool = !has_switched || (may_be_opening && self.counts.standby_power_cuts > power_cuts);
        match self.client.missing(&self.held, u64::MAX).filter(|_| !may_lack) {
            Some(token) => Err(self.broken("a planned switch loses no write", format!("{token} is missing"))),
            None => Ok(()),
        }
    }

    /// Writes, and repeats `ringdove promote` whenever it fails, until a condition holds.
    fn insist_on_switch(&mut self, holds: fn(&Drill) -> bool) -> Result<(), Violation> {
        self.wait("a planned switch succeeds", |drill| {
            drill.client.write(&mut drill.source, &mut drill.random);
            if matches!(drill.import.switched(), Some(Err(_))) {
                drill.import.request_switch();
            }
            holds(drill).then_some(())
        })
    }
}
