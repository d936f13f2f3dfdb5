//! Reads and writes the ACL file.

use ringdove_commands::command::{format_acl_file, parse_acl_file};
use ringdove_core::acl::User;
use ringdove_core::catalog::{CatalogRequest, UserChange};
use ringdove_core::text::shown_path;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zeroize::Zeroizing;

/// The maximum length of an ACL file.
const BYTES_MAX: u64 = 16 << 20;

/// A file of users in the format of Redis's `aclfile`, and the users that it had when it was read.
#[derive(Clone)]
pub struct AclFile {
    path: PathBuf,
    users: Vec<Arc<User>>,
}

impl AclFile {
    /// Reads the file at `path`.
    ///
    /// # Errors
    ///
    /// Returns a message if the file can't be read, is too long, or has an invalid line. The message quotes nothing that
    /// may be a password.
    pub fn read(path: &Path) -> Result<AclFile, String> {
        let shown = shown_path(path);
        let shown = shown.display();
        let mut content = Zeroizing::new(Vec::new());
        let length = File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut content));
        if length.map_err(|error| format!("{shown}: {error}"))? as u64 > BYTES_MAX {
            return Err(format!(
                "{shown} has more than {} MiB, which is too long for an ACL file",
                BYTES_MAX >> 20
            ));
        }
        // The rules name commands, and a program may read its settings before it starts a node.
        ringdove_families::install();
        let users = parse_acl_file(&content).map_err(|error| format!("{shown}, {error}"))?;
        // Leave room for the digests that the catalog keeps of the file's lines.
        if UserChange::Seed(users.clone()).bytes() > CatalogRequest::BYTES_MAX / 16 * 15 {
            return Err(format!("{shown} has {} users, which need more than a cluster's 3 MiB", users.len()));
        }
        Ok(AclFile { path: path.to_owned(), users })
    }

    /// The location of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn users(&self) -> Vec<Arc<User>> {
        self.users.clone()
    }

    /// Reads the file again while the node runs. Only a regular file is read, because a pipe could block the node.
    pub(crate) fn read_again(&self) -> Result<AclFile, String> {
        match fs::metadata(&self.path) {
            Ok(found) if !found.is_file() => Err(format!("{} can be read only once", self.path.display())),
            _ => AclFile::read(&self.path),
        }
    }

    /// Replaces the file atomically. The new file has the permissions of the old one, and a symbolic link is kept.
    pub(crate) fn write(&self, users: &[Arc<User>]) -> Result<(), String> {
        let target = fs::canonicalize(&self.path).unwrap_or_else(|_| self.path.clone());
        let temporary = target.with_added_extension(format!("{:016x}.tmp", rand::random::<u64>()));
        replace(&target, &temporary, &format_acl_file(users)).map_err(|error| {
            let _may_not_exist = fs::remove_file(&temporary);
            format!("cannot write {}: {error}", self.path.display())
        })
    }
}

fn replace(target: &Path, temporary: &Path, content: &[u8]) -> io::Result<()> {
    use std::os::unix::fs::OpenOptionsExt;
    let old = fs::metadata(target).ok();
    if old.as_ref().is_some_and(|old| !old.is_file()) {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(temporary)?;
    if let Some(old) = old {
        file.set_permissions(old.permissions())?;
    }
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(temporary, target)?;
    match target.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        Some(directory) => File::open(directory)?.sync_all(),
        None => Ok(()),
    }
}

impl fmt::Debug for AclFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AclFile").field(&self.path).finish()
    }
}
