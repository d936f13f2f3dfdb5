//! Decides under which host names the admin server answers.
//!
//! A web page can make its own name resolve to a loopback address, and the browser then lets the page read what it finds there. The
//! requests of such a page have its name in their `Host` header.

use crate::config::HostName;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, header};
use std::net::IpAddr;

/// The body of the response to a request for another host.
pub(super) const REFUSAL: &str = "this admin address does not answer under that host name: use its IP address, or add the name to --admin-host\n";

/// The names that a server accepts in addition to IP addresses and `localhost`. `None` accepts every name.
#[derive(Debug)]
pub(super) struct Hosts(Option<Vec<HostName>>);

impl Hosts {
    /// The hosts of a server that listens at `listener`, and whose settings list `names`.
    pub(super) fn new(listener: IpAddr, names: Vec<HostName>) -> Hosts {
        Hosts((listener.to_canonical().is_loopback() || !names.is_empty()).then_some(names))
    }

    /// Whether the server answers a request with these headers. Health checks may send no `Host` header, but browsers always do.
    pub(super) fn admit(&self, headers: &HeaderMap) -> bool {
        let Some(names) = &self.0 else { return true };
        let is_own = |authority: Authority| {
            let host: String = authority.host().trim_end_matches('.').to_ascii_lowercase();
            host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
                || host == "localhost"
                || names.iter().any(|HostName(name)| *name == host)
        };
        headers
            .get_all(header::HOST)
            .iter()
            .all(|host| Authority::try_from(host.as_bytes()).is_ok_and(is_own))
    }
}
