//! Feature levels as users see them. `tests/support/src/faults/upgrade.rs` replaces nodes of one build with nodes of another.

use bytes::Bytes;
use ringdove_client::pki::{Secret, Trust};
use ringdove_client::quic::{ClientConnection, DownReason, Hello};
use ringdove_core::frame::Class;
use ringdove_core::ids::{Level, NodeId};
use ringdove_core::resp::Reply;
use ringdove_server::clock::Clock;
use ringdove_server::quic::{Links, LocalFuture, Mesh, MeshConfig, Rejection};
use ringdove_testkit::cluster::Cluster;
use ringdove_testkit::program::ringdove;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;
use std::rc::Rc;
use std::sync::mpsc;
use std::time::Duration;

const SECRET: &str = "a secret for two programs";

#[test]
fn a_new_cluster_is_at_the_newest_level_and_tells_each_members_version() {
    let cluster = Cluster::start(1);
    let status = cluster.status();
    assert_eq!((status.level, status.level_obstacle), (Level::NEWEST.0, None));
    assert_eq!(status.members[0].version, env!("CARGO_PKG_VERSION"));
    let mut redis = cluster.connect(0);
    assert_eq!(redis.words("CONFIG SET hold-level yes").unwrap(), Reply::Simple("OK".to_owned()));
    let held = redis.words("CONFIG GET hold-level").unwrap();
    assert!(format!("{held:?}").contains("yes") || format!("{held:?}").contains("121, 101, 115"), "{held:?}");
}

/// An explicit `min-copies` must override the value derived from `replicas`, even if it equals the current
/// value.
#[test]
fn explicit_replica_counts_are_applied() {
    let cluster = Cluster::start(1);
    let mut redis = cluster.connect(0);
    for (parameters, min_copies) in [
        ("min-copies 1 replicas 1", "1"),
        ("replicas 3 min-copies 1", "1"),
        ("min-copies 4 replicas 4", "4"),
        ("replicas 2 min-copies 2", "2"),
        ("replicas 3", "2"),
    ] {
        let set = redis.words(&format!("CONFIG SET {parameters}")).unwrap();
        assert_eq!(set, Reply::Simple("OK".to_owned()), "{parameters}");
        let shown = redis.words("CONFIG GET min-copies").unwrap();
        let expected = ["min-copies", min_copies].map(|text| Reply::Bulk(text.into()));
        assert_eq!(shown, Reply::Array(expected.to_vec()), "{parameters}");
    }
}

/// A member of a cluster with a level that no program supports yet.
struct Later;

impl Links for Later {
    fn outdated(&self, hello: &Hello) -> Option<String> {
        Some(Level::NEWEST.next().outdates(Level(hello.protocol_max)))
    }

    fn link_up(&self, _: NodeId, _: &Hello, _: SocketAddr) {}
    fn link_down(&self, _: NodeId, _: DownReason) {}
    fn link_reset(&self, _: NodeId, _: &Hello) {}
    fn frames(&self, _: NodeId, _: Class, _: &mut Vec<Bytes>) {}
    fn receiving(&self, _: NodeId, _: Class) {}
    fn datagram(&self, _: NodeId, _: Bytes) {}
    fn request(&self, _: NodeId, _: Bytes) -> LocalFuture<Result<Bytes, Rejection>> {
        Box::pin(std::future::pending())
    }
    fn client(&self, _: ClientConnection, _: Option<ringdove_session::CallUser>) {}
    fn accepts(&self, _: &Hello) -> Result<(), Rejection> {
        Ok(())
    }
}

#[test]
fn a_build_too_old_for_the_cluster_exits_with_an_error() {
    let (told, address) = mpsc::channel();
    let (end, ended) = tokio::sync::oneshot::channel::<()>();
    let later = std::thread::spawn(move || {
        ringdove_server::runtime().unwrap().block_on(async {
            let trust = Trust::from_secret(&Secret::new(SECRET).unwrap()).unwrap();
            let listen = (Ipv4Addr::LOCALHOST, 0).into();
            let config = MeshConfig::new(listen, trust, NodeId(7), Clock::default());
            let mesh = Mesh::bind(config, Rc::new(Later)).unwrap();
            told.send(mesh.advertised_addr()).unwrap();
            let _ended = ended.await;
        });
    });
    let seed = address.recv_timeout(Duration::from_secs(20)).unwrap().to_string();
    let mut command = ringdove();
    command.env("RINGDOVE_SECRET", SECRET).args(["node", "--seed", &seed]);
    for listener in ["--resp", "--quic", "--admin"] {
        command.args([listener, "127.0.0.1:0"]);
    }
    let output = command.stdin(Stdio::null()).output().unwrap();
    drop(end);
    later.join().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    let needed = format!("level {}", Level::NEWEST.next());
    let supported = format!("supports level {} at most", Level::NEWEST);
    for part in ["can't join", &needed, &supported, env!("CARGO_PKG_VERSION"), "install"] {
        assert!(said.contains(part), "`{part}` is missing in {said}");
    }
}
