//! The final step of an export.
//!
//! **Invariant:** the cluster retires only if, during its pause, the mirror has had its digest and the target has acknowledged all
//! changes since it was verified. The cluster's role is the only record of that decision. An export that finds the cluster retired
//! in its favour therefore compares the target, and concludes.

use super::expiry::{self, Expiries};
use super::exporter::Exporter;
use super::marker::Request;
use super::reader::{ROUND, patiently, status};
use super::refuse;
use super::sender::Sender;
use super::sweep::Purpose;
use super::target::Target;
use crate::observing::{ClientLink, Terminal, utc};
use ringdove_core::role::ClusterRole;
use ringdove_observer::{Error, Pause};
use std::time::{Duration, Instant};

/// An expiry that is released before the pause is at least this far away until the step has ended.
const MARGIN_MS: u64 = 600_000;
/// The verification may take this long, and three times as long as the previous one.
const VERIFICATION_MS: u64 = 120_000;

/// Why a switch has ended before the cluster has retired.
enum Aborted {
    /// The export continues.
    Switch(String),
    /// The connection to the target has failed, or the whole export has.
    Export(Error),
}

impl From<Error> for Aborted {
    fn from(error: Error) -> Aborted {
        Aborted::Export(error)
    }
}

fn abort<T>(why: impl Into<String>) -> Result<T, Aborted> {
    Err(Aborted::Switch(why.into()))
}

fn too_slow<T>(request: Request) -> Result<T, Aborted> {
    abort(format!(
        "the last changes have not reached the target within {} ms. Try again, or raise --max-pause",
        request.pause_ms
    ))
}

/// Measures how far the target's clock is ahead of the cluster's.
pub async fn compare_clocks(target: &mut Target, link: &ClientLink) -> Result<u64, Error> {
    let mut samples: Vec<(u64, u64)> = Vec::new();
    for _ in 0..5 {
        let (before, cluster, after) =
            (target.time_ms().await?, status(link).await?.now_ms, target.time_ms().await?);
        samples.push((after.abs_diff(before), expiry::ahead_ms(before, cluster, after)));
    }
    Ok(samples.into_iter().min().unwrap_or_default().1)
}

fn connected<'s, 'a>(sender: &'s mut Option<Sender<'a>>) -> Result<&'s mut Sender<'a>, Error> {
    sender.as_mut().ok_or_else(|| Error::Unavailable("the connection has been lost".to_owned()))
}

