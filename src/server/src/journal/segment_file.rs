//! Reserves space in a segment's file, writes to the file and syncs it.
//!
//! Tests can't cut the power, so they simulate it. With the hook [`UNSYNCED_IN_PROCESS`], writes stay in
//! the process's memory until the next sync. Killing the process then loses all unsynced data, as a power cut may.

use crate::test_hooks::{self, UNSYNCED_IN_PROCESS};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// True if the end of a process is treated as a power cut followed by a reboot.
pub(super) fn simulates_power_cuts() -> bool {
    test_hooks::value(UNSYNCED_IN_PROCESS).is_some()
}

/// An offset, and the bytes to be written there.
type Write = (u64, Vec<u8>);

/// The file of a segment.
#[derive(Debug)]
pub struct SegmentFile {
    file: File,
    /// Space is reserved up to this offset. Only one thread at a time changes it.
    reserved_bytes: AtomicU64,
    /// Writes that are held back until the next sync, to simulate power cuts.
    held: Option<Mutex<Vec<Write>>>,
}

impl SegmentFile {
    /// Takes an open, empty file.
    pub fn new(file: File) -> SegmentFile {
        SegmentFile {
            file,
            reserved_bytes: AtomicU64::new(0),
            held: simulates_power_cuts().then(Mutex::default),
        }
    }

    /// The offset up to which space is reserved.
    pub fn reserved_bytes(&self) -> u64 {
        self.reserved_bytes.load(Ordering::Relaxed)
    }

    /// The disk space that the file occupies. This is less than `reserved_bytes` on file systems that can't reserve
    /// space.
    pub fn allocated_bytes(&self) -> u64 {
        self.file.metadata().map_or(0, |metadata| metadata.blocks().saturating_mul(512))
    }

    /// Reserves space up to an offset.
    ///
    /// # Errors
    /// Any I/O error, in which case the reservation is unchanged.
    pub fn reserve(&self, bytes: u64) -> io::Result<()> {
        let before = self.reserved_bytes();
        if bytes > before {
            // Restore the length after a failure, because some file systems keep the part that they could allocate.
            allocate(&self.file, before, bytes - before).inspect_err(|_| drop(self.file.set_len(before)))?;
            self.reserved_bytes.store(bytes, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Truncates the file to `bytes`, which releases its unused reserved space.
    ///
    /// # Errors
    /// If the file can't be truncated.
    pub fn trim(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)?;
        self.reserved_bytes.store(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Writes within the reserved space. The bytes are in the page cache when this returns, but not yet synced.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        debug_assert!(offset + bytes.len() as u64 <= self.reserved_bytes(), "the space is reserved");
        if let Some(held) = &self.held {
            held.lock().unwrap_or_else(PoisonError::into_inner).push((offset, bytes.to_vec()));
            return Ok(());
        }
        self.file.write_all_at(bytes, offset)
    }

    /// Whether someone has deleted the file.
    pub fn is_removed(&self) -> bool {
        self.file.metadata().is_ok_and(|metadata| metadata.nlink() == 0)
    }

    /// Blocks until all writes are on disk.
    ///
    /// # Errors
    /// Any I/O error, after which it is unknown which writes are on disk.
    pub fn sync(&self) -> io::Result<()> {
        if let Some(held) = &self.held {
            let held = std::mem::take(&mut *held.lock().unwrap_or_else(PoisonError::into_inner));
            held.iter().try_for_each(|(offset, bytes)| self.file.write_all_at(bytes, *offset))?;
        }
        self.file.sync_data()
    }
}

#[cfg(any(target_os = "linux", target_os = "android", target_os = "freebsd"))]
fn allocate(file: &File, offset: u64, bytes: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    use rustix::io::{Errno, retry_on_intr};
    match retry_on_intr(|| fallocate(file, FallocateFlags::empty(), offset, bytes)) {
        // Some file systems can't reserve space. There, the write itself reports a full disk.
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
        allocated => Ok(allocated?),
    }
}

#[cfg(not(any(target_os = "linux", target_os = "android", target_os = "freebsd")))]
fn allocate(_: &File, _: u64, _: u64) -> io::Result<()> {
    Ok(())
}
