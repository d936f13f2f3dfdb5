//! The check that a failure is only a pause does not believe the engines.

use crate::mutants::catches;
use ringdove_core::mutants::Mutant;
use ringdove_core::table::{ClusterSettings, Survival};
use ringdove_engine::config::EngineConfig;
use ringdove_sim::checks::Pauses;
use ringdove_sim::cluster::{Cluster, OpKind};
use ringdove_sim::testing::{SECOND_US, formed_with, reply, submit};

#[test]
fn a_wrong_obstacle_does_not_excuse_its_own_errors() {
    catches(Mutant::NeedAllReplicas, |seed, mutation| {
        let settings =
            ClusterSettings { partitions: 4, replicas: 3, min_copies: 2, survival: Survival::Auto };
        let (mut cluster, nodes) =
            formed_with(seed, EngineConfig { mutation, ..EngineConfig::default() }, settings, 3);
        let mut pauses = Pauses::default();
        let mut observe = |cluster: &mut Cluster, seconds: u64| {
            for _ in 0..10 * seconds {
                cluster.run(SECOND_US / 10);
                pauses.observe(cluster);
            }
        };
        observe(&mut cluster, 12);
        cluster.crash(nodes[2]);
        observe(&mut cluster, 6);
        let at_once = submit(&mut cluster, nodes[0], 1, &[b"SET", b"k", b"v"]);
        observe(&mut cluster, 10);
        let reply = at_once.or_else(|| reply(&mut cluster, 1)).unwrap();
        reply == b"+OK\r\n" || pauses.check(&cluster, nodes[0], Some(&reply), OpKind::default()).is_ok()
    });
}
