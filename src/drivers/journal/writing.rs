//! Appends the changes of the engine to the journal, before any reply to it leaves.

use super::SyncPolicy;
use super::compaction::{Compaction, CompactionStatus};
use super::disk::{self, DiskRoom};
use super::folder::{Folder, FolderError, failed};
use super::reading::Found;
use super::segment_file::SegmentFile;
use super::segments::{self, SEGMENT_BYTES, Segment};
use super::synced_mark::SyncedMark;
use super::syncing::{Progress, Syncer};
use crate::engine::ids::{Incarnation, Level};
use crate::engine::journal::frame::SEGMENT_HEAD_BYTES;
use crate::engine::journal::{Position, SegmentHead};
use crate::engine::node::Engine;
use crate::engine::time::Now;
use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Partitions are written again in steps of this size: other requests wait meanwhile.
const STEP_BYTES: u64 = 64 << 10;
/// Smaller steps aren't worth it.
const STEP_BYTES_MIN: u64 = 16 << 10;
/// The journal may be this much longer than the live data before partitions are written again.
const SLACK_BYTES: u64 = 128 << 20;
/// What writing all partitions again takes beside their entries.
const HEADS_BYTES: u64 = 4 << 20;
/// Room for records that learners have received, beside twice the live data.
const RECEIVED_BYTES_MAX: u64 = 1 << 30;
/// With [`SyncPolicy::EverySecond`], no write is acknowledged while an earlier one has waited longer than this for the
/// disk.
const UNSYNCED_MAX: Duration = Duration::from_secs(2);
/// The other nodes are told that this one's disk falls behind when a write has waited longer than this.
const LATE_FROM: Duration = Duration::from_millis(1_500);
/// How often that is looked at.
const LOOK_EVERY_US: u64 = 100_000;

/// The journal, while the node runs.
#[derive(Debug)]
pub struct Journal {
    folder: Folder,
    policy: SyncPolicy,
    syncer: Syncer,
    /// The segments in use. The last one is written to.
    segments: VecDeque<Segment>,
    file: Arc<SegmentFile>,
    /// The level in its head.
    level: Level,
    /// Whether there was no room for all of it when it was made: the next one takes its place as soon as there is.
    is_small: bool,
    /// The number of the next segment. Its file is made as soon as the present one is in use: so a full disk is noticed
    /// while there is room for commands that free some.
    next: u64,
    /// How many files were asked for.
    files_asked: u64,
    end: Position,
    /// The position up to which a sync was asked for.
    asked: Position,
    /// The end when a frame was last written after everything before it was synced. Only such a frame proves that.
    noted: Position,
    /// When the oldest data was written that was not on the disk then.
    unsynced_since: Instant,
    /// Whether the disk falls behind.
    is_late: bool,
    /// Whether it does, and the disks of other nodes have each write soon.
    others_keep_up: bool,
    /// When that was last looked at.
    looked_us: u64,
    /// Bytes of partitions to write again.
    owed_bytes: u64,
    compaction: Compaction,
    /// Segments before this position are damaged: everything in them is written again, and then they are removed.
    damaged_before: Option<Position>,
    /// Why nothing can be written any more.
    failure: Option<Arc<str>>,
}

/// Figures for people and monitoring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalStatus {
    /// The data folder.
    pub path: PathBuf,
    /// When data is synced.
    pub policy: SyncPolicy,
    /// Bytes of all segments.
    pub bytes: u64,
    /// Bytes that are not known to be on the disk.
    pub unsynced_bytes: u64,
    /// How long the oldest of them may have waited, in milliseconds.
    pub unsynced_ms: u64,
    /// How long ago the last sync was, in milliseconds: everything written before it is on the disk.
    pub synced_ms: u64,
    /// How long the last sync took, in microseconds.
    pub sync_us: u64,
    /// Figures about compaction.
    pub compaction: CompactionStatus,
    /// The room on the disk, if the system says.
    pub disk: Option<DiskRoom>,
    /// Whether someone has deleted the folder.
    pub is_removed: bool,
    /// Why nothing can be written any more.
    pub failure: Option<Arc<str>>,
    /// Why there is no room for the next segment.
    pub no_room: Option<Arc<str>>,
}

