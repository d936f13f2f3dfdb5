//! Reads the journal at the start of a node.

use super::folder::{Folder, FolderError, failed};
use super::place::Past;
use super::segments::{self, Segment};
use super::synced_mark::SyncedMark;
use crate::engine::journal::frame::{SEGMENT_HEAD_BYTES, SegmentFault};
use crate::engine::journal::{Frame, Position, SegmentHead};
use bytes::Bytes;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Frames are passed on when they have this many bytes together.
const BATCH_BYTES: usize = 1 << 20;

/// The items of a frame, and the position of the frame.
pub type PlacedItems = (Position, Bytes);

/// The segments on disk, and the end of the journal.
#[derive(Debug)]
pub struct Found {
    /// The segments in use.
    pub segments: Vec<Segment>,
    /// The position after the last complete frame.
    pub end: Position,
    /// The number of the next segment.
    pub next: u64,
    /// Bytes at the end that were not written completely, before the machine lost power or the process was killed.
    pub torn_bytes: u64,
    /// Bytes that were skipped, as they are damaged.
    pub damaged_bytes: u64,
}

/// A segment while it is being read.
struct Reading {
    path: PathBuf,
    base: Position,
    bytes: Bytes,
    /// The offset of the next frame.
    at: usize,
}

impl Reading {
    fn position(&self) -> Position {
        self.base.after(self.at)
    }

    /// Passes damaged bytes, up to a frame that was written when all before `synced` was on the disk. Returns their number,
    /// or `None` if no valid frame follows.
    fn skip_damage(&mut self, folder: &Folder, synced: Position) -> Option<usize> {
        let (rest, at) = (&self.bytes[self.at..], self.position());
        let skipped = Frame::after_damage(rest, written(rest) as usize, folder.store(), at, synced)?;
        self.at += skipped;
        Some(skipped)
    }
}

/// Where the journal ends, as far as it is known.
struct End {
    path: PathBuf,
    /// The offset in that file.
    at: usize,
    position: Position,
}

impl End {
    fn damage(&self, reason: &str) -> FolderError {
        FolderError::Journal { path: self.path.clone(), at: self.at as u64, reason: reason.to_owned() }
    }

    /// Checks that nothing is missing here that was once on the disk: a later frame would say so. `later` are bytes that
    /// follow, and begin at this position.
    fn check(&self, folder: &Folder, later: &[u8], mut at: Position) -> Result<(), FolderError> {
        // Only a power cut leaves gaps in unsynced bytes. Without one, any later frame shows damage.
        let Past { is_same_boot, is_copy, .. } = *folder.past();
        let synced_min = if is_same_boot && !is_copy { Position(0) } else { self.position.after(1) };
        let mut rest = later;
        while let Ok(frame) = Frame::read(rest, folder.store(), at) {
            if frame.synced >= synced_min {
                return Err(self.damage("what follows was written after it"));
            }
            (rest, at) = (&rest[frame.len()..], at.after(frame.len()));
        }
        match Frame::after_damage(rest, written(rest) as usize, folder.store(), at, synced_min) {
            Some(_) => Err(self.damage("a checksum is wrong")),
            None => Ok(()),
        }
    }

    /// Checks that the journal, which ends here, was not longer at its last sync, and prepares its cut at `cut`. Returns the
    /// number of missing bytes if it `skips_damage`.
    fn check_mark(&self, folder: &Folder, skips_damage: bool, cut: Position) -> Result<u64, FolderError> {
        let Some(mark) = SyncedMark::open(folder) else { return Ok(0) };
        // The files of a running node are copied at different times.
        let synced = mark.get().filter(|_| !folder.past().is_copy).unwrap_or_default();
        let missing_bytes = synced.0.saturating_sub(self.position.0);
        if missing_bytes > 0 && !skips_damage {
            return Err(self.damage(&format!("{missing_bytes} bytes that were on the disk are missing")));
        }
        mark.cut(cut).map_err(failed(folder.path(), "write"))?;
        Ok(missing_bytes)
    }
}

