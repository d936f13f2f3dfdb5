//! Accepts the connections of Redis clients, over TCP, TLS or a Unix socket.

use super::unix_socket::UnixSocket;
use super::{RespServer, add};
use crate::process;
use socket2::{SockRef, TcpKeepalive};
use std::io::{ErrorKind, Result};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::rc::Rc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream, UnixStream};

/// The address under which clients of the Unix socket are listed. No TCP client has port 0.
const UNIX_CLIENT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

impl RespServer {
    /// Accepts TCP connections while the node runs.
    pub async fn accept(self: Rc<Self>, listener: TcpListener) {
        loop {
            if let Some((stream, remote)) = self.accepted(listener.accept().await).await
                && let Some(permit) = self.admit(&stream)
            {
                tokio::task::spawn_local(permit.serve_tcp(stream, remote));
            }
        }
    }

    /// Accepts connections to the Unix socket while the node runs. They never use TLS.
    pub async fn accept_unix(self: Rc<Self>, socket: UnixSocket) {
        loop {
            if let Some((stream, _)) = self.accepted(socket.listener.accept().await).await
                && let Some(permit) = self.admit(&stream)
            {
                tokio::task::spawn_local(permit.serve_unix(stream));
            }
        }
    }

    /// Handles the errors of `accept`.
    async fn accepted<T>(&self, result: Result<T>) -> Option<T> {
        match result {
            Ok(accepted) => return Some(accepted),
            // The client is gone already.
            Err(error)
                if matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset) => {}
            Err(error) => {
                // Out of file descriptors, most likely: give connections time to end.
                if let Some(count) = self.counters.unaccepted.note(self.core.now().mono_us) {
                    let files_max = process::files_max();
                    tracing::warn!(count, last_error = %error, files_max, "cannot accept RESP connections");
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        None
    }

    /// Counts a new connection, or tells its client that there are too many.
    fn admit(self: &Rc<Self>, stream: &impl AsFd) -> Option<ConnectionPermit> {
        add(&self.counters.accepted, 1);
        let connections = &self.counters.connections;
        if connections.get() >= self.clients_max as usize {
            add(&self.counters.rejected, 1);
            let _ = SockRef::from(stream).send(b"-ERR max number of clients reached\r\n");
            return None;
        }
        connections.set(connections.get() + 1);
        Some(ConnectionPermit(self.clone()))
    }
}

/// A permit that counts one connection against the connection limit. Dropping it releases the permit.
struct ConnectionPermit(Rc<RespServer>);

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let connections = &self.0.counters.connections;
        connections.set(connections.get() - 1);
    }
}

impl ConnectionPermit {
    async fn serve_tcp(self, mut stream: TcpStream, remote: SocketAddr) {
        // Disable Nagle's algorithm: replies are written whole, so waiting for more data would only delay them.
        let _best_effort = stream.set_nodelay(true);
        let idle = self.0.config.borrow().tcp_keepalive;
        if !idle.is_zero() {
            let interval = (idle / 3).max(Duration::from_secs(1));
            let keepalive = TcpKeepalive::new().with_time(idle).with_interval(interval).with_retries(3);
            let _best_effort = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
        }
        let tls = self.0.tls.borrow().clone();
        match tls {
            None => {
                let (read, write) = stream.split();
                self.0.serve(read, write, remote).await;
            }
            Some(acceptor) => {
                let now_us = || self.0.core.now().mono_us;
                if let Some(stream) = self.0.handshakes.accept(acceptor, stream, remote, now_us).await {
                    let (read, write) = tokio::io::split(stream);
                    self.0.serve(read, write, remote).await;
                }
            }
        }
    }

    async fn serve_unix(self, mut stream: UnixStream) {
        let (read, write) = stream.split();
        self.0.serve(read, write, UNIX_CLIENT).await;
    }
}
