//! Re-exports of the internal types that appear in the public API of clients, nodes, maps and settings.

pub use crate::drivers::node::serve::{Addresses, StartError};
pub use crate::drivers::pki::files::FilesError;
pub use crate::drivers::pki::{Role, Secret, SecretError, TlsError, Trust};
pub use crate::engine::client_wire::view::{ClusterView, ViewMember};
pub use crate::engine::ids::{
    Epoch, Incarnation, MapId, NodeId, PartitionId, Sequence, Slot, TableVersion, Version,
};
pub use crate::engine::resp::{Reply, ReplyError, ReplyLimits};
pub use crate::engine::table::{ClusterSettings, MapDefaults, Survival};
