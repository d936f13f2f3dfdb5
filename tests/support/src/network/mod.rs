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
/// The port of the first node's relay, if the nodes have relays.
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
pub struct Network {
    /// A namespace for each node. Without them, the nodes use addresses of the loopback interface.
    namespaces: Option<Namespaces>,
    /// The first bytes of those loopback addresses.
    subnet: [u8; 3],
    relays: Option<Relays>,
}

impl Network {
    /// A network for up to `count` nodes.
    pub fn make(need: Need, count: usize) -> Network {
        let namespaces = Namespaces::make(count)
            .inspect_err(|reason| eprintln!("the nodes use loopback addresses, because network namespaces are not available ({reason})"))
            .ok();
        // Choose a random subnet, so that concurrent runs do not share addresses.
        let [_, a, b, _] = rand::random::<[u8; 4]>();
        let mut network = Network { namespaces, subnet: [127, a | 1, b], relays: None };
        if need == Need::Relays || (need == Need::Cuts && network.namespaces.is_none()) {
            let fronts = (0..count).map(|place| network.relay_of(place)).collect();
            let nodes = (0..count).map(|place| network.socket(place, QUIC_PORT)).collect();
            network.relays = Some(Relays::start(fronts, nodes));
        }
        network
    }

    /// The kind of network, for reports.
    pub fn kind(&self) -> &'static str {
        match (&self.namespaces, &self.relays) {
            (None, None) => "loopback",
            (None, Some(_)) => "loopback with relays",
            (Some(_), None) => "namespaces",
            (Some(_), Some(_)) => "namespaces with relays",
        }
    }

    fn address(&self, place: usize) -> IpAddr {
        let [a, b, c] = self.subnet;
        let loopback: IpAddr = Ipv4Addr::new(a, b, c, place as u8 + 1).into();
        self.namespaces.as_ref().map_or(loopback, |namespaces| namespaces.address(place))
    }

    /// The address of a node's relay. With namespaces, the relays listen on the bridge.
    fn relay_of(&self, place: usize) -> SocketAddr {
        let address: IpAddr =
            self.namespaces.as_ref().map_or(self.address(place), Namespaces::bridge_address);
        SocketAddr::new(address, RELAY_PORT + place as u16)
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
        let Some(namespaces) = &self.namespaces else { return Err("no names on loopback".to_owned()) };
        let names: Vec<_> = to.iter().map(|&place| (name, namespaces.address(place))).collect();
        namespaces.set_names(node, &names)
    }

    /// Like [`Network::resolve`], but `name` also has an IPv6 address for each host, at which nothing listens.
    ///
    /// # Errors
    /// As for [`Network::resolve`].
    pub fn resolve_in_two_families(&self, node: usize, name: &str, to: &[usize]) -> Result<(), String> {
        let Some(namespaces) = &self.namespaces else { return Err("no names on loopback".to_owned()) };
        let both =
            |&place: &usize| [namespaces.address(place), [0xfd00, 0, 0, 0, 0, 0, 0, 1 + place as u16].into()];
        let names: Vec<_> = to.iter().flat_map(both).map(|address| (name, address)).collect();
        namespaces.set_names(node, &names)
    }

    /// Returns the flags that make a node use the addresses of host `place`.
    pub fn flags(&self, place: usize) -> Vec<String> {
        let mut flags = Vec::new();
        for (listener, port) in [("--resp", RESP_PORT), ("--quic", QUIC_PORT), ("--admin", ADMIN_PORT)] {
            flags.extend([listener.to_owned(), self.socket(place, port).to_string()]);
        }
        if self.relays.is_some() {
            flags.extend(["--advertise".to_owned(), self.seed(place)]);
        }
        flags
    }

    /// The address at which other nodes and QUIC clients reach a node.
    pub fn seed(&self, place: usize) -> String {
        if self.relays.is_some() { self.relay_of(place) } else { self.socket(place, QUIC_PORT) }.to_string()
    }

    /// Gives a command the cluster secret, and makes it run in the host's namespace if there is one.
    pub fn enter(&self, place: usize, command: &mut Command) {
        command.env("RINGDOVE_SECRET", SECRET);
        if let Some(namespaces) = &self.namespaces {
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
        if let (Some(namespaces), None) = (&self.namespaces, &self.relays) {
            return namespaces.set_cuts(is_cut);
        }
        let all = (0..256).map(|pair| (pair / 16, pair % 16));
        self.relay(|rules| rules.cuts = all.filter(|&(from, to)| from != to && is_cut(from, to)).collect());
        Ok(())
    }

    /// Changes how the relays treat packets.
    ///
    /// # Panics
    /// If the network was made without relays.
    pub fn relay(&self, change: impl FnOnce(&mut Rules)) {
        self.relays.as_ref().expect("a network with relays").set(change);
    }
}
