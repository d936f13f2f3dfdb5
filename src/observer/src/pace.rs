//! Decides what an export reads in each round, so that no key holds up the others.
//!
//! Most rounds *postpone* the large values that clients keep replacing, and read everything else. The postponed values then have a
//! *turn*, which begins in the idle time after a round, and ends with a cut. A turn delays the other keys, because they share the
//! links and the rate limit, so the next turn waits in proportion to the length of the last one.
//!
//! **Invariant:** each round writes all that it has received to the sink, whether or not that round has reached a cut.

use crate::copy::Sink;
use crate::host::{Error, Host, Link};
use crate::observer::Observer;
use ringdove_core::observer::Stubs;

/// The time between two rounds.
pub const ROUND_US: u64 = 250_000;
/// The time between two cuts is at least this multiple of the time for which the last cut has frozen the source.
pub(crate) const THAWED_FACTOR: u64 = 20;
/// The time between two turns is this multiple of the last turn, up to [`REST_US_MAX`].
const REST_FACTOR: u64 = 7;
const REST_US_MAX: u64 = 10_000_000;
/// A turn also ends when it has tried this many cuts in vain.
const TRIES_MAX: u32 = 3;

#[derive(Clone, Copy)]
struct Turn {
    began_us: u64,
    tries: u32,
}

/// The rounds of an observer whose sink only has to be exact at cuts. Between two cuts, the sink may have a part of an operation.
#[derive(Default)]
pub struct Pace {
    round_due_us: u64,
    cut_due_us: u64,
    turn_due_us: u64,
    turn: Option<Turn>,
}

impl Pace {
    /// Waits until the next round is due.
    pub async fn wait(&self, host: &impl Host) {
        host.sleep(self.round_due_us.saturating_sub(host.now_us())).await;
    }

    /// Copies some keys, or advances to a new cut at once. Returns whether the sink is at that cut.
    ///
    /// # Errors
    /// If a request to the source has failed, or the sink has.
    pub async fn step(
        &mut self,
        observer: &mut Observer<'_, impl Link, impl Host>,
        sink: &impl Sink,
    ) -> Result<bool, Error> {
        observer.source.stubs = Stubs::Replaced;
        self.read(observer, sink, true).await
    }

    /// Runs a round, which does without a cut if the cut fails or is not due. Returns whether the sink is at a new cut. Unless the
    /// round `may_postpone`, it reads all values.
    ///
    /// # Errors
    /// As for [`Pace::step`].
    pub async fn round(
        &mut self,
        observer: &mut Observer<'_, impl Link, impl Host>,
        sink: &impl Sink,
        may_postpone: bool,
    ) -> Result<bool, Error> {
        let host = observer.source.host;
        let postpones: bool = may_postpone && self.turn.is_none() && !observer.is_copying();
        observer.source.stubs = if postpones { Stubs::Busy } else { Stubs::Replaced };
        let cuts: bool = host.now_us() >= self.cut_due_us && observer.is_complete();
        let outcome: Result<bool, Error> = self.read(observer, sink, cuts).await;
        let now_us: u64 = host.now_us();
        self.turn.iter_mut().for_each(|turn| turn.tries += u32::from(cuts));
        if let Some(turn) = self.turn.take_if(|turn| outcome == Ok(true) || turn.tries >= TRIES_MAX) {
            self.turn_due_us = now_us + (REST_FACTOR * (now_us - turn.began_us)).min(REST_US_MAX);
            observer.source.stubs = Stubs::Busy;
        } else if postpones && !observer.is_complete() && now_us >= self.turn_due_us.max(self.cut_due_us) {
            (self.turn, self.round_due_us) = (Some(Turn { began_us: now_us, tries: 0 }), now_us);
        }
        if cuts && matches!(outcome, Err(Error::Unavailable(_))) && !observer.is_copying() {
            self.read(observer, sink, false).await?;
        }
        outcome
    }

    /// Copies keys if the observer has to, and otherwise reads the latest records, with or without a cut.
    async fn read(
        &mut self,
        observer: &mut Observer<'_, impl Link, impl Host>,
        sink: &impl Sink,
        cuts: bool,
    ) -> Result<bool, Error> {
        let (began_us, copies) = (observer.source.host.now_us(), observer.is_copying());
        self.round_due_us = began_us + ROUND_US;
        let mut is_at_cut: bool = false;
        if copies && self.turn.is_some() {
            observer.copy_within(sink, ROUND_US).await?;
        } else if copies {
            observer.copy(sink).await?;
        } else if cuts {
            is_at_cut = observer.advance().await?;
            if !observer.is_copying() {
                self.cut_due_us = began_us + THAWED_FACTOR * observer.latest().0.frozen_us;
            }
        } else {
            observer.advance_without_cut().await?;
        }
        observer.check_source().await?;
        observer.deliver(sink).await?;
        if copies || observer.is_copying() {
            self.round_due_us = began_us;
        }
        Ok(is_at_cut)
    }
}
