//! Keeps the mirror at the cluster's latest cut, and checks it against the cluster's digests.

use super::marker::Marker;
use super::mirror::Mirror;
use super::refuse;
use crate::observing::{ClientLink, Terminal};
use ringdove_core::observer::{Blob, Cut, HOME, Request, Status};
use ringdove_core::role::ClusterRole;
use ringdove_core::table::Table;
use ringdove_observer::{Error, Observer, ask};
use ringdove_server::config::ByteSize;
use ringdove_store::Shard;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;

/// The time between two steps.
pub const ROUND: Duration = Duration::from_millis(250);
/// The time between two cuts is at least this multiple of the time for which the last cut has frozen the cluster.
const THAWED_FACTOR: u32 = 20;
/// The memory that an export needs besides that of the data.
const MEMORY_BYTES_MIN: u64 = 64 << 20;

pub async fn status(link: &ClientLink) -> Result<Status, Error> {
    ask(link, HOME, &Request::Status { with_resume: false }).await
}

/// Repeats `attempt` while it fails with a temporary error, for up to `patience`.
pub async fn patiently<T>(
    patience: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, Error>,
) -> Result<T, Error> {
    let began: Instant = Instant::now();
    loop {
        match attempt().await {
            Err(Error::Unavailable(_)) if began.elapsed() < patience => tokio::time::sleep(ROUND).await,
            result => return result,
        }
    }
}

pub struct Reader<'a> {
    pub observer: Observer<'a, ClientLink, Terminal>,
    pub link: &'a ClientLink,
    mirror: &'a Mirror,
    terminal: &'a Terminal,
    /// Whether the mirror holds exactly the latest cut.
    pub is_at_cut: bool,
    /// The table and the libraries of the mirror's latest cut. Later ones may stem from a cluster that has lost data.
    pub table: Rc<Table>,
    pub libraries: Vec<Blob>,
    /// When the next step is due.
    pub due: Instant,
    /// When the next cut is due.
    cut_due: Instant,
    /// The addresses of the members that are up.
    members: Vec<SocketAddr>,
}

