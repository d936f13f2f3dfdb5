//! TLS handshakes of Redis clients.

use crate::log_throttle::LogThrottle;
use std::io::{Error, ErrorKind, Result};
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// Maximum time for a handshake.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Counts the handshakes that fail, and logs the reason once a minute.
#[derive(Default)]
pub struct Handshakes {
    failed: AtomicU64,
    failed_at_reset: AtomicU64,
    unlogged: LogThrottle,
}

impl Handshakes {
    /// Number of failed handshakes since the node started.
    pub fn failed(&self) -> u64 {
        self.failed.load(Relaxed)
    }

    /// Number of failed handshakes since the last [`reset`](Handshakes::reset).
    pub fn failed_lately(&self) -> u64 {
        self.failed().saturating_sub(self.failed_at_reset.load(Relaxed))
    }

    /// Resets the count of `failed_lately`, for `CONFIG RESETSTAT`.
    pub fn reset(&self) {
        self.failed_at_reset.store(self.failed(), Relaxed);
    }

    /// Performs the TLS handshake with a client; `None` if that fails. `now_us` reads the clock.
    pub async fn accept(
        &self,
        acceptor: TlsAcceptor,
        stream: TcpStream,
        remote: SocketAddr,
        now_us: impl Fn() -> u64,
    ) -> Option<TlsStream<TcpStream>> {
        let handshake_result = tokio::time::timeout(TIMEOUT, run_handshake(acceptor, stream)).await;
        let timed_out =
            |_| Err(Error::new(ErrorKind::TimedOut, "the client did not complete the handshake in time"));
        match handshake_result.unwrap_or_else(timed_out) {
            Ok(stream) => stream,
            Err(error) => {
                self.failed.fetch_add(1, Relaxed);
                if let Some(failed) = self.unlogged.note(now_us()) {
                    tracing::warn!(
                        failed,
                        last_from = %remote,
                        last_reason = %error,
                        "TLS handshakes of Redis clients failed"
                    );
                }
                None
            }
        }
    }
}

/// Performs the TLS handshake. Returns `None` if the client closes the connection without sending anything, as the
/// health checks of load balancers do.
async fn run_handshake(acceptor: TlsAcceptor, stream: TcpStream) -> Result<Option<TlsStream<TcpStream>>> {
    if stream.peek(&mut [0]).await? == 0 {
        return Ok(None);
    }
    acceptor.accept(stream).await.map(Some)
}
