//! Reports the size and free space of the disk that holds the data directory.

use std::io;
use std::path::Path;

/// The disk space that is available to this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The total size, in bytes.
    pub bytes: u64,
    /// Bytes that are free.
    pub free_bytes: u64,
}

/// The space on the disk that holds `directory`; `None` if the operating system doesn't report it.
pub fn space(directory: &Path) -> Option<DiskSpace> {
    let disk = rustix::fs::statvfs(directory).ok()?;
    // Some blocks may be reserved for the superuser.
    let reserved = disk.f_bfree.saturating_sub(disk.f_bavail);
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    let space =
        DiskSpace { bytes: bytes(disk.f_blocks.saturating_sub(reserved)), free_bytes: bytes(disk.f_bavail) };
    // File systems that report no blocks have no meaningful size.
    (space.bytes > 0).then_some(space)
}

/// Whether an error means that the disk is full or the user's quota is exhausted.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
