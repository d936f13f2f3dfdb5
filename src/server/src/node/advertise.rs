//! Resolves the host name of `--advertise`, and chooses one address if the name has several.

use super::serve::StartError;
use crate::config::HostPort;
use std::net::{IpAddr, SocketAddr, UdpSocket};

/// The address of `host` at which `listener` can be reached.
///
/// # Errors
/// [`StartError::Advertise`]: the name has no address, or none of the listener's family.
pub async fn resolve(host: &HostPort, listener: SocketAddr) -> Result<SocketAddr, StartError> {
    let unknown = |error: std::io::Error| StartError::Advertise(format!("{host}: {error}"));
    let found: Vec<SocketAddr> = tokio::net::lookup_host(host.to_string()).await.map_err(unknown)?.collect();
    choose(&found, listener, is_own).ok_or_else(|| {
        let family = if listener.is_ipv4() { "IPv4" } else { "IPv6" };
        StartError::Advertise(format!("{host}: it has no {family} address, and --quic listens at {listener}"))
    })
}

/// Chooses the address to advertise. Prefers the listener's own address, then another address of this machine, then any
/// other address. A listener on the IPv6 wildcard address also serves IPv4.
fn choose(found: &[SocketAddr], listener: SocketAddr, is_own: impl Fn(IpAddr) -> bool) -> Option<SocketAddr> {
    let is_family = |addr: &SocketAddr| addr.is_ipv4() == listener.is_ipv4();
    let serves_all = listener.is_ipv6() && listener.ip().is_unspecified();
    let fitting = found.iter().filter(|addr| serves_all || is_family(addr));
    // On a tie, `min_by_key` returns the first address.
    fitting.min_by_key(|addr| (addr.ip() != listener.ip(), !is_own(addr.ip()), !is_family(addr))).copied()
}

/// Whether this machine has the address.
fn is_own(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advertised_address_matches_the_listener() {
        let check = |found: &[&str], own: &[&str], listener: &str, expected: Option<&str>| {
            let parsed = |text: &&str| text.parse::<SocketAddr>().unwrap();
            let found: Vec<SocketAddr> = found.iter().map(parsed).collect();
            let is_own = |ip: IpAddr| own.iter().any(|own| own.parse() == Ok(ip));
            let chosen = choose(&found, parsed(&listener), is_own);
            assert_eq!(chosen, expected.as_ref().map(parsed), "{found:?} at {listener}");
        };
        let both = ["[::1]:7", "127.0.0.1:7"];
        let loopback = ["::1", "127.0.0.1"];
        check(&both, &loopback, "127.0.0.1:7", Some("127.0.0.1:7"));
        check(&both, &loopback, "[::1]:7", Some("[::1]:7"));
        check(&both, &loopback, "0.0.0.0:7", Some("127.0.0.1:7"));
        check(&both, &loopback, "[::]:7", Some("[::1]:7"));
        check(&["10.0.0.1:7"], &[], "[::]:7", Some("10.0.0.1:7"));
        check(&["[::1]:7"], &loopback, "127.0.0.1:7", None);
        check(&["10.0.0.1:7"], &[], "[2001:db8::1]:7", None);
        // A name that resolves to all nodes.
        check(&["10.0.0.1:7", "10.0.0.2:7"], &["10.0.0.2"], "0.0.0.0:7", Some("10.0.0.2:7"));
        // Behind address translation, none of the addresses belongs to this machine.
        check(&["10.0.0.1:7", "10.0.0.2:7"], &[], "0.0.0.0:7", Some("10.0.0.1:7"));
    }
}
