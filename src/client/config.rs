//! Settings of a client: seeds, trust, timeouts and limits.

use crate::drivers::pki::{Secret, TlsError, Trust};
use std::time::Duration;

/// Settings of a [`Client`](super::Client).
///
/// ```
/// use ringdove::client::ClientConfig;
/// use std::time::Duration;
///
/// let config = ClientConfig::new(["10.0.0.1:7379", "cache.example:7379"])
///     .deadline(Duration::from_secs(3))
///     .in_flight_max(4_096);
/// # let _ = config;
/// ```
#[derive(Clone, Debug)]
pub struct ClientConfig {
    pub(super) seeds: Vec<String>,
    pub(super) trust: Option<Trust>,
    pub(super) deadline: Duration,
    pub(super) connect_timeout: Duration,
    pub(super) silence_max: Duration,
    pub(super) in_flight_max: usize,
    pub(super) in_flight_bytes_max: usize,
    pub(super) tells_offline: bool,
}

impl ClientConfig {
    /// Settings for the cluster that has a member at one of `seeds`, each the `HOST:PORT` of a
    /// node's QUIC address. Without [`secret`](Self::secret) or [`trust`](Self::trust) the client
    /// uses the built-in development secret, which only nodes on loopback accept.
    pub fn new<S: Into<String>>(seeds: impl IntoIterator<Item = S>) -> ClientConfig {
        ClientConfig {
            seeds: seeds.into_iter().map(Into::into).collect(),
            trust: None,
            deadline: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(2),
            silence_max: Duration::from_secs(3),
            in_flight_max: 1_024,
            in_flight_bytes_max: 64 << 20,
            tells_offline: false,
        }
    }

    /// The cluster's secret.
    ///
    /// # Errors
    /// [`TlsError`] if no certificate can be derived from it.
    pub fn secret(self, secret: &Secret) -> Result<ClientConfig, TlsError> {
        Ok(self.trust(Trust::from_secret(secret)?))
    }

    /// Trust from a secret or from certificate files
    /// ([`Credentials::trust`](crate::config::Credentials::trust)).
    pub fn trust(mut self, trust: Trust) -> ClientConfig {
        self.trust = Some(trust);
        self
    }

    /// Time limit of a command, retries included. Default: 10 s, longer than the cluster takes to
    /// replace a dead node.
    pub fn deadline(mut self, deadline: Duration) -> ClientConfig {
        self.deadline = deadline;
        self
    }

    /// Lets commands on an offline partition that is not expected back fail with [`Error::Offline`](crate::Error::Offline).
    /// Default: with [`Error::ClusterDown`](crate::Error::ClusterDown), as programs for version 0.1.0 expect. Either
    /// way they fail at once.
    pub fn tell_offline(mut self) -> ClientConfig {
        self.tells_offline = true;
        self
    }

    /// Time limit for connecting to one node. Default: 2 s.
    pub fn connect_timeout(mut self, timeout: Duration) -> ClientConfig {
        self.connect_timeout = timeout;
        self
    }

    /// Maximum silence of a node that owes an answer, 10 minutes at most. If no packet arrives from
    /// it for this long, not even the answer to a ping, its connection is closed. Default: 3 s.
    pub fn silence_max(mut self, silence: Duration) -> ClientConfig {
        self.silence_max = silence.clamp(Duration::from_millis(30), Duration::from_secs(600));
        self
    }

    /// Maximum number of commands in flight, 1 to 1,048,576. Further commands wait. Default: 1,024.
    pub fn in_flight_max(mut self, count: usize) -> ClientConfig {
        self.in_flight_max = count.clamp(1, 1 << 20);
        self
    }

    /// Maximum bytes of requests in flight, at least 64 KiB. Further requests wait; a request that
    /// is larger than the limit waits until no other is in flight. Default: 64 MiB.
    pub fn in_flight_bytes_max(mut self, bytes: usize) -> ClientConfig {
        self.in_flight_bytes_max = bytes.clamp(64 << 10, 16 << 30);
        self
    }
}
