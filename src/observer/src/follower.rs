//! An import: keeps a standby at the latest cut of its source, and carries out a planned switch.
//!
//! **Invariant:** the standby's progress says [`Phase::AtCut`] only while the standby holds exactly one cut. The import receives
//! all records up to a cut before it applies any, so the loss of the source never interrupts it between two cuts.
//!
//! **Invariant:** a switch opens the standby only after the source has retired, and the source retires only after both have had
//! the same digest during its pause. The source's role is the only record of that decision: the standby stores nothing about a
//! switch until it opens. After an interruption, the next import opens the standby if the source is retired, and else follows.

use crate::feed::Bookmark;
use crate::host::{Error, Event, Host, Link, RETRY_US, ask, insist};
use crate::observer::Observer;
use crate::promotion;
use crate::standby::Standby;
use ringdove_core::ids::Version;
use ringdove_core::observer::{
    self, Blob, Change, Cut, CutMode, CutRequest, Definitions, HOME, Phase, Record, Request, Status, Totals,
};
use ringdove_core::role::{ClusterRole, ImportId, RoleChange, SOURCE_BYTES_MAX};
use ringdove_core::table::Schema;

/// The shortest time between two cuts.
const CUT_US_MIN: u64 = 250_000;
/// The time between two cuts is at least this multiple of the time for which the last cut has frozen the source.
const THAWED_FACTOR: u64 = 20;
/// The source opens again if a switch has not been decided after this time, or after six round trips.
const PAUSE_US: u64 = 1_600_000;
const TOO_SLOW: &str = "the standby has not caught up in time";
const REPLACED: &str = "another cluster has taken the source's place, so follow that cluster";

/// What an import is asked to do.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The addresses of the source, for operators.
    pub source: String,
    /// Whether to continue after the first cut. Otherwise the import opens the target then.
    pub follows: bool,
    /// Whether to replace the contents of a target that is no standby of this source yet.
    pub replaces: bool,
    /// Whether the target gets the source's users.
    pub copies_users: bool,
}

/// How an import has ended. In all cases, the target is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The target has this number of keys, which the source had at one moment.
    Copied(u64),
    /// The target has taken the source's place.
    Switched {
        /// The number of keys in both clusters.
        keys: u64,
        /// For how long neither cluster accepted writes, at most.
        paused_us: u64,
    },
    /// The import has completed a switch or a promotion that had been interrupted.
    Completed,
}

/// Why a switch ends before the source has retired.
enum Aborted {
    /// The switch fails for this reason, and the import continues.
    Switch(String),
    /// The import itself has failed.
    Import(Error),
}

impl From<Error> for Aborted {
    fn from(error: Error) -> Aborted {
        Aborted::Import(error)
    }
}

/// What an import stores in the standby for its successor: the standby's history, and the positions in the source.
type Resume = (u64, Vec<Bookmark>);

/// An import from one cluster to another.
pub struct Follower<'a, L, H> {
    observer: Observer<'a, L, H>,
    standby: Standby<'a, L, H>,
    target: &'a L,
    host: &'a H,
    options: Options,
    since: ImportId,
    phase: Phase,
    /// The standby's answer to the last report.
    status: Status,
    /// The history of the standby in which it has received the keys.
    history: u64,
    /// What the standby has been given.
    stored: (Option<Resume>, Option<Schema>, Option<Definitions>),
}

/// Asks all partitions of a cluster for their figures. The definitions can be large, so they only come `with_definitions`.
async fn look(link: &impl Link, host: &impl Host, with_definitions: bool) -> Result<Cut, Error> {
    let request = CutRequest {
        mode: CutMode::Look,
        schema_of: Default::default(),
        definitions_of: with_definitions.then(Default::default),
    };
    loop {
        match insist((link, "the target"), host, HOME, &Request::Cut(request)).await? {
            Some(cut) => return Ok(cut),
            None => host.report(Event::Waiting("the target: some partitions are offline")),
        }
        host.sleep(RETRY_US).await;
    }
}