impl<'a> Reader<'a> {
    /// Contacts the cluster. `earlier` is the marker of an export that this one continues.
    pub async fn new(
        (link, mirror): (&'a ClientLink, &'a Mirror),
        earlier: Option<&Marker>,
        terminal: &'a Terminal,
    ) -> Result<Reader<'a>, Error> {
        let mut observer = Observer::new(link, terminal).await?;
        observer.skip_replaced_values();
        if let Some(earlier) = earlier {
            if !earlier.cluster.same_lineage(observer.latest().0.incarnation) {
                return Err(Error::Lost);
            }
            observer.copy_again_after(&earlier.checkpoint, &earlier.condition.reached)?;
        }
        mirror.contents.borrow_mut().shards.resize_with(observer.partitions().into(), Shard::new);
        let table: Rc<Table> = Rc::new(observer.schema().to_table());
        Ok(Reader {
            observer,
            table,
            libraries: Vec::new(),
            link,
            mirror,
            terminal,
            is_at_cut: false,
            due: Instant::now(),
            cut_due: Instant::now(),
            members: Vec::new(),
        })
    }

    pub fn cut(&self) -> &Cut {
        self.observer.latest().0
    }

    /// The cluster's time, or a little more.
    pub fn now_ms(&self) -> u64 {
        let (cut, age_us) = self.observer.latest();
        cut.time_ms + age_us / 1_000
    }

    /// Notes in the marker how far the mirror has come. The marker must be stored before the next batch.
    pub fn checkpoint(&self, marker: &mut Marker) {
        (marker.checkpoint, marker.heard_ms) = (self.observer.checkpoint(), self.cut().time_ms);
        marker.members.clone_from(&self.members);
        self.mirror.contents.borrow_mut().reached.clear();
    }

    /// Whether the mirror provably equals a cluster that refuses writes.
    pub fn is_final(&self) -> bool {
        self.is_at_cut && self.cut().totals.is_read_only && self.cut().totals.digest.is_some()
    }

    /// Whether the cluster has retired, and the mirror has all its writes.
    pub fn has_retired(&self) -> bool {
        self.is_final() && matches!(self.cut().role, ClusterRole::Retired { .. })
    }

    pub fn activity(&self) -> String {
        format!(
            "reading the cluster: {} %, {} received",
            self.observer.percent(),
            ByteSize(self.observer.received_bytes())
        )
    }

    /// Fills the mirror up to a first cut, unless this machine lacks the memory.
    pub async fn read_all(&mut self, patience: Duration) -> Result<(), Error> {
        let totals = self.cut().totals;
        let needed = ByteSize(totals.bytes + totals.bytes / 4 + MEMORY_BYTES_MIN);
        self.terminal.say(&format!(
            "reading {} keys, for which the export needs about {needed} of memory",
            totals.keys
        ));
        if let Some(available) = ringdove_server::process::memory_available().filter(|&it| it < needed.0) {
            return refuse(format!("only {} of memory is available on this machine", ByteSize(available)));
        }
        while !self.is_at_cut {
            if self.observer.is_repeating() {
                return refuse(
                    "the export cannot keep up with the writes; raise --observer-buffer or --observer-rate at the nodes",
                );
            }
            patiently(patience, async || self.step().await).await?;
            self.terminal.progress.borrow_mut().state(|| self.activity());
        }
        Ok(())
    }

    /// Like [`Reader::step`], but reads the latest records without a cut if the cut fails or is not due yet. Large writes make cuts
    /// slow or let them fail, and the other keys must not wait for that reason.
    pub async fn follow(&mut self) -> Result<(), Error> {
        let began: Instant = Instant::now();
        let mut outcome: Result<(), Error> = Ok(());
        if began >= self.cut_due || self.observer.is_copying() {
            outcome = self.step().await;
            if !matches!(outcome, Err(Error::Unavailable(_))) || self.observer.is_copying() {
                return outcome;
            }
        }
        (self.is_at_cut, self.due) = (false, began + ROUND);
        match self.observer.advance_without_cut().await? {
            true => self.observer.deliver(self.mirror).await?,
            false => self.due = began,
        }
        outcome
    }

    /// Copies some keys, or advances to a new cut.
    pub async fn step(&mut self) -> Result<(), Error> {
        let began: Instant = Instant::now();
        (self.is_at_cut, self.due) = (false, began + ROUND);
        if let Ok(view) = self.link.0.view().await {
            self.members = view.members().iter().map(|member| member.quic).collect();
        }
        if self.observer.is_copying() {
            return self.observer.copy(self.mirror).await.map(|()| self.due = began);
        }
        if !self.observer.advance().await? {
            self.due = began;
            return Ok(());
        }
        self.observer.deliver(self.mirror).await?;
        self.cut_due = began + THAWED_FACTOR * Duration::from_micros(self.cut().frozen_us);
        if !self.has_same_digests() {
            self.terminal.say("the export's copy differs from the cluster, so all keys are compared again");
            return self.observer.copy_again_after(&self.observer.checkpoint(), &BTreeMap::new());
        }
        self.mirror.contents.borrow_mut().moment_ms = self.cut().source_ms();
        self.table = Rc::new(self.observer.schema().to_table());
        self.libraries.clone_from(&self.observer.definitions().libraries);
        self.is_at_cut = true;
        Ok(())
    }

    /// A partition has no digest while it takes part in a transaction. Below level 6, a cut only has the sum of the digests.
    fn has_same_digests(&self) -> bool {
        let contents = self.mirror.contents.borrow();
        let digests = contents.shards.iter().map(Shard::digest);
        self.cut().totals.digest.is_none_or(|all| all == digests.clone().fold(0, u64::wrapping_add))
            && digests.enumerate().all(|(index, own)| self.cut().digest_of(index).is_none_or(|it| it == own))
    }
}
