//! Room on the disk with the data folder.

use std::io;
use std::path::Path;

/// The room on a disk, as far as this process may use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskRoom {
    /// Bytes in all.
    pub bytes: u64,
    /// Bytes that are free.
    pub free_bytes: u64,
}

/// The room on the disk with this folder; `None` if the system doesn't say.
pub fn room(folder: &Path) -> Option<DiskRoom> {
    let disk = rustix::fs::statvfs(folder).ok()?;
    // Some of it may be reserved for the system.
    let reserved = disk.f_bfree.saturating_sub(disk.f_bavail);
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    let room =
        DiskRoom { bytes: bytes(disk.f_blocks.saturating_sub(reserved)), free_bytes: bytes(disk.f_bavail) };
    // File systems without blocks have no room to tell of.
    (room.bytes > 0).then_some(room)
}

/// Whether an error means that the disk or the user's quota has no more room.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