/// Decides from the roles of both clusters whether an import may start. Returns the id of the standby that it continues, if any.
fn continued_standby(source: &Cut, target: &Status, options: &Options) -> Result<Option<ImportId>, Error> {
    let refuse = |why: &str| Err(Error::Failed(why.to_owned()));
    match (&source.role, &target.role) {
        _ if source.incarnation.same_lineage(target.incarnation) => {
            refuse("the source and the target are the same cluster")
        }
        (ClusterRole::Standby { of, .. }, _) if of.same_lineage(target.incarnation) => {
            refuse("the source is a standby of this cluster. Open the source with `ringdove promote` first")
        }
        (_, ClusterRole::Standby { follows: true, .. }) if !options.follows => refuse(
            "the cluster is a standby. Add --follow to keep it current, or open it with `ringdove promote`",
        ),
        (_, &ClusterRole::Standby { since, of, .. }) if of.same_lineage(source.incarnation) => {
            Ok(Some(since))
        }
        (ClusterRole::Retired { .. }, _) if options.follows => refuse(REPLACED),
        (_, ClusterRole::Standby { .. }) if !options.replaces => refuse(
            "the cluster is a standby of another cluster than this source. To replace all its contents, add --over",
        ),
        _ => Ok(None),
    }
}

/// Refuses a target whose contents the import would replace without having been asked to.
async fn check_target(
    target: &impl Link,
    host: &impl Host,
    (schema, definitions): (&Schema, &Definitions),
) -> Result<(), Error> {
    let cut: Cut = look(target, host, true).await?;
    let mut libraries = cut.definitions.iter().flat_map(|own| &own.libraries);
    if cut.totals.keys > 0 || !libraries.all(|code| definitions.libraries.contains(code)) {
        return Err(Error::Failed(
            "the cluster has keys or functions already. To replace all its contents by the source's, add --over"
                .to_owned(),
        ));
    }
    match cut.schema.as_ref().and_then(|own| own.conflict_with(schema)) {
        None => Ok(()),
        Some(name) => Err(Error::Failed(format!(
            "a program has opened the map {name:?} in this cluster, and would use another map after the import. Stop such programs, \
             and add --over"
        ))),
    }
}

impl<'a, L: Link, H: Host> Follower<'a, L, H> {
    /// Makes the target a standby of the source, or takes over from an earlier import.
    ///
    /// # Errors
    /// If the source cannot be reached, or the target is unsuitable.
    pub async fn start(
        source: &'a L,
        target: &'a L,
        host: &'a H,
        mut options: Options,
    ) -> Result<Follower<'a, L, H>, Error> {
        let mut observer: Observer<'a, L, H> = Observer::new(source, host).await?;
        let get_status = async || {
            insist::<Status>((target, "the target"), host, HOME, &Request::Status { with_resume: true }).await
        };
        let (before, import): (Status, ImportId) = (get_status().await?, ImportId(host.random()));
        let (latest, _) = observer.latest();
        let since: ImportId = match continued_standby(latest, &before, &options)? {
            Some(since) => since,
            None if options.replaces => import,
            None => check_target(target, host, (observer.schema(), observer.definitions()))
                .await
                .map(|()| import)?,
        };
        options.source.truncate(options.source.floor_char_boundary(SOURCE_BYTES_MAX));
        let new = ClusterRole::Standby {
            import,
            since,
            of: latest.incarnation,
            follows: options.follows,
            source: options.source.clone(),
        };
        let change = RoleChange {
            tokens_above: promotion::beyond(latest.tokens),
            ..RoleChange::new(before.role, new)
        };
        insist::<()>((target, "the target"), host, HOME, &Request::Change(Change::Role(change))).await?;

