//! The types from other modules and crates that appear in the client's arguments and results.

pub use crate::pki::files::FilesError;
pub use crate::pki::{Role, Secret, SecretError, TlsError, Trust};
pub use ringdove_core::client_wire::view::{ClusterView, ViewMember};
pub use ringdove_core::ids::{
    Epoch, Incarnation, MapId, NodeId, PartitionId, Sequence, Slot, TableVersion, Version,
};
pub use ringdove_core::resp::{Reply, ReplyError, ReplyLimits};
pub use ringdove_core::table::{ClusterSettings, MapDefaults, Survival};
