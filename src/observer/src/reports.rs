//! What an import stores in its standby: the progress for operators, and what the next import needs in order to continue.

use crate::feed::Bookmark;
use crate::host::{Error, Host, Link};
use crate::observer::Observer;
use crate::standby::Standby;
use ringdove_core::ids::Version;
use ringdove_core::observer::{self, Blob, Findings, HOME, Phase, Record, Request, Status, appended};
use serde::{Deserialize, Serialize};

/// What an import leaves for its successor, and for `ringdove promote --force`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Resume {
    /// The [history](Status::history) in which the standby is known to have all records that it was given.
    pub history: u64,
    pub bookmarks: Vec<Bookmark>,
    #[serde(with = "appended")]
    pub checks: Checks,
}

/// What reveals a loss in either cluster. Stored progress may lack all of this.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checks {
    /// The digest of the source at the bookmarks, if they are a cut that has one.
    pub digest: Option<u64>,
    /// True from a loss at the standby until its next cut.
    pub has_standby_lost: bool,
    /// Whether the source has lost records that this standby has.
    pub has_source_lost: bool,
    /// The digests of the last sets of users that imports have given to the standby. Any other users are the standby's own.
    #[serde(with = "appended")]
    pub copied_users: Vec<u64>,
}

impl Resume {
    pub fn of(status: &Status) -> Option<Resume> {
        observer::decode(status.resume.as_ref()?)
    }
}

/// What a report says besides the import's state.
#[derive(Clone, Copy)]
pub(crate) enum News<'a> {
    Nothing,
    /// The standby has reached the observer's latest cut.
    Cut,
    /// A switch has failed for this reason.
    SwitchFailed(&'a str),
}

/// The state that an import reports, and the standby's last answer.
pub(crate) struct Reports {
    pub phase: Phase,
    pub problem: Option<String>,
    pub findings: Findings,
    pub resume: Resume,
    pub status: Status,
    /// When `status` arrived.
    status_us: u64,
    /// What the standby has been given.
    stored: Option<Resume>,
}

impl Reports {
    /// Continues the reports of the previous import, if there was one.
    pub fn new(status: Status, status_us: u64) -> Reports {
        Reports {
            phase: status.progress.as_ref().map_or(Phase::Copying { percent: 0 }, |progress| progress.phase),
            problem: None,
            findings: Findings { equal_ms: status.findings.equal_ms, warnings: Vec::new() },
            resume: Resume::of(&status)
                .unwrap_or_else(|| Resume { history: status.history, ..Resume::default() }),
            status,
            status_us,
            stored: None,
        }
    }

    /// Whether the standby has restarted, or may have lost records in another way.
    pub fn is_in_doubt(&self) -> bool {
        self.status.history != self.resume.history
    }

    /// Whether an operator waits for a switch.
    pub fn wants_switch(&self) -> bool {
        self.status.progress.as_ref().is_some_and(|progress| self.status.now_ms < progress.switch_until_ms)
    }

    /// The standby's time was at least this when the host's clock showed `at_us`.
    pub fn standby_ms(&self, at_us: u64) -> u64 {
        (self.status.now_ms + at_us / 1_000).saturating_sub(self.status_us / 1_000)
    }

    /// Stores the state in the standby.
    pub async fn send<L: Link, H: Host>(
        &mut self,
        observer: &Observer<'_, L, H>,
        standby: &Standby<'_, L, H>,
        news: News<'_>,
    ) -> Result<(), Error> {
        let (latest, age_us) = observer.latest();
        self.resume.bookmarks = observer.bookmarks();
        let record = Record {
            import: standby.import,
            serial: standby.next_serial(),
            phase: self.phase,
            cut: matches!(news, News::Cut).then(|| (latest.source_ms(), latest.lag_ms() + age_us / 1_000)),
            clock: latest.totals.clock.max(Version((latest.time_ms + age_us / 1_000 + 1) << 16)),
            tokens: latest.tokens,
            history: self.resume.history,
            problem: self.problem.clone(),
            switch_failure: if let News::SwitchFailed(why) = news { Some(why.to_owned()) } else { None },
            resume: (self.stored.as_ref() != Some(&self.resume))
                .then(|| Blob(observer::encode(&self.resume))),
            findings: self.findings.clone(),
        };
        self.status = standby.insist(HOME, &Request::Record(record)).await?;
        self.status_us = standby.host.now_us();
        self.stored = (!self.is_in_doubt()).then(|| self.resume.clone());
        Ok(())
    }
}
