//! The node's data folder: read at the start, and written before replies leave.

use super::NodeCore;
use super::resuming::Findings;
use crate::drivers::journal::folder::{FolderError, RESTORE};
use crate::drivers::journal::reading::{self, Found, PlacedItems};
use crate::drivers::journal::replaying::Replaying;
use crate::drivers::journal::writing::JournalStatus;
use crate::drivers::journal::{Folder, Journal, SyncPolicy, preparing};
use crate::engine::journal::{ItemError, Position, ReplayError};
use crate::engine::node::Engine;
use crate::engine::time::Now;
use std::cell::RefCell;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior};

/// Batches that are read ahead of the engine. They are few, because a start has to fit the memory of the running node.
const AHEAD_MAX: usize = 4;
/// How often the progress of a long start is logged.
const REPORT_PERIOD: Duration = Duration::from_secs(5);
const SYNC_PERIOD: Duration = Duration::from_secs(1);
/// How often those who wait for the disk look whether they still have to.
const LOOK_AGAIN: Duration = Duration::from_millis(200);
/// Steps of 64 KiB in which partitions are written again in a period, beside those that writes cause.
const STEPS_PER_PERIOD: usize = 256;
/// How often the journal is looked at while it waits for the syncer, or for space.
const CATCH_UP_PERIOD: Duration = Duration::from_millis(5);
/// The longest time for which a node that stops goes on compacting, or waits for space.
const CLOSING_MAX: Duration = Duration::from_secs(10);

/// The data on disk can't be relied on: replies to writes must not leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the journal can't be written")]
pub struct JournalFailed;

/// How to use a data folder.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoadOptions {
    /// When data is synced.
    pub policy: SyncPolicy,
    /// Whether the folder may have been moved here, and is no copy.
    pub is_moved: bool,
    /// Whether to pass over damaged parts, and to lose the data in them.
    pub skips_damage: bool,
}

/// Whether the journal of this folder is damaged.
async fn look_for_damage(folder: Folder) -> Result<(Folder, bool), String> {
    let look = move || match reading::read(&folder, false, drop) {
        Ok(_) => Ok((folder, false)),
        Err(FolderError::Journal { .. }) => Ok((folder, true)),
        Err(error) => Err(error.to_string()),
    };
    tokio::task::spawn_blocking(look).await.map_err(|error| error.to_string())?
}

/// The result of reading the journal, from the thread that does it.
type Read = oneshot::Receiver<Result<(Folder, Found), FolderError>>;