/// Reads all segments, and passes their frames on in batches: only complete operations, in order. Bytes behind the last
/// complete operation are cut off. If it `skips_damage`, it passes damaged bytes before that, too.
///
/// # Errors
/// The journal is damaged before its end, or can't be read.
pub fn read(
    folder: &Folder,
    skips_damage: bool,
    mut pass_on: impl FnMut(Vec<PlacedItems>),
) -> Result<Found, FolderError> {
    let numbers = segments::numbers(folder)?;
    if numbers.is_empty() && folder.past().was_used {
        return Err(FolderError::NoJournal(folder.journal()));
    }
    let next = numbers.last().map_or(1, |last| last + 1);
    let end = Position::default();
    let mut found = Found { segments: Vec::new(), end, next, torn_bytes: 0, damaged_bytes: 0 };
    let mut batch = Batch::default();
    // Everything before this was on the disk when the last frames were written.
    let mut synced = Position::default();
    // Where the last segment ends, with the bytes that follow there.
    let mut last: Option<(End, Bytes)> = None;
    let mut has_ended = false;
    let mut unused = Vec::new();
    for (index, &number) in numbers.iter().enumerate() {
        let path = segments::path_of(&folder.journal(), number);
        let bytes = Bytes::from(fs::read(&path).map_err(failed(&path, "read"))?);
        let head = head_of(folder, &path, &bytes, number)?;
        let mut base = head.map(|head| head.base);
        if base.is_none() && skips_damage && written(&bytes) > SEGMENT_HEAD_BYTES as u64 {
            found.damaged_bytes += SEGMENT_HEAD_BYTES as u64;
            base = Some(base_without_head(folder, numbers.get(index + 1), bytes.len()).unwrap_or(found.end));
        }
        let Some(base) = base else {
            // Made ahead and never used, or the machine lost power before its head was on the disk.
            let used = written(&bytes);
            let end = End { path: path.clone(), at: 0, position: found.end };
            if used > 0 && found.segments.is_empty() && number > 1 {
                return Err(end.damage("it has no valid head"));
            }
            let frames = bytes.get(SEGMENT_HEAD_BYTES..).unwrap_or_default();
            end.check(folder, frames, found.end.after(SEGMENT_HEAD_BYTES))?;
            found.torn_bytes += used;
            last.get_or_insert((end, Bytes::new()));
            unused.push(path);
            continue;
        };
        let mut reading = Reading { path, base, bytes, at: SEGMENT_HEAD_BYTES };
        if let Some((end, _)) = &last
            && !skips_damage
            && (has_ended || base != found.end)
        {
            // This segment reached the disk, and what comes before it did not.
            end.check(folder, &reading.bytes[reading.at..], reading.position())?;
            has_ended = true;
            found.torn_bytes += written(&reading.bytes);
            unused.push(reading.path);
            continue;
        }
        if last.is_some() {
            found.damaged_bytes += base.0.saturating_sub(found.end.0);
        }
        found.end = base.after(SEGMENT_HEAD_BYTES);
        found.segments.push(Segment { path: reading.path.clone(), number, base });
        loop {
            let Ok(frame) = Frame::read(&reading.bytes[reading.at..], folder.store(), reading.position())
            else {
                let Some(skipped) = skips_damage.then(|| reading.skip_damage(folder, synced)).flatten()
                else {
                    break;
                };
                found.damaged_bytes += skipped as u64;
                continue;
            };
            synced = synced.max(frame.synced);
            batch.take(
                (reading.position(), reading.bytes.slice_ref(frame.items)),
                frame.goes_on,
                &mut pass_on,
            );
            reading.at += frame.len();
            if !frame.goes_on {
                found.end = reading.position();
            }
        }
        let end = End { path: reading.path.clone(), at: reading.at, position: reading.position() };
        last = Some((end, reading.bytes.slice(reading.at..)));
    }
    if let Some((end, rest)) = &last {
        if !skips_damage {
            end.check(folder, rest, end.position)?;
        }
        found.torn_bytes += written(rest);
        found.damaged_bytes += end.check_mark(folder, skips_damage, found.end)?;
    }
    for path in unused {
        fs::remove_file(&path).map_err(failed(&path, "remove"))?;
    }
    settle(&found, synced)?;
    batch.finish(&mut pass_on);
    Ok(found)
}

