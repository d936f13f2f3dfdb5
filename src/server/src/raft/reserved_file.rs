//! The file that holds the Raft log. It reserves disk space in advance, so that a full disk does not stop elections and
//! failovers.

use crate::journal::disk::is_full;
use redb::{BackendError, StorageBackend};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// The disk space to reserve. The log of a cluster with the default number of partitions needs less than half of it.
const RESERVED_BYTES: u64 = 16 << 20;
/// The number of bytes zeroed by one write.
const CLEAR_BYTES: usize = 64 << 10;

/// A redb storage backend whose file never shrinks, so that it keeps its reserved space.
#[derive(Debug)]
pub(super) struct ReservedFile {
    file: File,
    /// The length that the database has set. The file may be longer.
    len: AtomicU64,
}

impl ReservedFile {
    /// Opens or creates the file.
    pub fn open(path: &Path) -> io::Result<ReservedFile> {
        let file =
            File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        // Wait for the lock, because a node that ran earlier in the same process may still be closing the file.
        file.lock()?;
        let len = file.metadata()?.len();
        match reserve(&file, len) {
            // A new log on a full disk would fail at its first write.
            Err(error) if len == 0 && is_full(&error) => return Err(error),
            // Not every file system can reserve space.
            Err(error) => tracing::debug!(%error, "cannot reserve disk space for the Raft log"),
            Ok(()) => {}
        }
        if len == 0
            && let Some(directory) = path.parent()
        {
            File::open(directory)?.sync_all()?;
        }
        Ok(ReservedFile { file, len: AtomicU64::new(len) })
    }
}

/// Allocates the reserved space without changing the length `len` of the file. A file that a large catalog has
/// made longer than `RESERVED_BYTES` also gets room for another snapshot.
#[cfg(any(target_os = "linux", target_os = "android"))]
fn reserve(file: &File, len: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    let bytes = if len > RESERVED_BYTES { len + RESERVED_BYTES / 2 } else { RESERVED_BYTES };
    Ok(rustix::io::retry_on_intr(|| fallocate(file, FallocateFlags::KEEP_SIZE, 0, bytes))?)
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
fn reserve(_: &File, _: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

impl StorageBackend for ReservedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.len.load(Ordering::Relaxed))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.file.read_exact_at(out, offset)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let (before, on_disk) = (self.len()?, self.file.metadata()?.len());
        // redb expects newly added space to contain zeros.
        for at in (before..len.min(on_disk)).step_by(CLEAR_BYTES) {
            let bytes = (len.min(on_disk) - at).min(CLEAR_BYTES as u64);
            self.file.write_all_at(&vec![0; bytes as usize], at)?;
        }
        if len > on_disk {
            self.file.set_len(len)?;
            if let Err(error) = reserve(&self.file, len) {
                tracing::debug!(%error, "cannot reserve more disk space for the Raft log");
            }
        }
        self.len.store(len, Ordering::Relaxed);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.file.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.file.write_all_at(data, offset)?)
    }
}
