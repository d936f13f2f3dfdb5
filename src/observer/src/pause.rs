//! Pauses the writes of a source, and retires the source unless the pause has ended by itself.

use crate::host::{Error, Host, Link, ask, insist};
use crate::observer::Observer;
use ringdove_core::ids::TableVersion;
use ringdove_core::observer::{Change, Cut, HOME, Request};
use ringdove_core::role::{ClusterRole, ImportId, RoleChange};

/// The source opens again if a switch has not been decided after this time, or after six round trips.
const PAUSE_US: u64 = 1_600_000;

/// One attempt to take the place of an observer's source.
pub struct Pause<'a, L, H> {
    source: &'a L,
    host: &'a H,
    to: ImportId,
    attempt: TableVersion,
    began_us: u64,
    pub(crate) us: u64,
}

fn change(expected: ClusterRole, new: ClusterRole) -> Request {
    Request::Change(Change::Role(RoleChange::new(expected, new)))
}

impl<'a, L: Link, H: Host> Pause<'a, L, H> {
    /// Prepares a pause in favour of the copy `to`. Its time counts from now.
    pub fn new(observer: &Observer<'a, L, H>, to: ImportId) -> Pause<'a, L, H> {
        let (source, host, attempt) =
            (observer.source.link, observer.source.host, observer.latest().0.versions.0);
        let us: u64 = PAUSE_US.max(6 * observer.source.round_trip_us());
        Pause { source, host, to, attempt, began_us: host.now_us(), us }
    }

    /// Sets the time after which the source opens again.
    pub fn lasting(self, us: u64) -> Pause<'a, L, H> {
        Pause { us, ..self }
    }

    fn role(&self) -> ClusterRole {
        ClusterRole::Switching { to: self.to, attempt: self.attempt, pause_ms: self.us / 1_000 }
    }

    /// Pauses the source.
    ///
    /// # Errors
    /// [`Error::Fenced`] if the source is not open. After any other error, the source may have paused.
    pub async fn begin(&self) -> Result<(), Error> {
        ask(self.source, HOME, &change(ClusterRole::Open, self.role())).await
    }

    /// The time since the pause was prepared.
    pub fn elapsed_us(&self) -> u64 {
        self.host.now_us() - self.began_us
    }

    /// Whether the time of the pause is up.
    pub fn is_over(&self) -> bool {
        self.elapsed_us() >= self.us
    }

    /// Whether a cut was taken during this pause.
    pub fn is_in(&self, cut: &Cut) -> bool {
        cut.role == self.role()
    }

    /// Tries to end the pause early.
    pub async fn cancel(&self) {
        let _may_fail: Result<(), Error> =
            ask(self.source, HOME, &change(self.role(), ClusterRole::Open)).await;
    }

    /// Retires the source, which has accepted no write since the pause began. Returns false if the source is open again.
    ///
    /// # Errors
    /// If the source has failed for good.
    pub async fn retire(&self) -> Result<bool, Error> {
        let request: Request = change(self.role(), ClusterRole::Retired { to: self.to });
        match insist::<()>((self.source, "the source"), self.host, HOME, &request).await {
            Err(Error::Fenced) => Ok(false),
            result => result.map(|()| true),
        }
    }
}