impl Journal {
    /// Continues the journal of a folder after the segments found there. `level` is that of the cluster.
    ///
    /// # Errors
    /// If no segment can be made.
    pub fn start(
        folder: Folder,
        found: Found,
        policy: SyncPolicy,
        level: Level,
    ) -> Result<Journal, FolderError> {
        let Found { segments, end, next, damaged_bytes, .. } = found;
        let path = segments::path_of(&folder.journal(), next);
        let head = SegmentHead { level, store: folder.store(), number: next, base: end };
        let mut is_small = false;
        let mut make = || -> io::Result<SegmentFile> {
            let file = match segments::prepare(&path) {
                // A node must start on a full disk: its users may want to delete something.
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                    is_small = true;
                    SegmentFile::new(segments::create(&path)?)
                }
                made => made?,
            };
            segments::write_head(&file, &head)?;
            Ok(file)
        };
        let file = Arc::new(make().map_err(failed(&path, "write"))?);
        let syncer =
            Syncer::start(end, SyncedMark::open(&folder)).map_err(failed(&path, "start a thread to sync"))?;
        let mut segments = VecDeque::from(segments);
        segments.push_back(Segment { path, number: next, base: end });
        let mut journal = Journal {
            folder,
            policy,
            syncer,
            segments,
            file,
            level,
            is_small,
            next: next + 1,
            files_asked: 0,
            end: end.after(SEGMENT_HEAD_BYTES),
            asked: end,
            noted: end,
            unsynced_since: Instant::now(),
            is_late: false,
            others_keep_up: false,
            looked_us: 0,
            owed_bytes: 0,
            compaction: Compaction::default(),
            damaged_before: (damaged_bytes > 0).then_some(end),
            failure: None,
        };
        journal.prepare_next();
        Ok(journal)
    }

    /// The folder.
    pub fn folder(&self) -> &Folder {
        &self.folder
    }

    /// Writes the changes of the engine since the last call. Returns the position that a reply to it has to wait for, if
    /// it has to wait.
    #[inline]
    pub fn write(&mut self, engine: &mut Engine, now: Now) -> Option<Position> {
        let has_written = engine.unwritten().is_some();
        if has_written {
            self.append(engine, now);
        }
        self.owes(has_written)
    }

    /// The position that replies have to wait for: to writes, or to anything.
    pub fn owes(&self, is_write: bool) -> Option<Position> {
        let progress = self.syncer.progress().borrow();
        let is_behind = || progress.synced < self.end;
        let has_failed = self.failure.is_some() || progress.failure.is_some();
        let waits = match self.policy {
            SyncPolicy::Always => has_failed || is_behind(),
            _ if has_failed => is_write,
            SyncPolicy::EverySecond => {
                is_write && !self.others_keep_up && is_behind() && self.unsynced_for(&progress) > UNSYNCED_MAX
            }
            SyncPolicy::Never => false,
        };
        waits.then_some(self.end)
    }

    #[inline(never)]
    fn append(&mut self, engine: &mut Engine, now: Now) {
        let before = self.end;
        self.write_buffers(engine);
        if self.failure.is_some() {
            return;
        }
        if now.mono_us >= self.looked_us + LOOK_EVERY_US {
            self.look_at_disk(engine, now);
        }
        let is_full = self.is_full();
        engine.set_disk_full(is_full);
        if !is_full {
            self.owed_bytes += (self.end.0 - before.0) * self.pace(engine);
            if self.owed_bytes >= STEP_BYTES_MIN {
                let step = self.owed_bytes.min(STEP_BYTES);
                self.owed_bytes -= step;
                self.step(engine, step);
            }
        }
        self.change_segment(engine, now);
        if self.policy == SyncPolicy::Always {
            self.sync();
        }
    }

    /// Tells the other nodes whether they may rely on this one's disk.
    fn look_at_disk(&mut self, engine: &mut Engine, now: Now) {
        self.looked_us = now.mono_us;
        let is_late = {
            let progress = self.syncer.progress().borrow();
            self.unsynced_for(&progress) > LATE_FROM
        };
        if std::mem::replace(&mut self.is_late, is_late) != is_late && self.syncs() {
            match is_late {
                true => tracing::warn!(
                    "the disk with the data folder falls behind: with --sync everysec, writes don't wait for it while other \
                     nodes' disks have them"
                ),
                false => tracing::info!("the disk with the data folder has caught up"),
            }
        }
        self.others_keep_up = engine.set_disk_late(is_late || !self.syncs());
    }

    /// How long the oldest data has waited that is not on the disk.
    fn unsynced_for(&self, progress: &Progress) -> Duration {
        match progress.synced < self.end {
            true => self.unsynced_since.max(progress.as_of).elapsed(),
            false => Duration::ZERO,
        }
    }

    fn write_buffers(&mut self, engine: &mut Engine) {
        let (synced, has_failed) = {
            let progress = self.syncer.progress().borrow();
            (progress.synced, progress.failure.is_some())
        };
        if has_failed {
            self.failure = self.failure();
        }
        if synced >= self.end {
            self.unsynced_since = Instant::now();
        }
        let base = self.segments.back().map_or(0, |segment| segment.base.0);
        while let Some(buffer) = engine.unwritten() {
            if self.failure.is_none() {
                let bytes = buffer.seal(self.folder.store(), self.end, synced);
                match self.file.write(bytes, self.end.0 - base) {
                    Ok(()) => self.end = self.end.after(bytes.len()),
                    Err(error) => self.failure = Some(error.to_string().into()),
                }
            }
            buffer.clear();
        }
    }

    /// Bytes that all segments have beside the live data.
    fn surplus(&self, engine: &Engine) -> u64 {
        self.bytes().saturating_sub(engine.bytes_used())
    }

    /// Bytes of partitions to write again for each byte that clients write.
    fn pace(&self, engine: &Engine) -> u64 {
        let enough = engine.bytes_used() + SLACK_BYTES;
        match self.surplus(engine) {
            ..SLACK_BYTES => 0,
            surplus if surplus <= enough => 1,
            surplus if surplus <= 2 * enough => 2,
            _ => 4,
        }
    }

    /// Bytes of all segments.
    fn bytes(&self) -> u64 {
        self.end.0 - self.segments.front().map_or(0, |segment| segment.base.0)
    }

    fn in_segment(&self) -> u64 {
        self.end.0 - self.segments.back().map_or(0, |segment| segment.base.0)
    }

    /// Whether data is synced, except by the system.
    pub fn syncs(&self) -> bool {
        self.policy != SyncPolicy::Never
    }

    /// Whether there is no room for the next segment.
    pub fn is_full(&self) -> bool {
        self.syncer.progress().borrow().no_room.is_some()
    }

    /// Has the file of the next segment made, unless that is being done.
    fn prepare_next(&mut self) {
        if self.syncer.progress().borrow().files_answered == self.files_asked {
            self.files_asked += 1;
            self.syncer.prepare(self.next, segments::path_of(&self.folder.journal(), self.next));
        }
    }

    /// Goes over to the next segment, if it is time for that and its file is there.
    fn change_segment(&mut self, engine: &mut Engine, now: Now) {
        let table = engine.table();
        let level = if table.incarnation == Incarnation(0) { self.level } else { table.level };
        if self.in_segment() < SEGMENT_BYTES && !self.is_small && level == self.level {
            return;
        }
        let prepared = self.syncer.progress().borrow().prepared.clone();
        let Some((number, file)) = prepared.filter(|(number, _)| *number == self.next) else { return };
        let head = SegmentHead { level, store: self.folder.store(), number, base: self.end };
        if let Err(error) = segments::write_head(&file, &head) {
            self.failure = Some(error.to_string().into());
            return;
        }
        self.syncer.sync(&self.file, self.end);
        (self.file, self.level, self.is_small) = (file, level, false);
        let path = segments::path_of(&self.folder.journal(), number);
        self.segments.push_back(Segment { path, number, base: self.end });
        self.end = self.end.after(SEGMENT_HEAD_BYTES);
        self.next += 1;
        self.prepare_next();
        engine.begin_segment(now);
        self.note_beginning(engine);
    }

    /// Notes which segments there are, so that a missing one is noticed at the next start.
    pub fn note_beginning(&mut self, engine: &mut Engine) {
        if let Some(first) = self.segments.front() {
            engine.journal_removed(first.base);
        }
        self.write_buffers(engine);
    }

    /// Removes the segments that are no longer needed, once everything written so far is on the disk.
    fn drop_segments(&mut self, engine: &mut Engine) {
        let needed_from = engine.needed_from();
        let mut paths = Vec::new();
        while let [_, second, ..] = self.segments.make_contiguous()
            && second.base <= needed_from
        {
            paths.extend(self.segments.pop_front().map(|segment| segment.path));
        }
        let is_after = |end: &mut Position| self.segments.front().is_some_and(|first| first.base >= *end);
        if self.damaged_before.take_if(is_after).is_some() {
            tracing::info!("everything in the data folder is written again: its damaged parts are gone");
        }
        if !paths.is_empty() {
            self.note_beginning(engine);
            self.syncer.sync(&self.file, self.end);
            self.syncer.remove(paths);
        }
    }

    /// Housekeeping, once a second. Returns whether the disk is full.
    pub fn tick(&mut self, engine: &mut Engine, now: Now) -> bool {
        if self.failure().is_some() {
            return false;
        }
        if self.policy != SyncPolicy::Never {
            self.sync();
        }
        let synced = self.syncer.progress().borrow().synced;
        if synced >= self.end && self.noted < self.end {
            engine.journal_mark(now);
            self.write_buffers(engine);
            self.noted = self.end;
        }
        self.look_at_disk(engine, now);
        self.drop_segments(engine);
        let is_full = self.is_full();
        if is_full {
            self.prepare_next();
        }
        let is_long = self.surplus(engine) > 2 * engine.bytes_used() + RECEIVED_BYTES_MAX;
        if (is_full || is_long) && engine.needs_segments() {
            engine.let_segments_go();
            self.write_buffers(engine);
        }
        engine.set_disk_full(is_full);
        is_full
    }

    /// Whether to write partitions again though clients write little: there is far more than the live data, or the disk
    /// is full and the live data still fits into this segment.
    pub fn wants_rewriting(&self, engine: &Engine) -> bool {
        let live_bytes = engine.bytes_used() + engine.bytes_used() / 4 + HEADS_BYTES;
        self.failure.is_none()
            && self.segments.len() > 1
            && match self.is_full() {
                true => self.in_segment() + live_bytes < SEGMENT_BYTES,
                false => self.damaged_before.is_some() || self.surplus(engine) > live_bytes + SLACK_BYTES,
            }
            && !engine.needs_segments()
    }

    /// Writes a part of a partition again.
    pub fn rewrite(&mut self, engine: &mut Engine, now: Now) {
        self.step(engine, STEP_BYTES);
        self.change_segment(engine, now);
    }

    /// Writes about this many bytes of a partition again.
    fn step(&mut self, engine: &mut Engine, bytes: u64) {
        // Copies that came from other nodes are written first, and for the first time.
        let compacts = !engine.has_unsaved();
        let before = engine.unwritten_bytes();
        engine.rewrite(self.end, bytes as usize);
        let rewritten = engine.unwritten_bytes().saturating_sub(before);
        if compacts {
            self.compaction.count(rewritten as u64, Instant::now());
        }
        self.write_buffers(engine);
    }

    /// Syncs all written frames, unless that was asked for already.
    pub fn sync(&mut self) {
        if self.asked < self.end {
            self.asked = self.end;
            self.syncer.sync(&self.file, self.end);
        }
    }

    /// The position after everything written.
    pub fn end(&self) -> Position {
        self.end
    }

    /// The progress of the thread that syncs.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.syncer.progress().clone()
    }

    /// Why nothing can be written any more.
    pub fn failure(&self) -> Option<Arc<str>> {
        self.failure.clone().or_else(|| self.syncer.progress().borrow().failure.clone())
    }

    /// Whether someone has deleted the segment that is being written.
    pub fn is_removed(&self) -> bool {
        self.file.is_removed()
    }

    /// Figures for people and monitoring.
    pub fn status(&self) -> JournalStatus {
        let failure = self.failure();
        let progress = self.syncer.progress().borrow();
        let unsynced_bytes = self.end.0 - progress.synced.0.min(self.end.0);
        JournalStatus {
            path: self.folder.path().to_owned(),
            policy: self.policy,
            bytes: self.bytes(),
            unsynced_bytes,
            unsynced_ms: self.unsynced_for(&progress).as_millis() as u64,
            synced_ms: progress.as_of.elapsed().as_millis() as u64,
            sync_us: progress.took_us,
            compaction: self.compaction.status(Instant::now()),
            disk: disk::room(self.folder.path()),
            is_removed: self.is_removed(),
            failure,
            no_room: progress.no_room.clone(),
        }
    }
}
