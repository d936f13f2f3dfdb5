//! Data that is set aside: the journal as it was when the node gave way to another incarnation of its cluster.
//!
//! Each set is a directory `aside/NAME` in the data directory. It has hard links to the segments, and a description that
//! says which segments belong to it and where it ends: the node goes on writing to the last one. No data is copied. Where
//! the file system has no hard links, a segment stays in the journal and is moved to the set when compaction has replaced it.
//!
//! The description is written last and removed first, so a directory without one is a leftover of a crash. A set has no file
//! `store`, so no node starts on it and changes the files that it shares with the journal.

use super::folder::{FolderError, JOURNAL, failed};
use super::reading::Source;
use super::segments::{self, Segment};
use crate::engine::journal::{Position, StoreId};
use crate::engine::node::GivingWay;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// The most sets that are kept.
pub const SETS_MAX: usize = 4;
/// Older sets are given up while all of them take more than one part in this many of the disk.
pub const DISK_PARTS: u64 = 4;

const ASIDE: &str = "aside";
const DESCRIPTION: &str = "aside.json";
const NEW_DESCRIPTION: &str = "aside.new";

/// The contents of the file that describes a set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Description {
    reason: String,
    keys: u64,
    unix_s: u64,
    incarnation: u64,
    store: u64,
    /// The numbers of the segments, in order.
    segments: Vec<u64>,
    /// The positions at which the data begins and ends.
    base: u64,
    end: u64,
}

/// One set of data that was set aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Set {
    path: PathBuf,
    description: Description,
}

impl Set {
    /// Reads the description in a directory; `None` if it has none.
    ///
    /// # Errors
    /// The description can't be read, or is damaged.
    pub fn open(path: &Path) -> Result<Option<Set>, FolderError> {
        let file = path.join(DESCRIPTION);
        let text = match fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text.map_err(failed(&file, "read"))?,
        };
        let description = serde_json::from_slice(&text)
            .map_err(|error| FolderError::Damaged { path: file, reason: error.to_string() })?;
        Ok(Some(Set { path: path.to_owned(), description }))
    }

    /// Its directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Why the node gave way.
    pub fn reason(&self) -> &str {
        &self.description.reason
    }

    /// How many keys the node held.
    pub fn keys(&self) -> u64 {
        self.description.keys
    }

    /// When it was set aside, in seconds since 1970.
    pub fn unix_s(&self) -> u64 {
        self.description.unix_s
    }

    /// The length of its journal.
    pub fn bytes(&self) -> u64 {
        self.description.end.saturating_sub(self.description.base)
    }

    /// Its journal, for reading. The node may be running.
    pub fn source(&self) -> Source {
        // A segment without a link moves from the journal to a set, so it is found in this order even while it moves.
        let mut directories = vec![self.path.clone()];
        let own = self.path.canonicalize().unwrap_or_default();
        if let Some(data) = own.parent().filter(|parent| parent.ends_with(ASIDE)).and_then(Path::parent) {
            directories.push(data.join(JOURNAL));
            directories.extend(directories_in(data));
            directories.push(self.path.clone());
        }
        let Description { ref segments, store, end, .. } = self.description;
        let (numbers, store, end) = (segments.clone(), StoreId(store), Position(end));
        Source { directories, numbers, store, may_have_gaps: true, reached: end, until: Some(end) }
    }
}

/// The directories of the sets in a data directory, including incomplete ones.
fn directories_in(data: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(data.join(ASIDE)).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}

/// Removes a set.
///
/// # Errors
/// The system's.
pub fn discard(path: &Path) -> io::Result<()> {
    let _may_be_missing = fs::remove_file(path.join(DESCRIPTION));
    fs::remove_dir_all(path)
}

/// The sets in the data directory of a node.
#[derive(Debug)]
pub(super) struct Aside {
    data: PathBuf,
    /// The oldest comes first.
    sets: VecDeque<Set>,
    /// The position before which the journal was last set aside.
    end: Position,
}

