//! Locks a data directory, so that only one node uses it at a time.

use super::directory::{DirectoryError, failed};
use std::fs::{File, TryLockError};
use std::io::{self, Read, Write};
use std::path::Path;

/// The name of the file that is locked.
pub(super) const LOCK: &str = "lock";

/// The lock on a data directory. Dropping the value releases the lock.
#[derive(Debug)]
pub(super) struct Lock(File);

impl Lock {
    /// Locks a directory for a node.
    pub fn exclusive(directory: &Path) -> Result<Lock, DirectoryError> {
        let path = directory.join(LOCK);
        let file = File::options().read(true).write(true).create(true).truncate(false).open(&path);
        let mut lock = Lock::take(directory, file.map_err(failed(&path, "write"))?, File::try_lock)?;
        // Write the process id, so that a process that fails to get the lock can name the holder. Locking doesn't depend on
        // the id.
        let _only_a_hint = lock.0.set_len(0).and_then(|()| write!(lock.0, "process {}", std::process::id()));
        Ok(lock)
    }

    /// Locks a directory for reading. Returns `None` if the lock file is missing, as it may be in a copied directory.
    pub fn shared(directory: &Path) -> Result<Option<Lock>, DirectoryError> {
        let path = directory.join(LOCK);
        match File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            file => {
                Lock::take(directory, file.map_err(failed(&path, "read"))?, File::try_lock_shared).map(Some)
            }
        }
    }

    fn take(
        directory: &Path,
        mut file: File,
        try_lock: fn(&File) -> Result<(), TryLockError>,
    ) -> Result<Lock, DirectoryError> {
        match try_lock(&file) {
            Ok(()) => Ok(Lock(file)),
            Err(TryLockError::WouldBlock) => Err(in_use(directory, &mut file)),
            Err(TryLockError::Error(error)) => Err(failed(&directory.join(LOCK), "lock")(error)),
        }
    }
}

impl Drop for Lock {
    /// Closing the file is not enough. While another thread of an embedding program starts a child process, that child
    /// has a copy of every file descriptor, and the copy would keep the directory locked.
    fn drop(&mut self) {
        let _closing_unlocks_too = self.0.unlock();
    }
}

/// The error for a directory whose lock another process holds.
fn in_use(directory: &Path, lock: &mut File) -> DirectoryError {
    let mut owner = String::new();
    let _unknown = lock.read_to_string(&mut owner);
    let owner = owner.trim();
    let owner = if owner.is_empty() { String::new() } else { format!(" ({owner})") };
    DirectoryError::InUse { path: directory.to_owned(), owner }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_directory_locked() {
        let directory = tempfile::tempdir().expect("a directory");
        let lock = Lock::exclusive(directory.path()).expect("it is free");
        let _as_in_a_child = lock.0.try_clone().expect("a copy");
        assert!(matches!(Lock::shared(directory.path()), Err(DirectoryError::InUse { .. })));
        drop(lock);

        let lock = Lock::shared(directory.path()).expect("it is free").expect("the file exists");
        let _as_in_a_child = lock.0.try_clone().expect("a copy");
        assert!(matches!(Lock::exclusive(directory.path()), Err(DirectoryError::InUse { .. })));
        drop(lock);
        Lock::exclusive(directory.path()).expect("it is free");
    }
}