impl NodeCore {
    /// Reads the data folder, and continues with what is in it. Until then, clients are told that the data is being
    /// loaded.
    ///
    /// # Errors
    /// The reason why this node can't run with the folder.
    pub(super) async fn load(&self, folder: Folder, options: LoadOptions) -> Result<(), String> {
        let path = folder.path().to_owned();
        let mut replaying = Replaying::begin(&folder).map_err(|error| error.to_string())?;
        let show = |replaying: &Replaying| drop(self.0.replaying.replace(Some(replaying.clone())));
        show(&replaying);
        let (folder, is_damaged) = match options.skips_damage {
            true => look_for_damage(folder).await?,
            false => (folder, false),
        };
        if is_damaged {
            self.with(|engine, _| engine.accept_gaps());
        }
        let (batches, mut read_ahead) = mpsc::channel::<Vec<PlacedItems>>(AHEAD_MAX);
        let (done, read): (_, Read) = oneshot::channel();
        let read_all = move || {
            let found = reading::read(&folder, is_damaged, |batch| {
                // Without a receiver, the node is stopping.
                let _stopping = batches.blocking_send(batch);
            });
            let _stopping = done.send(found.map(|found| (folder, found)));
        };
        std::thread::Builder::new()
            .name("journal reader".to_owned())
            .spawn(read_all)
            .map_err(|error| format!("cannot start a thread to read the data folder: {error}"))?;
        let mut reported = Instant::now();
        let mut blocks = None;
        while let Some(batch) = read_ahead.recv().await {
            if self.look(|engine, _| engine.bytes_used()) >= preparing::LOADED_BYTES_MIN {
                let blocks = blocks.get_or_insert_with(preparing::blocks);
                self.with(|engine, _| engine.stock(|| blocks.try_recv().ok()));
            }
            for (at, frame) in batch {
                self.with(|engine, now| engine.replay(now, at, &frame)).map_err(|error| match error {
                    ReplayError::Item(ItemError::Unknown(_)) => {
                        format!("{}: {error}: install the version that wrote it", path.display())
                    }
                    _ => format!("{}: the journal contradicts itself ({error}). {RESTORE}", path.display()),
                })?;
                replaying.has_replayed(at, frame.len());
            }
            // The replay deletes far faster than clients did, and the next entries need that memory.
            self.with(|engine, _| while engine.free_some() {});
            show(&replaying);
            if reported.elapsed() >= REPORT_PERIOD {
                reported = Instant::now();
                let (mib, of_mib) = (replaying.read_bytes() >> 20, replaying.bytes() >> 20);
                tracing::info!(path = %path.display(), mib, of_mib, "reading the data folder");
            }
            tokio::task::yield_now().await;
        }
        drop(blocks);
        let Ok(read) = read.await else {
            return Err("the thread that read the data folder has ended".to_owned());
        };
        let (folder, found) = read.map_err(|error| error.to_string())?;
        if let Some(first) = found.segments.first()
            && !is_damaged
            && self.look(|engine, _| engine.lacks_segments(first.base))
        {
            let path = first.path.clone();
            return Err(FolderError::MissingSegments { path }.to_string());
        }
        if is_damaged && self.look(|engine, _| engine.lacks_table()) {
            let reason = "the damaged parts have the partition table, without which nothing can be read";
            return Err(format!("{}: {reason}. {RESTORE}", path.display()));
        }
        let Found { torn_bytes, damaged_bytes, .. } = found;
        let findings =
            Findings { is_damaged, is_torn: torn_bytes > 0, is_moved: options.is_moved, end: found.end };
        let arrival = self.examine(&folder, findings).await?;
        let level = self.look(|engine, _| engine.journaled_level());
        let journal =
            Journal::start(folder, found, options.policy, level).map_err(|error| error.to_string())?;
        let _first = self.0.journal.set(RefCell::new(journal));
        let keys = self.look(|engine, _| engine.loaded_keys());
        replaying.end();
        show(&replaying);
        let has_data = self.with(|engine, now| engine.resume(now, arrival));
        self.with_both(|journal, engine, _| journal.note_beginning(engine));
        self.0.flush.notify();
        // That it is a copy must be in the journal before the folder no longer shows it.
        if self.all_settled().await.is_ok()
            && let Some(journal) = self.0.journal.get()
        {
            journal.borrow().folder().record_use();
        }
        if has_data {
            let (mib, ms) = (replaying.bytes() >> 20, replaying.duration().as_millis() as u64);
            tracing::info!(path = %path.display(), keys, mib, ms, "read the data folder");
        }
        if damaged_bytes > 0 {
            tracing::warn!(
                path = %path.display(), damaged_bytes,
                "damaged parts of the data folder were passed over: keys may be missing, have older values, or be back. \
                 Everything is written again now, and until the log says that this is done, further starts need --data-damaged"
            );
        }
        if torn_bytes > 0 {
            tracing::warn!(
                path = %path.display(), torn_bytes,
                "the last writes before the node stopped were not complete, and are dropped: none of them was acknowledged, \
                 unless the machine lost power (see --sync) or the disk is faulty"
            );
        }
        Ok(())
    }