impl Exporter<'_> {
    /// Carries out a request. Returns `None` if the cluster stays open.
    pub async fn switch(&mut self, request: Request) -> Result<Option<String>, Error> {
        self.terminal.say("finishing: verifying the target before writes pause");
        let why: String = match self.retire(request).await {
            Ok((keys, paused)) => {
                self.has_retired = true;
                self.terminal.say("the cluster has retired");
                self.release().await?;
                let ms: u128 = paused.elapsed().as_millis();
                return Ok(Some(format!(
                    "switched {ms} ms after writes had paused: the target has all {keys} keys, and the cluster has retired"
                )));
            }
            Err(Aborted::Switch(why)) => why,
            Err(Aborted::Export(Error::Unavailable(why))) => {
                self.disconnect(&why)?;
                format!("the target: {why}")
            }
            Err(Aborted::Export(error)) => return Err(error),
        };
        self.terminal.say(&format!("the final step has failed, and the export continues: {why}"));
        (self.marker.failed, self.marker.failure) = (request.id, why);
        if let Some(sender) = self.sender.as_mut().filter(|sender| sender.expiries != Expiries::HELD) {
            sender.sweep(Purpose::Compare, Expiries::HELD);
        }
        Ok(None)
    }

    /// Returns the number of keys, and when the pause began.
    async fn retire(&mut self, request: Request) -> Result<(u64, Instant), Aborted> {
        self.prepare(request).await?;
        let began: Instant = Instant::now();
        let pause = Pause::new(&self.reader.observer, self.marker.id).lasting(request.pause_ms * 1_000);
        let keys: Result<u64, Aborted> = match pause.begin().await {
            Ok(()) => self.send_last_changes(&pause, request).await,
            Err(Error::Fenced) => abort("the role of the cluster has changed"),
            Err(error) => abort(format!("the cluster: {error}")),
        };
        if keys.is_err() {
            pause.cancel().await;
        }
        let keys: u64 = keys?;
        if pause.retire().await? { Ok((keys, began)) } else { too_slow(request) }
    }

    /// Does all that needs no pause: verifies the target, releases the distant expiries, and empties the backlog.
    async fn prepare(&mut self, request: Request) -> Result<(), Aborted> {
        if let ClusterRole::Standby { .. } = self.reader.cut().role {
            return abort("the cluster is a standby, whose source would stay open");
        }
        self.objection(request.skips_unsupported)?.map_or(Ok(()), abort)?;
        let sender: &mut Sender<'_> = connected(&mut self.sender)?;
        match sender.target.inspect().await {
            Err(Error::Failed(why)) => return abort(format!("the target: {why}")),
            result => result?,
        };
        if let Err(error) = patiently(self.server.timeout / 3, async || status(self.reader.link).await).await
        {
            return abort(format!("the cluster: {error}"));
        }
        self.ahead_ms = compare_clocks(&mut sender.target, self.reader.link).await?;
        let deadline_ms: u64 =
            self.reader.now_ms() + VERIFICATION_MS + 3 * sender.sweep_took.as_millis() as u64;
        let held_until_ms: u64 = deadline_ms + request.pause_ms + MARGIN_MS;
        sender.sweep(Purpose::Compare, Expiries { held_until_ms, ahead_ms: self.ahead_ms });
        loop {
            self.round().await?;
            let sender: &Sender<'_> = connected(&mut self.sender)?;
            match &self.trouble {
                Some((why, since)) if since.elapsed() > self.server.timeout => return abort(why),
                _ if sender.request.is_none() => return abort("--finish has been interrupted"),
                _ if self.reader.now_ms() > deadline_ms => {
                    return abort("the verification has taken too long");
                }
                _ if self.reader.is_at_cut && !sender.is_sweeping() => break,
                _ => {}
            }
        }
        // The second pass sends what was written during the first.
        self.drain(|| false).await?;
        self.advance().await?;
        Ok(self.drain(|| false).await.map(drop)?)
    }

    async fn send_last_changes(
        &mut self,
        pause: &Pause<'_, ClientLink, Terminal>,
        request: Request,
    ) -> Result<u64, Aborted> {
        while !pause.is_over() {
            self.advance().await?;
            if self.reader.is_final()
                && pause.is_in(self.reader.cut())
                && self.drain(|| pause.is_over()).await?
            {
                self.objection(request.skips_unsupported)?.map_or(Ok(()), abort)?;
                return Ok(connected(&mut self.sender)?.count().await?);
            }
        }
        too_slow(request)
    }

    /// Tries to reach a new cut at once.
    async fn advance(&mut self) -> Result<(), Error> {
        match self.reader.step().await {
            Err(Error::Unavailable(_)) => tokio::time::sleep(Duration::from_millis(5)).await,
            result => result?,
        }
        Ok(())
    }

    /// Sends all that the mirror has. Returns false if time was up before that.
    async fn drain(&mut self, is_over: impl Fn() -> bool) -> Result<bool, Error> {
        let (sender, mut reported) = (connected(&mut self.sender)?, Instant::now());
        self.marker.checkpoint = self.reader.observer.checkpoint();
        sender.report(&mut self.marker).await?;
        sender.adopt(self.reader.table().places, &self.reader.observer.definitions().libraries).await?;
        while sender.has_work() && !is_over() {
            tokio::task::yield_now().await;
            sender.send(false).await?;
            if reported.elapsed() > ROUND {
                self.marker.state =
                    sender.activity().unwrap_or_else(|| "sending the last changes".to_owned());
                self.terminal.progress.borrow_mut().state(|| self.marker.state.clone());
                sender.report(&mut self.marker).await?;
                reported = Instant::now();
            }
        }
        Ok(!sender.has_work())
    }

    /// Says which data would be left behind without the operator's consent, if any.
    fn objection(&mut self, skips_unsupported: bool) -> Result<Option<String>, Error> {
        let unsupported = connected(&mut self.sender)?.unsupported(&self.reader.table());
        let objection: Option<String> = unsupported.objection();
        self.name(unsupported);
        Ok(objection.filter(|_| !skips_unsupported && !self.options.skips_unsupported))
    }

    /// Completes an export whose mirror no longer changes.
    pub async fn conclude(&mut self) -> Result<String, Error> {
        self.drain(|| false).await?;
        self.objection(self.has_retired)?.map_or(Ok(()), refuse)?;
        let keys: u64 = connected(&mut self.sender)?.count().await?;
        self.release().await?;
        Ok(match self.has_retired {
            true => format!(
                "completed the interrupted switch: the target has all {keys} keys, and the cluster has retired"
            ),
            false => format!(
                "exported and verified the {keys} keys that the cluster had at {}",
                utc(self.reader.cut().source_ms())
            ),
        })
    }

    /// Sets the remaining expiries, and removes the marker.
    async fn release(&mut self) -> Result<(), Error> {
        let (sender, ahead_ms) = (connected(&mut self.sender)?, self.ahead_ms);
        if ahead_ms > 0 {
            self.terminal.say(&format!(
                "the target's clock is {ahead_ms} ms ahead, so its expiries are later by that time"
            ));
        }
        sender
            .sweep(Purpose::Release(sender.expiries.held_until_ms), Expiries { held_until_ms: 0, ahead_ms });
        self.drain(|| false).await?;
        let Err(error) = connected(&mut self.sender)?.close().await else { return Ok(()) };
        // Perhaps only the reply was lost.
        let is_closed = patiently(self.server.timeout, async || {
            let mut target: Target = Target::connect(self.server).await?;
            Ok(target.marker().await?.is_none() && target.inspect().await?.has_keys())
        });
        if is_closed.await? { Ok(()) } else { Err(error) }
    }
}
