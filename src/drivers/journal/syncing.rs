//! A thread for everything that waits for the disk: syncing, making segments, removing old ones.

use super::segment_file::SegmentFile;
use super::segments;
use super::synced_mark::SyncedMark;
use crate::engine::journal::Position;
use std::collections::VecDeque;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The longest wait for the thread at the end.
const END_TIMEOUT: Duration = Duration::from_secs(2);

/// A task for the thread.
enum Task {
    /// Sync the file, which has everything up to this position that earlier ones don't have.
    Sync { file: Arc<SegmentFile>, end: Position, asked: Instant },
    /// Make the file of the segment with this number.
    Prepare(u64, PathBuf),
    /// Remove files that are no longer needed.
    Remove(Vec<PathBuf>),
}

/// The progress of the thread.
#[derive(Clone, Debug)]
pub struct Progress {
    /// Everything before this position is on the disk.
    pub synced: Position,
    /// Everything written before this time is on the disk.
    pub as_of: Instant,
    /// How long the last sync took, in microseconds.
    pub took_us: u64,
    /// Why nothing is synced any more.
    pub failure: Option<Arc<str>>,
    /// The last file of a segment that was made, with its number.
    pub prepared: Option<(u64, Arc<SegmentFile>)>,
    /// How many files were made, or could not be made.
    pub files_answered: u64,
    /// Why it could not be made: most likely the disk is full.
    pub no_room: Option<Arc<str>>,
}

/// The thread, as its user sees it.
#[derive(Debug)]
pub struct Syncer {
    tasks: Option<mpsc::Sender<Task>>,
    progress: watch::Receiver<Progress>,
    thread: Option<JoinHandle<()>>,
}

impl Syncer {
    /// Starts the thread. Everything before `synced` is on the disk.
    ///
    /// # Errors
    /// If the system allows no further thread.
    pub fn start(synced: Position, mark: Option<SyncedMark>) -> io::Result<Syncer> {
        let (tasks, receiver) = mpsc::channel();
        let as_of = Instant::now();
        let (sender, progress) = watch::channel(Progress {
            synced,
            as_of,
            took_us: 0,
            failure: None,
            prepared: None,
            files_answered: 0,
            no_room: None,
        });
        let thread = thread::Builder::new()
            .name("journal".to_owned())
            .spawn(move || run(&receiver, &sender, mark.as_ref()))?;
        Ok(Syncer { tasks: Some(tasks), progress, thread: Some(thread) })
    }

    fn ask(&self, task: Task) {
        if let Some(tasks) = &self.tasks {
            // The thread ends only with this value.
            let _ended = tasks.send(task);
        }
    }

    /// Syncs a file that has everything up to `end`.
    pub fn sync(&self, file: &Arc<SegmentFile>, end: Position) {
        self.ask(Task::Sync { file: file.clone(), end, asked: Instant::now() });
    }

    /// Makes the file of a segment.
    pub fn prepare(&self, number: u64, path: PathBuf) {
        self.ask(Task::Prepare(number, path));
    }

    /// Removes files after everything that was asked for before.
    pub fn remove(&self, paths: Vec<PathBuf>) {
        self.ask(Task::Remove(paths));
    }

    /// The progress of the thread.
    pub fn progress(&self) -> &watch::Receiver<Progress> {
        &self.progress
    }
}

impl Drop for Syncer {
    /// Waits for the tasks that were asked for, so that the next user of the folder finds it at rest. But the disk may be
    /// stuck.
    fn drop(&mut self) {
        self.tasks = None;
        let since = Instant::now();
        let has_ended = || self.thread.as_ref().is_none_or(JoinHandle::is_finished);
        while !has_ended() && since.elapsed() < END_TIMEOUT {
            thread::sleep(Duration::from_millis(1));
        }
    }
}

fn run(tasks: &mpsc::Receiver<Task>, progress: &watch::Sender<Progress>, mark: Option<&SyncedMark>) {
    // Segments to be removed, the oldest first.
    let mut old = VecDeque::new();
    let mut next = tasks.recv().ok();
    while let Some(task) = next.take() {
        match task {
            Task::Sync { file, mut end, mut asked } => {
                // Later requests for the same file are satisfied together.
                while let Ok(later) = tasks.try_recv() {
                    match later {
                        Task::Sync { file: same, end: later_end, asked: later }
                            if Arc::ptr_eq(&same, &file) =>
                        {
                            (end, asked) = (later_end, later);
                        }
                        other => {
                            next = Some(other);
                            break;
                        }
                    }
                }
                sync(&file, end, asked, progress, mark);
            }
            Task::Prepare(number, path) => {
                let made = segments::prepare(&path);
                progress.send_modify(|progress| {
                    progress.files_answered += 1;
                    match made {
                        Ok(file) => {
                            (progress.prepared, progress.no_room) = (Some((number, Arc::new(file))), None)
                        }
                        Err(error) => progress.no_room = Some(error.to_string().into()),
                    }
                });
            }
            // What replaces them may not be on the disk.
            Task::Remove(_) if progress.borrow().failure.is_some() => {}
            Task::Remove(paths) => {
                old.extend(paths);
                remove(&mut old);
            }
        }
        if next.is_none() {
            next = tasks.recv().ok();
        }
    }
}

/// Removes old segments. If one can't be removed, later ones stay, too: the journal must not have a gap.
fn remove(old: &mut VecDeque<PathBuf>) {
    while let Some(path) = old.front() {
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                let path = path.display();
                tracing::warn!(%path, %error, "cannot remove an old segment of the journal; trying again with the next one");
                return;
            }
            _ => drop(old.pop_front()),
        }
    }
}

fn sync(
    file: &SegmentFile,
    end: Position,
    asked: Instant,
    progress: &watch::Sender<Progress>,
    mark: Option<&SyncedMark>,
) {
    if progress.borrow().failure.is_some() {
        // After a failed sync, the system may have dropped the data, and report success the next time.
        return;
    }
    let started = Instant::now();
    let result = file.sync();
    if let (Ok(()), Some(mark)) = (&result, mark) {
        mark.advance(end);
    }
    progress.send_modify(|progress| match result {
        Ok(()) => {
            progress.synced = end;
            progress.as_of = asked;
            progress.took_us = started.elapsed().as_micros() as u64;
        }
        Err(error) => progress.failure = Some(error.to_string().into()),
    });
}
