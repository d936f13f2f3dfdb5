//! The addresses of nodes, and faults of the network between them.

pub mod namespaces;
pub mod relay;

use namespaces::Namespaces;
use relay::{Relays, Rules};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::Command;

pub const RESP_PORT: u16 = 6379;
pub const QUIC_PORT: u16 = 7379;
pub const ADMIN_PORT: u16 = 9379;
/// The port of a node's relay, if it has one.
const RELAY_PORT: u16 = 7380;

/// The secret of nodes that aren't on loopback. No other host can reach them.
pub const SECRET: &str = "a secret of a network that is gone in a minute";

/// The kind of network that a test needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The test injects no network faults.
    Any,
    /// The test cuts links. It uses network namespaces if permitted, and relays otherwise.
    Cuts,
    /// The test drops, delays or duplicates packets, which requires relays.
    Relays,
}

/// The network of one cluster.
pub enum Network {
    /// Loopback addresses, optionally with relays between the nodes.
    Loopback { subnet: [u8; 3], relays: Option<Relays> },
    /// A namespace for each node.
    Namespaces(Namespaces),
}

impl Network {
    /// A network for up to `count` nodes.
    pub fn make(need: Need, count: usize) -> Network {
        if need != Need::Relays {
            match Namespaces::make(count) {
                Ok(made) => return Network::Namespaces(made),
                Err(reason) => eprintln!("no network namespaces ({reason}); on loopback then"),
            }
        }
        // Choose a random subnet, so that concurrent runs do not share addresses.
        let [_, a, b, _] = rand::random::<[u8; 4]>();
        let mut network = Network::Loopback { subnet: [127, a | 1, b], relays: None };
        if need != Need::Any {
            let at = |port| (0..count).map(|place| network.socket(place, port)).collect::<Vec<_>>();
            let started = Relays::start(at(RELAY_PORT), at(QUIC_PORT));
            if let Network::Loopback { relays, .. } = &mut network {
                *relays = Some(started);
            }
        }
        network
    }

    /// The kind of network, for reports.
    pub fn kind(&self) -> &'static str {
        match self {
            Network::Loopback { relays: None, .. } => "loopback",
            Network::Loopback { relays: Some(_), .. } => "loopback with relays",
            Network::Namespaces(_) => "namespaces",
        }
    }

    fn address(&self, place: usize) -> IpAddr {
        match self {
            Network::Loopback { subnet: [a, b, c], .. } => Ipv4Addr::new(*a, *b, *c, place as u8 + 1).into(),
            Network::Namespaces(namespaces) => namespaces.address(place),
        }
    }

    /// The address at which a node listens for one of the protocols.
    pub fn socket(&self, place: usize, port: u16) -> SocketAddr {
        SocketAddr::new(self.address(place), port)
    }

    /// Makes `name` resolve to the addresses of the hosts in `to`, for one node only.
    ///
    /// # Errors
    /// If the hosts file cannot be written, or if the network does not use namespaces.
    pub fn resolve(&self, node: usize, name: &str, to: &[usize]) -> Result<(), String> {
        let Network::Namespaces(namespaces) = self else { return Err("no names on loopback".to_owned()) };
        let names: Vec<_> = to.iter().map(|&place| (name, namespaces.address(place))).collect();
        namespaces.set_names(node, &names)
    }

    /// Returns the flags that make a node use the addresses of host `place`.
    pub fn flags(&self, place: usize) -> Vec<String> {
        let mut flags = Vec::new();
        for (listener, port) in [("--resp", RESP_PORT), ("--quic", QUIC_PORT), ("--admin", ADMIN_PORT)] {
            flags.extend([listener.to_owned(), self.socket(place, port).to_string()]);
        }
        if let Network::Loopback { relays: Some(_), .. } = self {
            flags.extend(["--advertise".to_owned(), self.seed(place)]);
        }
        flags
    }

    /// The address at which other nodes and QUIC clients reach a node.
    pub fn seed(&self, place: usize) -> String {
        let relayed = matches!(self, Network::Loopback { relays: Some(_), .. });
        self.socket(place, if relayed { RELAY_PORT } else { QUIC_PORT }).to_string()
    }

    /// Gives a command the cluster secret, and makes it run in the host's namespace if there is one.
    pub fn enter(&self, place: usize, command: &mut Command) {
        command.env("RINGDOVE_SECRET", SECRET);
        if let Network::Namespaces(namespaces) = self {
            namespaces.enter(place, command);
        }
    }

    /// Drops all packets in the directions for which `is_cut(from, to)` is true, and restores all other
    /// links.
    ///
    /// # Errors
    /// If `ip` fails.
    ///
    /// # Panics
    /// If the network was made without relays.
    pub fn cut(&self, is_cut: impl Fn(usize, usize) -> bool) -> Result<(), String> {
        match self {
            Network::Namespaces(namespaces) => namespaces.set_cuts(is_cut),
            Network::Loopback { relays, .. } => {
                let all = || (0..256).map(|pair| (pair / 16, pair % 16));
                let cuts = all().filter(|&(from, to)| from != to && is_cut(from, to)).collect();
                relays.as_ref().expect("asked for").set(|rules| rules.cuts = cuts);
                Ok(())
            }
        }
    }

    /// Changes how the relays treat packets.
    ///
    /// # Panics
    /// If the network was made without relays.
    pub fn relay(&self, change: impl FnOnce(&mut Rules)) {
        let Network::Loopback { relays: Some(relays), .. } = self else { panic!("a network without relays") };
        relays.set(change);
    }
}
