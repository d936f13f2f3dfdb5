//! Opens the byte stream over which the client talks to a node. Tests replace QUIC with in-memory streams here.

use crate::quic::{ClientDialer, DialError};
use futures_util::future::BoxFuture;
use std::fmt;
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncWrite};

/// The read and write halves of a client connection's only stream.
pub(super) struct Channel {
    /// The node's cluster when the connection was opened; 0 if the node had none.
    pub(super) incarnation: ringdove_core::ids::Incarnation,
    /// The round trip to the node when the connection was opened.
    pub(super) round_trip: std::time::Duration,
    pub(super) read: Box<dyn AsyncRead + Send + Unpin>,
    pub(super) write: Box<dyn AsyncWrite + Send + Unpin>,
    /// Returns the number of packets received from the node so far, including acknowledgements. The closure owns the
    /// connection, and so keeps it open as long as the channel exists.
    pub(super) packets_received: Box<dyn Fn() -> u64 + Send + Sync>,
}

/// Why no channel could be opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DialFailure {
    /// A human-readable reason.
    pub(super) reason: String,
    /// Whether retrying can't help: one side doesn't trust the other, a certificate has expired, the login is wrong, or the node
    /// speaks another protocol version.
    pub(super) is_permanent: bool,
}

/// Opens channels: over QUIC, or to a fake in tests.
pub(super) trait Dial: Send + Sync + 'static {
    /// Opens a channel to a node.
    fn dial(&self, address: SocketAddr) -> BoxFuture<'_, Result<Channel, DialFailure>>;
}

impl Dial for ClientDialer {
    fn dial(&self, address: SocketAddr) -> BoxFuture<'_, Result<Channel, DialFailure>> {
        Box::pin(async move {
            let connection = self.connect(address).await?;
            Ok(Channel {
                incarnation: connection.hello.incarnation,
                read: Box::new(connection.recv),
                write: Box::new(connection.send),
                round_trip: connection.connection.rtt(),
                packets_received: Box::new(move || connection.connection.stats().udp_rx.datagrams),
            })
        })
    }
}

impl From<DialError> for DialFailure {
    fn from(error: DialError) -> DialFailure {
        let is_permanent = matches!(
            error,
            DialError::Untrusted | DialError::Expired(_) | DialError::Version(_) | DialError::Login(_)
        );
        DialFailure { reason: error.to_string(), is_permanent }
    }
}

impl fmt::Display for DialFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}
