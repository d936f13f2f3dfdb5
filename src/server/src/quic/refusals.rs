//! Logs refused connections. Each kind of refusal is logged at most once a minute, with a count.

use crate::log_throttle::LogThrottle;
use std::fmt::Display;
use std::net::SocketAddr;

/// Why a connection is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RefusalKind {
    /// A peer or client dialled us, and one side didn't accept the other's certificate.
    UntrustedInbound,
    /// We dialled a peer, and one side didn't accept the other's certificate.
    UntrustedOutbound,
    /// The certificate of either side has expired, or isn't valid yet.
    Expired,
    /// The connection's opening hello message was invalid or missing, or the peer was refused.
    Hello,
    /// Too many connections, or attempts.
    Busy,
    /// A client sent a wrong name or password.
    Login,
}

impl RefusalKind {
    const COUNT: usize = 6;

    fn text(self) -> &'static str {
        match self {
            RefusalKind::UntrustedInbound => {
                "refused connections without an accepted certificate (another cluster's secret?)"
            }
            RefusalKind::UntrustedOutbound => {
                "cannot connect to peers: certificate not accepted (another cluster's secret?)"
            }
            RefusalKind::Expired => "refused connections: certificate expired or not yet valid",
            RefusalKind::Hello => "refused connections: no valid hello, or peer not accepted",
            RefusalKind::Busy => "refused connections: too many at once",
            RefusalKind::Login => "refused the logins of Rust clients",
        }
    }
}

/// Counts refusals between log lines.
#[derive(Default)]
pub(super) struct Refusals([LogThrottle; RefusalKind::COUNT]);

impl Refusals {
    /// Counts one refusal; logs if the last line of its kind is long enough ago.
    pub(super) fn note(&self, kind: RefusalKind, now_us: u64, addr: SocketAddr, reason: &dyn Display) {
        if let Some(count) = self.0[kind as usize].note(now_us) {
            tracing::warn!(count, last_from = %addr, last_reason = %reason, "{}", kind.text());
        }
    }
}
