//! Finds the paths whose MTU is too small for QUIC.
//!
//! QUIC needs packets of 1,200 bytes, and forbids their fragmentation. On a narrower path, a dial gets no answer, as if the other
//! node were dead. A link that is up when its path narrows still carries small packets. The mesh therefore examines the path after
//! a dial without an answer, and after a link has lost packets.

use super::link::Link;
use super::mesh::{Mesh, Shared};
use super::probe::Prober;
use crate::task::spawn_local;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

/// The maximum number of concurrent examinations, each of which has a socket.
const EXAMINATIONS_MAX: usize = 4;
/// The path of a link that loses packets is examined at most this often.
const LOSS_US: u64 = 5_000_000;
/// A path that stays narrow and in use is examined again within this time.
const KEPT_US: u64 = 30_000_000;

#[derive(Default)]
pub(super) struct Paths {
    examined: RefCell<Vec<SocketAddr>>,
    /// The narrow paths, each with the time of its examination.
    narrow: RefCell<Vec<(SocketAddr, u64)>>,
}

impl Paths {
    /// Notes that a packet of full size has passed to `addr`.
    pub(super) fn note_wide(&self, addr: SocketAddr) {
        self.narrow.borrow_mut().retain(|&(other, _)| other != addr);
    }
}

impl Shared {
    /// Examines the path of a link that has lost `lost_packets` in all, if it has lost any since its last examination.
    pub(super) fn examine_after_loss(self: &Rc<Self>, link: &Link, lost_packets: u64) {
        let (lost_before, due_us) = link.examined.get();
        if lost_packets > lost_before && self.now_us() >= due_us {
            link.examined.set((lost_packets, self.now_us() + LOSS_US));
            self.examine_path(link.hello.quic);
        }
    }

    /// Examines the path to `addr` in the background, unless enough examinations are in progress.
    pub(super) fn examine_path(self: &Rc<Self>, addr: SocketAddr) {
        let mut examined = self.paths.examined.borrow_mut();
        if examined.len() >= EXAMINATIONS_MAX || examined.contains(&addr) {
            return;
        }
        let Ok(prober) = Prober::bind(self.config.listen) else { return };
        examined.push(addr);
        let shared: Rc<Shared> = self.clone();
        spawn_local(async move {
            if let Some(is_narrow) = prober.is_path_narrow(addr).await {
                shared.paths.note_wide(addr);
                shared.paths.narrow.borrow_mut().extend(is_narrow.then(|| (addr, shared.now_us())));
            }
            shared.paths.examined.borrow_mut().retain(|&other| other != addr);
        });
    }
}

impl Mesh {
    /// The addresses that answer small packets, but none of the size that QUIC needs.
    pub fn narrow_paths(&self) -> Vec<SocketAddr> {
        let mut narrow = self.0.paths.narrow.borrow_mut();
        narrow.retain(|&(_, at_us)| self.0.now_us() < at_us + KEPT_US);
        narrow.iter().map(|&(addr, _)| addr).collect()
    }
}