impl Aside {
    /// Finds the sets of a store whose journal has this end, and removes what a crash has left of others.
    pub fn open(data: &Path, store: StoreId, end: Position) -> Aside {
        let mut sets = Vec::new();
        for path in directories_in(data) {
            let is_ours = path.file_name().and_then(|name| name.to_str()?.parse::<u64>().ok()).is_some();
            match Set::open(&path) {
                Ok(Some(set)) if set.description.store == store.0 => sets.push(set),
                Ok(None) if is_ours => drop(discard(&path)),
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(%error, "data that was set aside is ignored, and stays on the disk")
                }
            }
        }
        sets.sort_by_key(|set| set.description.end);
        // After a power cut, the journal may end before the newest set does.
        let end = end.min(Position(sets.last().map_or(0, |set| set.description.end)));
        Aside { data: data.to_owned(), sets: sets.into(), end }
    }

    /// The sets, the oldest first.
    pub fn sets(&self) -> &VecDeque<Set> {
        &self.sets
    }

    /// The position before which the journal is also in a set.
    pub fn end(&self) -> Position {
        self.end.min(Position(self.sets.back().map_or(0, |set| set.description.end)))
    }

    /// Bytes of all sets. Those that several sets share count once.
    pub fn bytes(&self) -> u64 {
        let (mut bytes, mut counted_until) = (0, 0);
        for Set { description, .. } in &self.sets {
            bytes += description.end.saturating_sub(description.base.max(counted_until));
            counted_until = description.end;
        }
        bytes
    }

    /// The directory to which a segment has to be moved when the journal no longer needs it. That is the newest set that
    /// includes it, because older ones are given up first.
    pub fn lacking(&self, number: u64) -> Option<&Path> {
        let includes = |set: &&Set| set.description.segments.binary_search(&number).is_ok();
        let set = self.sets.iter().rev().find(includes)?;
        (!segments::path_of(&set.path, number).exists()).then_some(&set.path)
    }

    /// Sets the journal aside, which consists of these segments and has this end. `link` makes a hard link.
    ///
    /// # Errors
    /// The system's. Nothing is set aside then.
    pub fn add(
        &mut self,
        why: &GivingWay,
        (store, segments, end): (StoreId, &VecDeque<Segment>, Position),
        link: impl Fn(&Path, &Path) -> io::Result<()>,
    ) -> io::Result<Set> {
        let description = Description {
            reason: why.reason.to_owned(),
            keys: why.keys,
            unix_s: UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(),
            incarnation: why.former.0,
            store: store.0,
            segments: segments.iter().map(|segment| segment.number).collect(),
            base: segments.front().map_or(end, |first| first.base).0,
            end: end.0,
        };
        let parent = self.data.join(ASIDE);
        let mut name = description.unix_s;
        while parent.join(name.to_string()).exists() {
            name += 1;
        }
        let path = parent.join(name.to_string());
        let write = || -> io::Result<()> {
            DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
            for segment in segments {
                let _moved_later = link(&segment.path, &segments::path_of(&path, segment.number));
            }
            let new_path = path.join(NEW_DESCRIPTION);
            let mut file = File::options().write(true).create_new(true).mode(0o600).open(&new_path)?;
            file.write_all(&serde_json::to_vec(&description)?)?;
            file.sync_all()?;
            fs::rename(&new_path, path.join(DESCRIPTION))?;
            [&path, &parent, &self.data].into_iter().try_for_each(|changed| File::open(changed)?.sync_all())
        };
        write().inspect_err(|_| drop(discard(&path)))?;
        let set = Set { path, description };
        self.sets.push_back(set.clone());
        self.end = end;
        Ok(set)
    }

    /// Whether there are more sets than the bounds allow on a disk of this size. The newest one may have any size.
    pub fn exceeds_bounds(&self, disk_bytes: Option<u64>) -> bool {
        let is_large = disk_bytes.is_some_and(|disk_bytes| self.bytes() > disk_bytes / DISK_PARTS);
        self.sets.len() > SETS_MAX || (self.sets.len() > 1 && is_large)
    }

    /// Takes the oldest set off the list. The caller [discards](discard) it.
    pub fn take_oldest(&mut self) -> Option<Set> {
        self.sets.pop_front()
    }

    /// Takes the sets off the list that an operator has deleted.
    pub fn forget_deleted(&mut self) {
        self.sets.retain(|set| !matches!(set.path.join(DESCRIPTION).try_exists(), Ok(false)));
    }
}
