//! The Raft log of a data directory: one redb file, and the thread that writes and syncs it.
//!
//! The file is only read at the start. Changes are written in the order in which they were submitted, and each is synced before
//! it is reported as done, whatever `--sync` says.
//!
//! | table | key | value, in postcard's encoding |
//! |---|---|---|
//! | `state` | `voter` | the voter id that everything else belongs to |
//! | | `writes` | the number of changes that were synced under this id |
//! | | `group`, `left` | the Raft group, and the last groups that the voter has left |
//! | | `vote`, `purged`, `snapshot` | the [vote](forms::Vote), the [id](forms::LogId) of the last purged entry, and the [snapshot](forms::Snapshot) |
//! | `entries` | index | a [log entry](forms::Entry) |
//!
//! redb verifies the checksums of all pages when it opens the file. Any other table, key or encoding was therefore
//! written on purpose, by a build with a format that this build doesn't know.

use super::command::{LogEntry, LogId, Snapshot, Vote};
use super::forms;
use super::log_store::Contents;
use super::reserved_file::{ReservedFile, Space};
use super::wire::GroupId;
use crate::log_throttle::LogThrottle;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, TableHandle, WriteTransaction};
use ringdove_core::ids::VoterId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};

/// The name of the file in a data directory.
pub const FILE_NAME: &str = "raft.redb";
/// Nothing is read while the node runs, so the cache only needs the pages that a change touches.
const CACHE_BYTES: usize = 256 << 10;
/// A change that takes this long to sync is reported in the node's log.
const SLOW_SYNC: Duration = Duration::from_millis(500);
/// How often the thread tries to reserve disk space that it could not get.
const RESERVE_PERIOD: Duration = Duration::from_millis(500);
/// The version of redb's file format that all releases read and write.
pub(super) const VERSION: u8 = 3;
/// The offsets of that version in the two commit slots of the file's header.
pub(super) const VERSION_OFFSETS: [usize; 2] = [64, 192];

const STATE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("state");
const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");
/// All keys of the table `state`.
const STATE_KEYS: [&str; 7] = ["voter", "writes", "group", "left", "vote", "purged", "snapshot"];

/// Why the file could not be opened.
#[derive(Debug)]
pub(super) enum OpenError {
    /// The file is truncated, fails its checksums, or is no database.
    Damaged(String),
    /// The file has a format that this build doesn't know. Another build may be able to read it.
    UnknownFormat(String),
    /// The system refused to read or write the file.
    Io(io::Error),
}

impl From<redb::Error> for OpenError {
    fn from(error: redb::Error) -> OpenError {
        match error {
            redb::Error::Io(error) => match error.kind() {
                io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData => {
                    OpenError::Damaged(error.to_string())
                }
                _ => OpenError::Io(error),
            },
            redb::Error::TableTypeMismatch(_)
            | redb::Error::TableIsMultimap(_)
            | redb::Error::TypeDefinitionChanged(_) => OpenError::UnknownFormat(error.to_string()),
            other => OpenError::Damaged(other.to_string()),
        }
    }
}

/// Everything in the file.
#[derive(Debug, Default)]
pub(super) struct Saved {
    pub voter: Option<VoterId>,
    pub writes: u64,
    pub group: Option<GroupId>,
    pub left: Vec<GroupId>,
    pub log: Contents,
    pub snapshot: Option<Snapshot>,
}

/// A change of the file.
#[derive(Debug)]
pub(super) enum Change {
    /// Drops the group with its vote, entries and snapshot. The `writes` counter restarts if the voter id changes.
    Reset {
        voter: VoterId,
        left: Vec<GroupId>,
    },
    Group(GroupId),
    Vote(Vote),
    Append(Vec<LogEntry>),
    /// Drops the entries from this index on.
    Truncate(u64),
    Purge(LogId),
    Snapshot(Snapshot),
}

/// The sync progress of the Raft log file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Synced {
    /// The voter id in the file.
    pub voter: VoterId,
    /// The number of changes that were synced under this id.
    pub writes: u64,
    /// The error that has made the file unwritable, if any.
    pub failure: Option<String>,
}

type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

enum Job {
    Change(Change, Done),
    Close(oneshot::Sender<()>),
}

/// The handle on the file. Clones share it.
#[derive(Clone, Debug)]
pub struct Disk {
    jobs: mpsc::Sender<Job>,
    synced: watch::Receiver<Synced>,
    space: watch::Receiver<Space>,
    waits_for_space: Arc<AtomicBool>,
}