/// Where a segment of this length begins, by the head of the next one.
fn base_without_head(folder: &Folder, next: Option<&u64>, len: usize) -> Option<Position> {
    let file = File::open(segments::path_of(&folder.journal(), *next?)).ok()?;
    let mut head = [0; SEGMENT_HEAD_BYTES];
    file.read_exact_at(&mut head, 0).ok()?;
    let next = SegmentHead::decode(&head).ok()?;
    Some(Position(next.base.0.checked_sub(len as u64)?))
}

/// The head of a segment; `None` if it has none.
fn head_of(
    folder: &Folder,
    path: &Path,
    bytes: &[u8],
    number: u64,
) -> Result<Option<SegmentHead>, FolderError> {
    let head = match SegmentHead::decode(bytes) {
        Ok(head) => head,
        Err(SegmentFault::Damaged) => return Ok(None),
        Err(fault) => return Err(FolderError::NewerJournal { path: path.to_owned(), fault }),
    };
    if head.store != folder.store() || head.number != number {
        let reason = "it is of another data folder, or was renamed".to_owned();
        return Err(FolderError::Journal { path: path.to_owned(), at: 0, reason });
    }
    Ok(Some(head))
}

/// Cuts off what follows the last complete operation: its room is free, and the next segment continues there. From now on,
/// everything that was read counts as being on the disk. So what may be in the system's memory only is written again, as
/// after a failed sync the system would not write it by itself.
fn settle(found: &Found, synced: Position) -> Result<(), FolderError> {
    let ends = found.segments.iter().skip(1).map(|next| next.base).chain([found.end]);
    for (Segment { path, base, .. }, end) in found.segments.iter().zip(ends) {
        if end <= synced && end != found.end {
            continue;
        }
        let write = || -> io::Result<()> {
            let file = File::options().read(true).write(true).open(path)?;
            let from = synced.0.clamp(base.0, end.0) - base.0;
            let mut bytes = vec![0; (end.0 - base.0 - from) as usize];
            file.read_exact_at(&mut bytes, from)?;
            file.write_all_at(&bytes, from)?;
            file.set_len(end.0 - base.0)?;
            file.sync_all()
        };
        write().map_err(failed(path, "write"))?;
    }
    Ok(())
}

/// The length of these bytes without the zeros at the end, where nothing was written.
fn written(bytes: &[u8]) -> u64 {
    const ZEROS: [u8; 4_096] = [0; 4_096];
    // Segments are made in their full size, and most of the last one may be unused.
    let unused = bytes.rchunks(ZEROS.len()).take_while(|&chunk| *chunk == ZEROS[..chunk.len()]);
    let used = &bytes[..bytes.len() - unused.map(<[u8]>::len).sum::<usize>()];
    used.iter().rposition(|&byte| byte != 0).map_or(0, |last| last as u64 + 1)
}

/// Frames to pass on.
#[derive(Default)]
struct Batch {
    frames: Vec<PlacedItems>,
    bytes: usize,
    /// How many of them are complete operations.
    complete: usize,
}

impl Batch {
    fn take(&mut self, frame: PlacedItems, goes_on: bool, pass_on: &mut impl FnMut(Vec<PlacedItems>)) {
        self.bytes += frame.1.len();
        self.frames.push(frame);
        if !goes_on {
            self.complete = self.frames.len();
            if self.bytes >= BATCH_BYTES {
                self.finish(pass_on);
            }
        }
    }

    fn finish(&mut self, pass_on: &mut impl FnMut(Vec<PlacedItems>)) {
        let Batch { mut frames, complete, .. } = std::mem::take(self);
        frames.truncate(complete);
        if !frames.is_empty() {
            pass_on(frames);
        }
    }
}
