//! The file of the Unix socket for Redis clients: its creation, its permissions and its removal.

use crate::process::LISTEN_BACKLOG;
use socket2::{Domain, SockAddr, Socket, Type};
use std::fs::{self, Metadata, Permissions};
use std::io::{Error, ErrorKind, Result};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use tokio::net::UnixListener;

/// A listening Unix socket. Dropping it removes its file.
pub struct UnixSocket {
    pub(super) listener: UnixListener,
    _file: SocketFile,
}

struct SocketFile {
    path: PathBuf,
    /// The device and the inode, so that a file that has replaced this one is left alone.
    identity: (u64, u64),
}

fn identity(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

impl UnixSocket {
    /// Listens at `path`, with the permission bits `mode`. Replaces a socket file that a dead process has left.
    ///
    /// # Errors
    /// Fails if another process listens at the path, another kind of file is there, or the file can't be created.
    pub fn bind(path: &Path, mode: u32) -> Result<UnixSocket> {
        let address = SockAddr::unix(path)?;
        remove_stale(path, &address)?;
        let socket = stream_socket()?;
        socket.bind(&address)?;
        let file = SocketFile { path: path.to_owned(), identity: identity(&fs::symlink_metadata(path)?) };
        // No client can connect before `listen`, so none gets in under the permissions that the umask gave the file.
        fs::set_permissions(path, Permissions::from_mode(mode))?;
        socket.listen(LISTEN_BACKLOG)?;
        Ok(UnixSocket { listener: UnixListener::from_std(socket.into())?, _file: file })
    }
}

fn stream_socket() -> Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

fn remove_stale(path: &Path, address: &SockAddr) -> Result<()> {
    let Ok(metadata) = fs::symlink_metadata(path) else { return Ok(()) };
    if !metadata.file_type().is_socket() {
        return Err(Error::new(ErrorKind::AlreadyExists, "the path exists, and is not a socket"));
    }
    match stream_socket()?.connect(address) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => fs::remove_file(path),
        Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
        _ => Err(Error::new(ErrorKind::AddrInUse, "another process listens there")),
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if fs::symlink_metadata(&self.path).is_ok_and(|metadata| identity(&metadata) == self.identity) {
            let _left_behind = fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_stale_socket_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let refusal = || UnixSocket::bind(&path, 0o700).err().map(|error| error.kind());
        fs::write(&path, "precious").unwrap();
        assert_eq!(refusal(), Some(ErrorKind::AlreadyExists));
        fs::remove_file(&path).unwrap();

        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let socket = UnixSocket::bind(&path, 0o660).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o660);
        assert_eq!(refusal(), Some(ErrorKind::AddrInUse));
        drop(socket);
        assert!(!path.exists());
    }
}
