//! Ports for programs whose port must be known before they start. Everything else binds to port 0.

use std::net::{TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

/// The ports lie below those that Linux and macOS assign for port 0 and for outgoing connections.
const FIRST: u32 = 20_000;
const COUNT: u32 = 12_000;

/// Returns a port of loopback that is free for TCP and UDP. Neither the system nor a later call hands the port to another
/// test of this program.
pub fn free_port() -> u16 {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    // Test programs that run at the same time begin at different ports.
    let start = std::process::id() % COUNT * 1_009;
    let candidates =
        (0..COUNT).map(|_| (FIRST + (start + TAKEN.fetch_add(1, Ordering::Relaxed)) % COUNT) as u16);
    let is_free = |&port: &u16| {
        TcpListener::bind(("127.0.0.1", port)).is_ok() && UdpSocket::bind(("127.0.0.1", port)).is_ok()
    };
    candidates.into_iter().find(is_free).expect("a free port")
}
