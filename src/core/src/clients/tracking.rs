//! The options of CLIENT TRACKING, and the messages that a node holds for a connection.

use super::ConnectionId;
use std::sync::Arc;

/// The channel on which a RESP2 connection receives invalidations.
pub const INVALIDATION_CHANNEL: &[u8] = b"__redis__:invalidate";

/// Which keys a client caches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TrackingMode {
    /// All keys that the client reads.
    #[default]
    Default,
    /// The keys that the client reads directly after CLIENT CACHING YES.
    OptIn,
    /// The keys that the client reads, except directly after CLIENT CACHING NO.
    OptOut,
    /// All keys with one of the client's prefixes, whether the client has read them or not.
    Broadcast,
}

/// The options of CLIENT TRACKING ON.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrackingOptions {
    /// Which keys the client caches.
    pub mode: TrackingMode,
    /// The prefixes of [`TrackingMode::Broadcast`].
    pub prefixes: Vec<Vec<u8>>,
    /// Whether the client's own writes cause no invalidations for it.
    pub no_loop: bool,
    /// The connection that receives the invalidations in place of the client. It may belong to another node.
    pub redirect: Option<ConnectionId>,
}

/// The size of a node's tracking state, as INFO shows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrackingCounts {
    /// The keys that clients have read.
    pub keys: usize,
    /// The readers of all keys together.
    pub readers: usize,
    /// The distinct prefixes of clients in [`TrackingMode::Broadcast`].
    pub prefixes: usize,
}

/// The messages that wait for one connection, other than those of publish/subscribe.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Pushes {
    /// Whether the client must empty its cache. In that case, `keys` is empty.
    pub invalidates_all: bool,
    /// The keys that the client must remove from its cache.
    pub keys: Vec<Arc<[u8]>>,
    /// Whether the connection to which this client redirects its invalidations has been closed.
    pub is_redirect_broken: bool,
    /// Lines of MONITOR.
    pub commands: Vec<Arc<[u8]>>,
    /// Whether lines of MONITOR were dropped because the client does not read them. The connection must be closed.
    pub has_overflowed: bool,
}
