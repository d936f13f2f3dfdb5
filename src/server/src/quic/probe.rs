//! Finds out whether a node listens at an address, without the cost of a handshake.
//!
//! A QUIC server answers a packet of an unknown version with the list of its versions, and keeps no state for it
//! (RFC 9000, section 6). Nodes of every release do so. The answer is not authenticated, and is only a reason to dial.

use ringdove_client::quic::transport;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::UdpSocket;

/// Servers ignore shorter packets.
const PACKET_BYTES: usize = 1_200;
/// A long header with a version that is reserved for this purpose, and with two connection ids of 8 bytes.
const HEADER: [u8; 15] = [0xc0, 0x1a, 0x2a, 0x3a, 0x4a, 8, 0, 0, 0, 0, 0, 0, 0, 0, 8];

/// A socket for probes. The mesh's own socket would pass the answers to quinn, which drops them.
pub struct Prober(UdpSocket);

impl Prober {
    /// Binds a free port at the IP address of `local`.
    pub(super) fn bind(mut local: SocketAddr) -> io::Result<Prober> {
        local.set_port(0);
        let socket = transport::bind(local)?;
        socket.set_nonblocking(true)?;
        UdpSocket::from_std(socket).map(Prober)
    }

    /// Probes `addrs`, and returns those that answer first, or none after `patience`. A late answer counts for the next
    /// call.
    pub async fn probe(&self, addrs: &BTreeSet<SocketAddr>, patience: Duration) -> Vec<SocketAddr> {
        let mut packet = vec![0u8; PACKET_BYTES];
        packet[..HEADER.len()].copy_from_slice(&HEADER);
        let probed = |from: SocketAddr| {
            let is_sender = |addr: &&SocketAddr| {
                addr.port() == from.port() && addr.ip().to_canonical() == from.ip().to_canonical()
            };
            addrs.iter().find(is_sender).copied()
        };
        let mut listening: BTreeSet<SocketAddr> = BTreeSet::new();
        let first_answer = async {
            for addr in addrs {
                let _is_unreachable = self.0.send_to(&packet, addr).await;
            }
            while listening.is_empty() {
                match self.0.recv_from(&mut packet).await {
                    Ok((_, from)) => listening.extend(probed(from)),
                    Err(_) => std::future::pending().await,
                }
            }
        };
        let _is_silent = tokio::time::timeout(patience, first_answer).await;
        let waiting = std::iter::from_fn(|| self.0.try_recv_from(&mut packet).ok()).take(addrs.len());
        listening.extend(waiting.filter_map(|(_, from)| probed(from)));
        listening.into_iter().collect()
    }
}
