//! The module `ringdove::types` of versions 0.1.1 to 0.5.0: its names, and the exact signatures of their methods. The rest of
//! an internal module may change, but these items appear in the crate's documentation.

use ringdove::config::CredentialsError;
use ringdove::types::{
    Addresses, ClusterSettings, ClusterView, Epoch, FilesError, Incarnation, MapDefaults, MapId, NodeId,
    PartitionId, Reply, ReplyError, ReplyLimits, Role, Secret, SecretError, Sequence, Slot, StartError,
    Survival, TableVersion, TlsError, Trust, Version, ViewMember,
};
use std::net::SocketAddr;
use std::path::Path;
use std::time::SystemTime;

#[test]
fn ids_keep_their_methods() {
    let _: fn(u64) -> Incarnation = Incarnation::first;
    let _: [fn(Incarnation, NodeId) -> Incarnation; 3] =
        [Incarnation::successor, Incarnation::decided_by, Incarnation::offshoot];
    let _: fn(Incarnation, NodeId) -> bool = Incarnation::is_begun_by;
    let _: [fn(Incarnation, Incarnation) -> bool; 2] = [Incarnation::skips_from, Incarnation::same_lineage];
    // Its result has an internal type.
    let _ = NodeId::as_voter;
    let _: fn(&[u8]) -> Slot = Slot::of;
    let _: fn(Slot, u16) -> PartitionId = Slot::partition;
    let _: fn(PartitionId, u16) -> (Slot, Slot) = PartitionId::slots;
    let _: fn(PartitionId) -> usize = PartitionId::index;
    let _: fn(Version) -> u64 = Version::wall_ms;
    let _: fn(u16) -> MapId = MapId::of_database;
    let _: fn(MapId) -> Option<u16> = MapId::database;
    let _: MapId = MapId::TRANSACTIONS;
    let _: fn(MapId) -> Option<usize> = MapId::slot;
    assert_eq!(MapId::of_database(3).database(), Some(3));
    assert_eq!(
        (Epoch(1u64).next(), TableVersion(1u64).next(), Sequence(1u64).next(), Sequence::MAX),
        (Epoch(2), TableVersion(2), Sequence(2), Sequence(u64::MAX))
    );
}

#[test]
fn views_and_settings_keep_their_methods() {
    // Their first argument has an internal type.
    let _ = ClusterView::of;
    let _: fn(_, &'static str) -> ClusterView = ClusterView::from_zone;
    let _: fn(&ClusterView) -> Vec<u8> = ClusterView::encode;
    let _: fn(&[u8]) -> Result<ClusterView, _> = ClusterView::decode;
    let _: fn(&ClusterView) -> Incarnation = ClusterView::incarnation;
    let _: fn(&ClusterView) -> TableVersion = ClusterView::version;
    let _: fn(&ClusterView) -> &[ViewMember] = ClusterView::members;
    let _: fn(&ClusterView) -> u16 = ClusterView::partition_count;
    let _: fn(&ClusterView, Slot) -> PartitionId = ClusterView::partition_of;
    let _: fn(&ClusterView, PartitionId) -> Option<ViewMember> = ClusterView::primary;
    let _: fn(&ClusterView, PartitionId) -> Option<ViewMember> = ClusterView::nearby;
    let _: fn(&ClusterView, &ClusterView) -> bool = ClusterView::supersedes;

    let quic = SocketAddr::from(([127, 0, 0, 1], 1));
    let ViewMember { node, quic } = ViewMember { node: NodeId(1u64), quic };
    let _ = Addresses { node, name: String::new(), quic, resp: quic, admin: quic };
    let _ = MapDefaults { ttl_ms: 1u64, idle_ms: 1u64, bytes_max: 1u64 };
    let settings =
        ClusterSettings { partitions: 4u16, replicas: 3u8, min_copies: 2u8, survival: Survival::Auto };
    assert_eq!((settings.copies().replicas, settings.copies().min_copies), (3u8, 2u8));
    assert!(settings.may_become(&ClusterSettings { replicas: 2, ..settings }));
    assert!(!settings.may_become(&ClusterSettings { partitions: 8, ..settings }));
}

#[test]
fn replies_and_credentials_keep_their_methods() {
    type Parsed = Result<Option<(Reply, usize)>, ReplyError>;
    let _: fn(&[u8], &ReplyLimits) -> Parsed = Reply::parse;
    let _: fn(&Reply) -> Option<&str> = Reply::error;
    let _: fn(Vec<u8>) -> Result<Secret, SecretError> = Secret::new;
    let _: fn(&Path) -> Result<Secret, SecretError> = Secret::from_file;
    let _: fn(&Secret) -> Result<Trust, TlsError> = Trust::from_secret;
    let _: fn(&Trust) -> Option<SystemTime> = Trust::valid_until;
    let _: fn(&Trust) -> Result<rustls::ServerConfig, TlsError> = Trust::public_server_config;
}

/// A new variant would break programs that match these enums without a wildcard.
#[test]
fn enums_keep_their_variants() {
    let _ = |error: StartError| match error {
        StartError::Bind { what: _, addr: _, error } => error.to_string(),
        StartError::Credentials(error) => CredentialsError::to_string(&error),
        StartError::Data(error) => error.to_string(),
        StartError::RespTls(reason) | StartError::Advertise(reason) | StartError::Log(reason) => reason,
    };
    let _ = |error: FilesError| match error {
        FilesError::Io { path: _, error: _ } | FilesError::Content { path: _, reason: _ } => {}
        FilesError::Name | FilesError::Tls(_) => {}
    };
    let _ = |error: TlsError| match error {
        TlsError::Rustls(_) | TlsError::Sign(_) => {}
        TlsError::Authority(_) | TlsError::Unacceptable(_) | TlsError::NotANode => {}
    };
    let _ = |error: SecretError| match error {
        SecretError::Unreadable { path: _, error: _ } | SecretError::TooShort(_) | SecretError::TooLong => {}
    };
    let _ = |error: ReplyError| match error {
        ReplyError::UnknownType(_) | ReplyError::Malformed | ReplyError::TooBig => {}
    };
    let _ = |role: Role| match role {
        Role::Node | Role::Client => {}
    };
}