        let status: Status = get_status().await?;
        let standby = Standby::begin((target, host), (import, &status), observer.partitions()).await?;
        let resume: Option<Resume> = status.resume.as_ref().and_then(|resume| observer::decode(resume));
        match &resume {
            Some((_, bookmarks)) => observer.resume(bookmarks)?,
            None if look(target, host, false).await?.totals.digest == Some(0) => standby.set_empty(),
            None => {}
        }
        let history: u64 = resume.as_ref().map_or(status.history, |(history, _)| *history);
        let phase: Phase =
            status.progress.as_ref().map_or(Phase::Copying { percent: 0 }, |progress| progress.phase);
        let stored = (resume, None, None);
        Ok(Follower { observer, standby, target, host, options, since, phase, status, history, stored })
    }

    /// Runs the import. The future may be dropped at any time, and a later import continues.
    ///
    /// # Errors
    /// Never [`Error::Unavailable`], because the import waits for both clusters.
    pub async fn run(&mut self) -> Result<Ending, Error> {
        if self.status.progress.as_ref().is_some_and(|progress| progress.is_closed) {
            promotion::finish_partitions(self.target, self.host, &self.status).await?;
            return promotion::open(self.target, self.host, &self.status, false)
                .await
                .map(|()| Ending::Completed);
        }
        let mut failures: u32 = 0;
        loop {
            match self.step().await {
                Ok(Some(ending)) => return Ok(ending),
                Ok(None) => failures = 0,
                // A single cut fails whenever a partition moves.
                Err(Error::Unavailable(_)) if failures < 2 => failures += 1,
                Err(Error::Unavailable(why)) => {
                    let problem: String = format!("the source: {why}");
                    self.host.report(Event::Waiting(&problem));
                    self.record(None, Some(problem), None).await?;
                    self.host.sleep(RETRY_US / 2 + self.host.random() % RETRY_US).await;
                }
                Err(Error::Fenced) => return Err(Error::Fenced),
                Err(error) => {
                    self.record(None, Some(format!("the import has stopped: {error}")), None).await?;
                    return Err(error);
                }
            }
        }
    }

    async fn step(&mut self) -> Result<Option<Ending>, Error> {
        if self.status.history != self.history {
            self.observer.start_over();
            self.history = self.status.history;
        }
        if self.observer.is_copying() {
            let (percent, bytes) = (self.observer.percent(), self.observer.received_bytes());
            self.phase = Phase::Copying { percent };
            self.host.report(Event::Copying { percent, bytes });
            self.record(None, None, None).await?;
            self.copy_catalog().await?;
            return self.observer.copy(&self.standby).await.map(|()| None);
        }
        let began_us: u64 = self.host.now_us();
        if !self.observer.advance().await? || !self.apply_cut().await? {
            return Ok(None);
        }
        let (cut, _) = self.observer.latest();
        let (keys, next_us) = (cut.totals.keys, began_us + CUT_US_MIN.max(THAWED_FACTOR * cut.frozen_us));
        let is_wanted: bool = self
            .status
            .progress
            .as_ref()
            .is_some_and(|progress| self.status.now_ms < progress.switch_until_ms);
        match cut.role.clone() {
            _ if !self.options.follows => return Ok(self.open(false).await?.then_some(Ending::Copied(keys))),
            ClusterRole::Retired { to } if to != self.since => {
                return Err(Error::Failed(REPLACED.to_owned()));
            }
            ClusterRole::Retired { .. } if matches!(self.compare().await?, Some(Ok(_))) => {
                return Ok(self.open(true).await?.then_some(Ending::Completed));
            }
            ClusterRole::Standby { .. } if is_wanted => {
                return self.fail_switch("the source is itself a standby").await;
            }
            ClusterRole::Open if is_wanted && self.host.now_us() - began_us < self.pause_us() * 2 / 3 => {
                return self.switch().await;
            }
            _ => {}
        }
        self.host.sleep(next_us.saturating_sub(self.host.now_us())).await;
        Ok(None)
    }

    /// Applies the records up to the cut that the observer has reached. Returns false if the standby may have lost keys.
    async fn apply_cut(&mut self) -> Result<bool, Error> {
        if self.phase == Phase::AtCut && (self.observer.has_records() || !self.has_catalog()) {
            self.phase = Phase::Applying;
            self.record(None, None, None).await?;
        }
        self.copy_catalog().await?;
        self.observer.deliver(&self.standby).await?;
        self.phase = Phase::AtCut;
        let (cut, age_us) = self.observer.latest();
        self.record(Some((cut.time_ms, age_us / 1_000)), None, None).await?;
        if self.status.history == self.history {
            self.host.report(Event::AtCut(self.observer.latest().0));
        }
        Ok(self.status.history == self.history)
    }

    fn has_catalog(&self) -> bool {
        self.stored.1.as_ref() == Some(self.observer.schema())
            && self.stored.2.as_ref() == Some(self.observer.definitions())
    }

    /// Gives the standby the source's schema, encodings and function libraries, and its users if that was asked for.
    async fn copy_catalog(&mut self) -> Result<(), Error> {
        if self.has_catalog() {
            return Ok(());
        }
        let (schema, new, old) =
            (self.observer.schema(), self.observer.definitions(), self.stored.2.as_ref());
        let import: ImportId = self.standby.import;
        let changes: [Option<Change>; 4] = [
            (self.stored.1.as_ref() != Some(schema)).then(|| Change::Schema(import, schema.clone())),
            old.map_or(!new.encodings.is_empty(), |old| old.encodings != new.encodings)
                .then(|| Change::Encodings(import, new.encodings.clone())),
            old.is_none_or(|old| old.libraries != new.libraries)
                .then(|| Change::Libraries(import, new.libraries.clone())),
            (self.options.copies_users && old.is_none_or(|old| old.users != new.users))
                .then(|| Change::Users(import, new.users.clone())),
        ];
        for change in changes.into_iter().flatten() {
            self.standby.insist::<()>(HOME, &Request::Change(change)).await?;
        }
        (self.stored.1, self.stored.2) = (Some(schema.clone()), Some(new.clone()));
        Ok(())
    }

    /// Stores the progress in the standby.
    async fn record(
        &mut self,
        cut: Option<(u64, u64)>,
        problem: Option<String>,
        switch_failure: Option<String>,
    ) -> Result<(), Error> {
        let (latest, age_us) = self.observer.latest();
        let resume: Resume = (self.history, self.observer.bookmarks());
        let record = Record {
            import: self.standby.import,
            serial: self.standby.next_serial(),
            phase: self.phase,
            cut,
            clock: latest.totals.clock.max(Version((latest.time_ms + age_us / 1_000 + 1) << 16)),
            tokens: latest.tokens,
            history: self.history,
            problem,
            switch_failure,
            resume: (self.stored.0.as_ref() != Some(&resume)).then(|| Blob(observer::encode(&resume))),
        };
        self.status = self.standby.insist(HOME, &Request::Record(record)).await?;
        self.stored.0 = Some(resume);
        Ok(())
    }

    fn pause_us(&self) -> u64 {
        PAUSE_US.max(6 * self.observer.source.round_trip_us())
    }

    /// Opens the standby, which holds the latest cut. `is_switch` says that the source has retired. Returns false if the import has
    /// to continue instead.
    async fn open(&mut self, is_switch: bool) -> Result<bool, Error> {
        promotion::finish_partitions(self.target, self.host, &self.status).await?;
        // The standby may have been away for long. It may have lost data, or an operator may have opened the source again.
        let request: Request = Request::Status { with_resume: false };
        self.status.history = self.standby.insist::<Status>(HOME, &request).await?.history;
        if self.status.history != self.history {
            return Ok(false);
        }
        if is_switch
            && self.observer.latest().1 > self.pause_us()
            && ask::<Status>(self.observer.source.link, HOME, &request)
                .await
                .is_ok_and(|source| source.role != ClusterRole::Retired { to: self.since })
        {
            return self.fail_switch("the source has been opened again").await.map(|_| false);
        }
        promotion::open(self.target, self.host, &self.status, is_switch).await.map(|()| true)
    }

    /// Pauses the source, retires it once the standby has everything, and opens the standby. Returns `None` if the switch has failed.
    async fn switch(&mut self) -> Result<Option<Ending>, Error> {
        let (host, source, to) = (self.host, self.observer.source.link, self.since);
        let ((cut, _), began_us) = (self.observer.latest(), host.now_us());
        let paused =
            ClusterRole::Switching { to, attempt: cut.versions.0, pause_ms: self.pause_us() / 1_000 };
        let set_role = |expected: &ClusterRole, new: &ClusterRole| {
            Request::Change(Change::Role(RoleChange::new(expected.clone(), new.clone())))
        };
        let compared: Result<u64, Aborted> =
            match ask(source, HOME, &set_role(&ClusterRole::Open, &paused)).await {
                Ok(()) => self.catch_up(began_us + self.pause_us(), &paused).await,
                Err(Error::Fenced) => Err(Aborted::Switch("the role of the source has changed".to_owned())),
                Err(error) => Err(Aborted::Switch(format!("the source: {error}"))),
            };
        if compared.is_err() {
            // This only ends the pause early.
            let _may_fail: Result<(), Error> =
                ask(source, HOME, &set_role(&paused, &ClusterRole::Open)).await;
        }
        let keys: u64 = match compared {
            Ok(keys) => keys,
            Err(Aborted::Switch(why)) => return self.fail_switch(&why).await,
            Err(Aborted::Import(error)) => return Err(error),
        };
        match insist::<()>(
            (source, "the source"),
            host,
            HOME,
            &set_role(&paused, &ClusterRole::Retired { to }),
        )
        .await
        {
            Err(Error::Fenced) => return self.fail_switch(TOO_SLOW).await,
            result => result?,
        }
        Ok(self.open(true).await?.then(|| Ending::Switched { keys, paused_us: host.now_us() - began_us }))
    }

    /// Brings the standby to the last cut of a source that has the role `paused`. Returns the number of keys.
    async fn catch_up(&mut self, deadline_us: u64, paused: &ClusterRole) -> Result<u64, Aborted> {
        while self.host.now_us() < deadline_us {
            match self.observer.advance().await {
                Err(Error::Unavailable(_)) => continue,
                result => {
                    if !result? || !self.apply_cut().await? || self.observer.latest().0.role != *paused {
                        break;
                    }
                }
            }
            if let Some(result) = self.compare().await? {
                return result.map_err(Aborted::Switch);
            }
        }
        Err(Aborted::Switch(TOO_SLOW.to_owned()))
    }

    /// Compares the standby with the latest cut of a read-only source. Returns the number of keys, or the difference; `None` if the
    /// source was still completing writes at that cut.
    async fn compare(&mut self) -> Result<Option<Result<u64, String>>, Error> {
        let source: Totals = self.observer.latest().0.totals;
        if !source.is_read_only || source.digest.is_none() {
            return Ok(None);
        }
        let own: Totals = look(self.target, self.host, false).await?.totals;
        if (own.keys, own.digest) == (source.keys, source.digest) {
            return Ok(Some(Ok(own.keys)));
        }
        self.observer.start_over();
        Ok(Some(Err(format!(
            "the contents differ: the source has {} keys, and the standby {}. The import compares all keys now",
            source.keys, own.keys
        ))))
    }

    async fn fail_switch(&mut self, why: &str) -> Result<Option<Ending>, Error> {
        self.host.report(Event::SwitchFailed(why));
        self.record(None, None, Some(why.to_owned())).await.map(|()| None)
    }
}
