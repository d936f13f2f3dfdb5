//! Tells which secrets this node and its peers use.

use super::mesh::Mesh;
use ringdove_core::ids::NodeId;
use rustls::pki_types::CertificateDer;

impl Mesh {
    /// Whether this node accepts the built-in secret, which is public.
    pub fn accepts_built_in_secret(&self) -> bool {
        self.0.config.trust.is_development()
    }

    /// Whether this node accepts a previous secret.
    pub fn accepts_previous_secret(&self) -> bool {
        self.0.config.trust.has_previous_secret()
    }

    /// Whether `peer` signs its certificates with this node's previous secret; `None` without a link.
    pub fn uses_previous_secret(&self, peer: NodeId) -> Option<bool> {
        let identity = self.0.current(peer)?.connection.peer_identity()?;
        let chain: &Vec<CertificateDer<'static>> = identity.downcast_ref()?;
        Some(self.0.config.trust.is_of_previous_secret(chain.first()?))
    }
}