impl Disk {
    /// Opens or creates the file at `path`. This blocks.
    pub(super) fn open(path: &Path) -> Result<(Disk, Saved), OpenError> {
        let waits_for_space = Arc::new(AtomicBool::new(false));
        let file = ReservedFile::open(path, waits_for_space.clone()).map_err(OpenError::Io)?;
        let mut builder = Database::builder();
        builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
        let database =
            builder.create_with_backend(file.clone()).map_err(|error| match other_version(path) {
                Some(version) => OpenError::UnknownFormat(format!("database format version {version}")),
                None => OpenError::from(redb::Error::from(error)),
            })?;
        let saved = read(&database)?;
        let (jobs, queue) = mpsc::channel();
        let (report, synced) = watch::channel(Synced {
            voter: saved.voter.unwrap_or_default(),
            writes: saved.writes,
            failure: None,
        });
        let space = file.space();
        waits_for_space.store(true, Ordering::Relaxed);
        std::thread::Builder::new()
            .name("raft log".to_owned())
            .spawn(move || serve(database, file, &queue, &report))
            .map_err(OpenError::Io)?;
        Ok((Disk { jobs, synced, space, waits_for_space }, saved))
    }

    /// A disk without a file, whose syncs take `sync_time` on Tokio's clock.
    #[cfg(test)]
    pub(super) fn simulated(sync_time: Duration) -> Disk {
        let (jobs, queue) = mpsc::channel();
        tokio::spawn(async move {
            loop {
                let batch: Vec<Job> = queue.try_iter().collect();
                let time = if batch.is_empty() { sync_time / 10 } else { sync_time };
                tokio::time::sleep(time).await;
                for job in batch {
                    match job {
                        Job::Change(_, done) => done(Ok(())),
                        Job::Close(_) => return,
                    }
                }
            }
        });
        let (synced, space) = (watch::channel(Synced::default()).1, watch::channel(Space::Ample).1);
        Disk { jobs, synced, space, waits_for_space: Arc::default() }
    }

    /// Watches how much disk space the file has.
    pub fn space(&self) -> watch::Receiver<Space> {
        self.space.clone()
    }

    /// Makes the changes that find no disk space fail, so that the node can stop.
    pub(super) fn stop_waiting_for_space(&self) {
        self.waits_for_space.store(false, Ordering::Relaxed);
    }

    /// Watches the file's sync progress.
    pub fn synced(&self) -> watch::Receiver<Synced> {
        self.synced.clone()
    }

    /// Queues a change; `done` is called on the file's thread once the change is synced or has failed.
    pub(super) fn submit(&self, change: Change, done: impl FnOnce(io::Result<()>) + Send + 'static) {
        if let Err(mpsc::SendError(Job::Change(_, done))) =
            self.jobs.send(Job::Change(change, Box::new(done)))
        {
            done(Err(closed()));
        }
    }

    /// Makes a change, and waits until it is synced.
    pub(super) async fn write(&self, change: Change) -> io::Result<()> {
        let (done, result) = oneshot::channel();
        self.submit(change, |outcome| drop(done.send(outcome)));
        result.await.unwrap_or_else(|_| Err(closed()))
    }

    /// Closes the file, after the changes that are queued.
    pub(super) async fn close(&self) {
        let (done, is_closed) = oneshot::channel();
        if self.jobs.send(Job::Close(done)).is_ok() {
            let _closed_before = is_closed.await;
        }
    }
}

/// The version of a database that has another format than this build's. redb reports the same errors for such a file and
/// for a damaged version number, so only the header tells them apart: an intact file has the same number twice.
fn other_version(path: &Path) -> Option<u8> {
    let mut header = [0_u8; VERSION_OFFSETS[1] + 1];
    File::open(path).and_then(|mut file| file.read_exact(&mut header)).ok()?;
    let [first, second] = VERSION_OFFSETS.map(|at| header[at]);
    (header.starts_with(b"redb") && first == second && ![0, VERSION].contains(&first)).then_some(first)
}

fn closed() -> io::Error {
    io::Error::other("the Raft log is closed")
}

/// Writes the queued changes, batching all waiting ones into one transaction. A failure is permanent, because a later
/// successful sync doesn't prove that the earlier data reached the disk.
fn serve(
    database: Database,
    file: ReservedFile,
    queue: &mpsc::Receiver<Job>,
    report: &watch::Sender<Synced>,
) {
    let (started, slow_syncs) = (Instant::now(), LogThrottle::default());
    while let Some(first) = next_job(&file, queue) {
        let (mut changes, mut waiting, mut closing) = (Vec::new(), Vec::new(), None);
        for job in std::iter::once(first).chain(queue.try_iter()) {
            match job {
                Job::Change(change, done) => {
                    changes.push(change);
                    waiting.push(done);
                }
                Job::Close(done) => closing = Some(done),
            }
        }
        let mut synced = report.borrow().clone();
        if synced.failure.is_none() && !changes.is_empty() {
            let began = Instant::now();
            match commit(&database, changes, &synced) {
                Ok(committed) => synced = committed,
                Err(error) => synced.failure = Some(error.to_string()),
            }
            if began.elapsed() >= SLOW_SYNC
                && let Some(count) = slow_syncs.note(started.elapsed().as_micros() as u64)
            {
                tracing::warn!(
                    ms = began.elapsed().as_millis() as u64,
                    count,
                    "a sync of the Raft log was slow: elections and failovers wait for several such syncs. Check the \
                     disk with the data directory"
                );
            }
            report.send_replace(synced.clone());
        }
        for done in waiting {
            done(synced.failure.clone().map_or(Ok(()), |failure| Err(io::Error::other(failure))));
        }
        if let Some(done) = closing {
            drop((database, file));
            let _gave_up = done.send(());
            return;
        }
    }
}

