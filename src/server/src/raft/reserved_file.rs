//! The file that holds the Raft log. It reserves disk space in advance, so that a full disk does not stop elections and
//! failovers.
//!
//! redb doubles its file whenever it needs more room, so the reservation covers the next doubling. If that space is not
//! available, the file reports that it is [short](Space::Short) of space, and the node stops adding to the catalog. A write
//! that finds no space nevertheless waits for it, because redb cannot continue after a failed write.

use crate::journal::disk::{self, is_full};
use crate::journal::segments::FREE_BYTES_MIN;
use redb::{BackendError, StorageBackend};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// The smallest reservation. The log of a cluster with the default number of partitions needs less than half of it.
const RESERVED_BYTES: u64 = 16 << 20;
/// The largest reservation beyond the end of the file. It holds several snapshots with the largest catalog.
const AHEAD_BYTES_MAX: u64 = 32 << 20;
/// The number of bytes zeroed by one write.
const CLEAR_BYTES: usize = 64 << 10;
/// How often a write that has found no space is tried again.
const RETRY_PERIOD: Duration = Duration::from_millis(50);

/// How much disk space the Raft log has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Space {
    /// The file can grow, or the file system cannot reserve space.
    #[default]
    Ample,
    /// The space for the file's next growth could not be reserved.
    Short,
    /// A write is waiting for space.
    Exhausted,
}

/// A redb storage backend whose file never shrinks, so that it keeps its reserved space. Clones share the file.
#[derive(Clone, Debug)]
pub(super) struct ReservedFile(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    file: File,
    path: PathBuf,
    /// The length that the database has set. The file may be longer.
    len: AtomicU64,
    /// Space is known to be reserved up to this offset.
    reserved_bytes: AtomicU64,
    space: watch::Sender<Space>,
    waits_for_space: Arc<AtomicBool>,
}

impl ReservedFile {
    /// Opens or creates the file. While `waits_for_space` is set, writes block on a full disk instead of failing.
    pub fn open(path: &Path, waits_for_space: Arc<AtomicBool>) -> io::Result<ReservedFile> {
        let file =
            File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        // Wait for the lock, because a node that ran earlier in the same process may still be closing the file.
        file.lock()?;
        let len = file.metadata()?.len();
        if len == 0 {
            // A new log on a full disk could not even take its first write.
            if let Some(error) = allocate(&file, RESERVED_BYTES).err().filter(is_full) {
                return Err(error);
            }
            if let Some(directory) = path.parent() {
                File::open(directory)?.sync_all()?;
            }
        }
        let reserved_file = ReservedFile(Arc::new(Shared {
            file,
            path: path.to_owned(),
            len: AtomicU64::new(len),
            reserved_bytes: AtomicU64::new(0),
            space: watch::Sender::default(),
            waits_for_space,
        }));
        reserved_file.reserve();
        Ok(reserved_file)
    }

    /// Watches how much space the file has.
    pub fn space(&self) -> watch::Receiver<Space> {
        self.0.space.subscribe()
    }

    /// Reserves the space that is missing, as far as the disk allows. Returns true if none is missing any more.
    pub fn reserve(&self) -> bool {
        let len = self.0.len.load(Ordering::Relaxed);
        // Space that the file does not need yet must not be the last on the disk, because the journal may need it sooner.
        let is_ample = self.reserve_up_to(len.max(RESERVED_BYTES), 0)
            && self.reserve_up_to(len + len.min(AHEAD_BYTES_MAX), FREE_BYTES_MIN);
        self.report(if is_ample { Space::Ample } else { Space::Short });
        is_ample
    }

    /// Reserves space up to the offset `bytes`, if `free_bytes_min` remain free. Returns false if the disk is too full.
    fn reserve_up_to(&self, bytes: u64, free_bytes_min: u64) -> bool {
        let Shared { file, path, reserved_bytes, .. } = &*self.0;
        if bytes <= reserved_bytes.load(Ordering::Relaxed) {
            return true;
        }
        // Check first, because some file systems keep the part of a failed reservation that they could allocate.
        let allocated_bytes = file.metadata().map_or(0, |metadata| metadata.blocks().saturating_mul(512));
        let missing_bytes = bytes.saturating_sub(allocated_bytes);
        let is_too_full = |disk: disk::DiskSpace| disk.free_bytes < missing_bytes + free_bytes_min;
        if missing_bytes > 0 && disk::space(path).is_some_and(is_too_full) {
            return false;
        }
        match allocate(file, bytes) {
            Err(error) if is_full(&error) => return false,
            // Not every file system can reserve space.
            Err(error) => tracing::debug!(%error, "cannot reserve disk space for the Raft log"),
            Ok(()) => {}
        }
        reserved_bytes.store(bytes, Ordering::Relaxed);
        true
    }

    fn report(&self, space: Space) {
        self.0.space.send_if_modified(|reported| std::mem::replace(reported, space) != space);
    }

    /// Repeats `change` while the disk is full, unless the log is being opened or closed, or has been dropped.
    fn retry_while_full(&self, change: impl Fn(&File) -> io::Result<()>) -> io::Result<()> {
        let waits = || self.0.waits_for_space.load(Ordering::Relaxed) && !self.0.space.is_closed();
        loop {
            match change(&self.0.file) {
                Err(error) if is_full(&error) && waits() => self.report(Space::Exhausted),
                result => return result,
            }
            std::thread::sleep(RETRY_PERIOD);
        }
    }
}

/// Allocates the first `bytes` bytes of the file, without changing its length.
#[cfg(any(target_os = "linux", target_os = "android"))]
fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    Ok(rustix::io::retry_on_intr(|| fallocate(file, FallocateFlags::KEEP_SIZE, 0, bytes))?)
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
fn allocate(_: &File, _: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

impl StorageBackend for ReservedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.len.load(Ordering::Relaxed))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.file.read_exact_at(out, offset)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let (before, on_disk) = (self.len()?, self.0.file.metadata()?.len());
        // redb expects newly added space to contain zeros.
        for at in (before..len.min(on_disk)).step_by(CLEAR_BYTES) {
            let bytes = (len.min(on_disk) - at).min(CLEAR_BYTES as u64);
            self.write(at, &vec![0; bytes as usize])?;
        }
        if len > on_disk {
            self.retry_while_full(|file| file.set_len(len))?;
            // Some file systems free the space beyond the end of a file when its length is set.
            self.0.reserved_bytes.store(0, Ordering::Relaxed);
        }
        self.0.len.store(len, Ordering::Relaxed);
        self.reserve();
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.file.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.retry_while_full(|file| file.write_all_at(data, offset))?)
    }
}
