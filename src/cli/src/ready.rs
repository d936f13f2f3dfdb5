//! The lines that a node prints when it listens and when it serves, for programs that start nodes.

use ringdove_server::node::serve::Addresses;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

/// The addresses on which a node listens. Printed as `ringdove listening node=… name=… resp=…
/// quic=… admin=…` as soon as it listens, and with `ready` instead of `listening` once it is a
/// member and serves. Fields may be added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listening {
    /// The node's id.
    pub node: String,
    /// The node's display name.
    pub name: String,
    /// The address for Redis clients.
    pub resp: SocketAddr,
    /// The address for other nodes and QUIC clients.
    pub quic: SocketAddr,
    /// The address of the admin server.
    pub admin: SocketAddr,
}

const LISTENING: &str = "ringdove listening ";
const READY: &str = "ringdove ready ";

impl Listening {
    /// The node's addresses.
    pub fn of(addresses: &Addresses) -> Listening {
        let Addresses { node, name, quic, resp, admin } = addresses.clone();
        Listening { node: node.to_string(), name, resp, quic, admin }
    }

    /// Formats the `ringdove ready` line.
    pub fn ready(&self) -> String {
        format!("{READY}{}", self.fields())
    }

    fn fields(&self) -> String {
        let Listening { node, name, resp, quic, admin } = self;
        format!("node={node} name={name} resp={resp} quic={quic} admin={admin}")
    }
}

impl fmt::Display for Listening {
    /// Formats the `ringdove listening` line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{LISTENING}{}", self.fields())
    }
}

/// A parsed ready line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ready(pub Listening);

/// The line is not a ready line.
#[derive(Debug, PartialEq, Eq)]
pub struct NotReady;

impl FromStr for Ready {
    type Err = NotReady;

    fn from_str(line: &str) -> Result<Ready, NotReady> {
        let fields = line.trim().strip_prefix(READY).ok_or(NotReady)?;
        let field = |key: &str| {
            let mut pairs = fields.split(' ').filter_map(|field| field.split_once('='));
            pairs.find(|(name, _)| *name == key).map(|(_, value)| value).ok_or(NotReady)
        };
        let address = |key| field(key)?.parse().map_err(|_| NotReady);
        Ok(Ready(Listening {
            node: field("node")?.to_owned(),
            name: field("name")?.to_owned(),
            resp: address("resp")?,
            quic: address("quic")?,
            admin: address("admin")?,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn can_be_read_back() {
        let at = Listening {
            node: "00000000000000ab".to_owned(),
            name: "dove-1".to_owned(),
            resp: "127.0.0.1:6379".parse().unwrap(),
            quic: "[::1]:7379".parse().unwrap(),
            admin: "127.0.0.1:9379".parse().unwrap(),
        };
        assert_eq!(format!("{} later=field\n", at.ready()).parse(), Ok(Ready(at.clone())));
        assert_eq!(at.to_string().parse::<Ready>(), Err(NotReady));
        assert_eq!("ringdove ready node=1".parse::<Ready>(), Err(NotReady));
    }
}