    /// Looks after the journal once a second: syncs it if that is wanted, and writes partitions again if it is far too
    /// long.
    pub(super) async fn run_journal(self) {
        let (mut was_full, mut was_removed) = (false, false);
        let mut period = tokio::time::interval(SYNC_PERIOD);
        period.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_behind = self.0.journal.get().is_some_and(|journal| journal.borrow().is_behind());
            let is_tick = tokio::select! {
                _ = period.tick() => true,
                () = self.0.saving.notified() => false,
                () = tokio::time::sleep(CATCH_UP_PERIOD), if is_behind => false,
            };
            let Some(journal) = self.0.journal.get() else { continue };
            if self.check_journal().is_err() {
                return;
            }
            self.save_copies().await;
            self.step_while(Journal::catch_up).await;
            if !is_tick {
                continue;
            }
            let is_removed = journal.borrow().is_removed();
            if is_removed && !std::mem::replace(&mut was_removed, true) {
                tracing::error!(
                    path = %journal.borrow().status().path.display(),
                    "the data folder was deleted while this node uses it: its data is in memory only. Add a node with a new \
                     folder, or make a backup, before you stop this one"
                );
            }
            self.with_both(Journal::tick);
            let is_full = journal.borrow().is_full();
            if is_full != was_full {
                was_full = is_full;
                let JournalStatus { path, no_room, .. } = journal.borrow().status();
                match is_full {
                    true => tracing::error!(
                        path = %path.display(), reason = no_room,
                        "the disk with the data folder is full: writes that need room are refused until some is freed"
                    ),
                    false => {
                        tracing::info!(path = %path.display(), "the disk has room again: all writes are executed")
                    }
                }
            }
            self.step_while(Journal::shorten).await;
        }
    }

    /// Takes up to [`STEPS_PER_PERIOD`] steps of compaction. Returns whether `step` may have more to do.
    async fn step_while(&self, step: fn(&mut Journal, &mut Engine, Now) -> bool) -> bool {
        for _ in 0..STEPS_PER_PERIOD {
            if !self.with_both(step) {
                return false;
            }
            // Requests have their turn between the steps.
            tokio::task::yield_now().await;
        }
        true
    }

    /// Writes the copies that came from other nodes: those wait until all of it is on the disk.
    async fn save_copies(&self) {
        while self.with_both(|journal, engine, now| {
            engine.has_unsaved() && !journal.is_full() && journal.rewrite(engine, now)
        }) {
            // Requests have their turn between the steps.
            tokio::task::yield_now().await;
        }
        if !self.look(|engine, _| engine.has_unsynced()) {
            return;
        }
        let Some(journal) = self.0.journal.get().filter(|journal| !journal.borrow().is_stalled()) else {
            return;
        };
        let (end, waits) = {
            let journal = journal.borrow();
            (journal.end(), journal.syncs())
        };
        if !waits || self.settled(end).await.is_ok() {
            self.with(|engine, _| engine.synced(end));
        }
    }

    fn with_both<R: Default>(&self, act: impl FnOnce(&mut Journal, &mut Engine, Now) -> R) -> R {
        let Some(journal) = self.0.journal.get() else { return R::default() };
        let mut engine = self.0.engine.borrow_mut();
        let now = engine.clocks(self.0.clock.now());
        act(&mut journal.borrow_mut(), &mut engine, now)
    }

    /// Ends the node if the journal can't be written: what it executes from now on would be lost.
    fn check_journal(&self) -> Result<(), JournalFailed> {
        let Some(journal) = self.0.journal.get() else { return Ok(()) };
        let Some(reason) = journal.borrow().failure() else { return Ok(()) };
        journal.borrow().folder().record_failure();
        let path = journal.borrow().status().path;
        let path = path.display();
        self.end(format!(
            "{path}: the journal can't be written ({reason}): check the disk, then start the node again"
        ));
        Err(JournalFailed)
    }

    /// Whether the journal can't be written any more.
    pub(super) fn has_failed(&self) -> bool {
        self.0.journal.get().is_some_and(|journal| journal.borrow().failure().is_some())
    }

    /// Whether this node keeps its data on disk.
    pub fn keeps_data(&self) -> bool {
        self.0.keeps_data
    }

    /// How far the data folder has been read; `None` without one.
    pub fn replaying(&self) -> Option<Replaying> {
        self.0.replaying.borrow().clone()
    }

    /// Figures about the data folder; `None` without one, or while it is being read.
    pub fn journal_status(&self) -> Option<JournalStatus> {
        self.0.journal.get().map(|journal| journal.borrow().status())
    }

    /// The position that replies have to wait for which tell of earlier changes, whichever input caused them.
    pub fn owed_for_changes(&self) -> Option<Position> {
        self.0.journal.get().and_then(|journal| journal.borrow().owes(true))
    }

    /// Waits until everything executed so far is on the disk.
    ///
    /// # Errors
    /// It never will be.
    pub async fn all_settled(&self) -> Result<(), JournalFailed> {
        match self.0.journal.get().map(|journal| journal.borrow().end()) {
            Some(end) => self.settled(end).await,
            None => Ok(()),
        }
    }

    /// What replies to the last input have to wait for, if they do.
    #[inline]
    pub fn owed(&self) -> Option<Position> {
        self.0.owed.get()
    }

    /// Writes the journal, so that replies to inputs that were [`Journaling::BeforeOutput`] may leave. A connection that
    /// has changed something lets others add to it first: writing once is much cheaper.
    ///
    /// # Errors
    /// The replies must not leave.
    pub(super) async fn commit(&self, has_changed: bool) -> Result<(), JournalFailed> {
        let Some(journal) = self.0.journal.get() else { return Ok(()) };
        let has_unwritten = || self.0.engine.borrow_mut().unwritten().is_some();
        if has_unwritten() {
            if has_changed {
                tokio::task::yield_now().await;
            }
            if has_unwritten() {
                self.with(|_, _| ());
            }
        }
        let owed = journal.borrow().owes(has_changed);
        match owed {
            Some(owed) => self.settled_if_owed(owed).await,
            None => Ok(()),
        }
    }

    /// Waits until everything before a position is on the disk, or until that is no longer needed, as the disks of other
    /// nodes keep up.
    ///
    /// # Errors
    /// It never will be.
    pub(super) async fn settled_if_owed(&self, owed: Position) -> Result<(), JournalFailed> {
        loop {
            if let Ok(settled) = tokio::time::timeout(LOOK_AGAIN, self.settled(owed)).await {
                return settled;
            }
            if self.owed_for_changes().is_none() {
                return Ok(());
            }
        }
    }

    /// Waits until everything before a position is on the disk.
    ///
    /// # Errors
    /// It never will be: replies that depend on it must not leave.
    pub async fn settled(&self, owed: Position) -> Result<(), JournalFailed> {
        let Some(journal) = self.0.journal.get() else { return Ok(()) };
        self.check_journal()?;
        let mut progress = journal.borrow().progress();
        journal.borrow_mut().sync();
        let reached =
            progress.wait_for(|progress| progress.failure.is_some() || progress.synced >= owed).await;
        drop(reached);
        self.check_journal()
    }

    /// Writes and syncs everything. Nothing is executed after this.
    ///
    /// # Errors
    /// The last writes may be missing after the next start.
    pub(super) async fn close_journal(&self) -> Result<(), JournalFailed> {
        if self.0.journal.get().is_none() {
            return Ok(());
        }
        let deadline = Instant::now() + CLOSING_MAX;
        while Instant::now() < deadline && self.step_while(Journal::finish_partition).await {}
        self.written_by(deadline).await?;
        self.all_settled().await?;
        // Its frame records that everything before it is on the disk.
        self.with(|engine, _| engine.end_journal());
        self.written_by(deadline).await?;
        self.all_settled().await?;
        let is_removed = self.0.journal.get().is_some_and(|journal| journal.borrow().is_removed());
        if is_removed { Err(JournalFailed) } else { Ok(()) }
    }

    /// Waits until no item waits for space on the disk. Nothing that such items tell of was acknowledged.
    async fn written_by(&self, deadline: Instant) -> Result<(), JournalFailed> {
        while self.with_both(|journal, _, _| journal.is_stalled()) {
            if Instant::now() >= deadline {
                return Err(JournalFailed);
            }
            tokio::time::sleep(CATCH_UP_PERIOD).await;
        }
        Ok(())
    }
}
