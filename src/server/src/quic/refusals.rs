//! Logs refused connections. Each kind of refusal is logged at most once a minute, with a count. Also remembers which
//! nodes this node cannot connect to although they are running.

use crate::log_throttle::LogThrottle;
use ringdove_client::quic::DialError;
use std::cell::RefCell;
use std::collections::BTreeMap;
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

/// The addresses whose last dial has failed because the configurations or the builds of two nodes do not match, each with the time
/// and the reason.
#[derive(Default)]
pub(super) struct Mismatches(RefCell<BTreeMap<SocketAddr, (u64, String)>>);

impl Mismatches {
    /// An address that is still wanted is dialled again well within this time.
    const KEPT_US: u64 = 15_000_000;

    /// Notes the result of a dial.
    pub(super) fn note(&self, addr: SocketAddr, error: Option<&DialError>, now_us: u64) {
        use DialError::{Expired, OtherCluster, Untrusted, Version};
        match error {
            Some(error @ (Untrusted | Expired(_) | OtherCluster(_) | Version(_))) => {
                self.0.borrow_mut().insert(addr, (now_us, error.to_string()))
            }
            _ => self.0.borrow_mut().remove(&addr),
        };
    }

    /// The recent mismatches, without the addresses that have a link by now.
    pub(super) fn recent(
        &self,
        now_us: u64,
        is_linked: impl Fn(SocketAddr) -> bool,
    ) -> Vec<(SocketAddr, String)> {
        let mut all = self.0.borrow_mut();
        all.retain(|&addr, (at_us, _)| now_us < *at_us + Mismatches::KEPT_US && !is_linked(addr));
        all.iter().map(|(&addr, (_, reason))| (addr, reason.clone())).collect()
    }
}