/// Waits for a job, and meanwhile reserves the disk space that the file lacks. Returns `None` once all handles are dropped.
fn next_job(file: &ReservedFile, queue: &mpsc::Receiver<Job>) -> Option<Job> {
    while !file.reserve() {
        match queue.recv_timeout(RESERVE_PERIOD) {
            Err(RecvTimeoutError::Timeout) => {}
            received => return received.ok(),
        }
    }
    queue.recv().ok()
}

fn commit(database: &Database, changes: Vec<Change>, before: &Synced) -> Result<Synced, redb::Error> {
    let transaction = database.begin_write()?;
    let mut after = before.clone();
    for change in changes {
        if let Change::Reset { voter, .. } = change
            && voter != after.voter
        {
            (after.voter, after.writes) = (voter, 0);
        }
        apply(&transaction, change)?;
        after.writes += 1;
    }
    transaction.open_table(STATE)?.insert("writes", &*encode(&after.writes)?)?;
    transaction.commit()?;
    Ok(after)
}

fn apply(transaction: &WriteTransaction, change: Change) -> Result<(), redb::Error> {
    let (mut state, mut entries) = (transaction.open_table(STATE)?, transaction.open_table(ENTRIES)?);
    let (key, value) = match change {
        Change::Reset { voter, left } => {
            state.retain(|_, _| false)?;
            entries.retain(|_, _| false)?;
            state.insert("left", &*encode(&left)?)?;
            ("voter", encode(&voter)?)
        }
        Change::Group(group) => ("group", encode(&group)?),
        Change::Vote(vote) => ("vote", encode(&forms::Vote::from(vote))?),
        Change::Append(appended) => {
            for entry in appended {
                entries.insert(entry.log_id.index, &*encode(&forms::Entry::from(entry))?)?;
            }
            return Ok(());
        }
        Change::Truncate(first) => return Ok(entries.retain_in(first.., |_, _| false)?),
        Change::Purge(last) => {
            entries.retain_in(..=last.index, |_, _| false)?;
            ("purged", encode(&forms::LogId::from(last))?)
        }
        Change::Snapshot(snapshot) => ("snapshot", encode(&forms::Snapshot::from(snapshot))?),
    };
    state.insert(key, &*value)?;
    Ok(())
}

fn read(database: &Database) -> Result<Saved, OpenError> {
    let transaction = database.begin_read().map_err(redb::Error::from)?;
    let mut tables = transaction.list_tables().map_err(redb::Error::from)?;
    if let Some(table) = tables.find(|table| ![STATE.name(), ENTRIES.name()].contains(&table.name())) {
        return Err(OpenError::UnknownFormat(format!("unknown table {:?}", table.name())));
    }
    let state = match transaction.open_table(STATE) {
        Err(redb::TableError::TableDoesNotExist(_)) => return Ok(Saved::default()),
        state => state.map_err(redb::Error::from)?,
    };
    for row in state.iter().map_err(redb::Error::from)? {
        let (key, _) = row.map_err(redb::Error::from)?;
        if !STATE_KEYS.contains(&key.value()) {
            return Err(OpenError::UnknownFormat(format!("unknown key {:?}", key.value())));
        }
    }
    let mut log = Contents {
        vote: get::<forms::Vote>(&state, "vote")?.map(Vote::from),
        purged: get::<forms::LogId>(&state, "purged")?.map(LogId::from),
        ..Contents::default()
    };
    let entries = transaction.open_table(ENTRIES).map_err(redb::Error::from)?;
    for row in entries.iter().map_err(redb::Error::from)? {
        let (index, entry) = row.map_err(redb::Error::from)?;
        log.entries.insert(index.value(), decode::<forms::Entry>("entries", entry.value())?.into());
    }
    Ok(Saved {
        voter: get(&state, "voter")?,
        writes: get(&state, "writes")?.unwrap_or_default(),
        group: get(&state, "group")?,
        left: get(&state, "left")?.unwrap_or_default(),
        log,
        snapshot: get::<forms::Snapshot>(&state, "snapshot")?.map(Snapshot::from),
    })
}

fn get<T: DeserializeOwned>(
    state: &impl ReadableTable<&'static str, &'static [u8]>,
    key: &str,
) -> Result<Option<T>, OpenError> {
    state.get(key).map_err(redb::Error::from)?.map(|value| decode(key, value.value())).transpose()
}

fn encode(value: &impl Serialize) -> io::Result<Vec<u8>> {
    postcard::to_vec(value).map_err(io::Error::other)
}

/// Decodes a value that must fill `bytes` exactly. `place` names its key or table.
fn decode<T: DeserializeOwned>(place: &str, bytes: &[u8]) -> Result<T, OpenError> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        _ => Err(OpenError::UnknownFormat(format!("unknown encoding of {place:?}"))),
    }
}
