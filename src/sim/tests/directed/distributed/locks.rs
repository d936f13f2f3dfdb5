//! Locks are fair, and protect their keys from expiry and eviction.

use super::{HOP_US, Stage};
use crate::mutants::catches;
use ringdove_core::clients::ConnectionId;
use ringdove_core::ids::NodeId;
use ringdove_core::mutants::{Mutant, Mutation};
use ringdove_sim::testing::SECOND_US;
use ringdove_store::EvictionPolicy;

/// How long [`Stage::hold`] keeps keys locked at least.
const HELD_US: u64 = 4 * SECOND_US;

impl Stage {
    /// Begins a transaction, and pauses the replicas of the coordinator's partition once the decision is written.
    pub(super) fn hold(&mut self, transaction: &str) {
        self.hold_for(transaction, HELD_US);
    }

    /// Begins a transaction, and returns its connection once the decision is on its way to the coordinator's follower.
    pub(super) fn decide(&mut self, transaction: &str) -> ConnectionId {
        let decisions = |stage: &Stage| stage.cluster.engine(stage.a.primary).stats().transactions;
        let (before, client): (u64, ConnectionId) =
            (decisions(self), self.cluster.send(self.entry, transaction));
        let is_decided: bool = (0..100).any(|_| {
            self.cluster.pass(HOP_US / 2);
            decisions(self) > before
        });
        assert!(is_decided);
        client
    }

    fn hold_for(&mut self, transaction: &str, held_us: u64) {
        self.decide(transaction);
        self.cluster.pass(HOP_US / 2);
        self.cluster.pause(self.a.primary, held_us);
        // The follower stores the decision first.
        self.cluster.pass(HOP_US);
        self.cluster.pause(self.a.follower, held_us);
    }

    pub(super) fn is_locked(&self) -> bool {
        // The partition may have moved, because a pause of other nodes leads to a new balance.
        let primary: NodeId =
            self.cluster.engine(self.b.primary).table().partitions[self.b.partition.index()].primary;
        self.cluster.engine(primary).partitions()[self.b.partition.index()].lock_figures().is_some()
    }
}

#[test]
fn transactions_neither_deadlock_nor_starve_single_commands() {
    catches(Mutant::NeverGiveWay, contend);
    catches(Mutant::ParkCommit, contend);
}

/// Transactions name two keys in opposite orders, while single commands use the same keys. Every client repeats its
/// request, and must never wait much longer than it takes to serve all other clients once.
fn contend(seed: u64, mutation: Mutation) -> bool {
    let mut stage = Stage::new(seed, mutation);
    let (forward, backward) = ("MULTI; INCR $a; INCR $b; EXEC", "MULTI; INCR $b; INCR $a; EXEC");
    let (a, b, entry): (NodeId, NodeId, NodeId) = (stage.a.primary, stage.b.primary, stage.entry);
    let requests: [(NodeId, &str); 8] = [
        (a, forward),
        (b, backward),
        (entry, forward),
        (entry, backward),
        (a, "INCR $a"),
        (a, "INCR $b"),
        (b, "INCR $a"),
        (b, "INCR $b"),
    ];
    let mut clients: [(ConnectionId, u64); 8] =
        requests.map(|(node, request)| (stage.cluster.send(node, request), 0));
    for now in 1..500 {
        stage.cluster.pass(HOP_US);
        for ((id, sent), (node, request)) in clients.iter_mut().zip(requests) {
            if now - *sent >= 200 {
                return false;
            }
            if let Some(reply) = stage.cluster.last_reply(*id) {
                assert!(!reply.starts_with('-'), "{request}: {reply}");
                (*id, *sent) = (stage.cluster.send(node, request), now);
            }
        }
    }
    assert!(stage.conflicts() > 0);
    stage.finish_transactions();
    true
}

#[test]
fn a_locked_key_does_not_expire() {
    catches(Mutant::SweepLockedKeys, expire_locked_key);
}

fn expire_locked_key(seed: u64, mutation: Mutation) -> bool {
    let mut stage = Stage::new(seed, mutation);
    assert_eq!((stage.ask("RPUSH $b x"), stage.ask("PEXPIRE $b 200")), (":1".into(), ":1".into()));
    stage.hold("MULTI; SET $a x; RPUSH $b y; PERSIST $b; EXEC");
    stage.cluster.pass(HELD_US - SECOND_US);
    assert!(stage.is_locked());
    if stage.cluster.engine(stage.b.primary).stats().expired > 0 {
        return false;
    }
    stage.finish_transactions();
    assert_eq!(stage.ask("LRANGE $b 0 -1"), "*2 $1 x $1 y");
    true
}

#[test]
fn a_locked_key_is_not_evicted() {
    let mut stage = Stage::new(1, Mutation::default());
    assert_eq!((stage.ask("RPUSH $b x"), stage.ask("SET {$b}other x")), (":1".into(), "+OK".into()));
    stage.hold("MULTI; SET $a x; RPUSH $b y; EXEC");
    let limit = |stage: &mut Stage, bytes_max: u64| {
        stage.cluster.input(stage.b.primary, |engine, now| {
            engine.admin(now).configure(|config| {
                (config.bytes_max, config.eviction) = (bytes_max, EvictionPolicy::AllKeysRandom)
            });
        });
    };
    limit(&mut stage, 1);
    stage.cluster.send(stage.b.primary, "SET {$b}new x");
    stage.cluster.pass(SECOND_US);
    assert!(stage.is_locked());
    limit(&mut stage, 0);
    stage.finish_transactions();
    assert_eq!(stage.ask("EXISTS {$b}other"), ":0");
    assert_eq!(stage.ask("LRANGE $b 0 -1"), "*2 $1 x $1 y");
}

#[test]
fn a_commit_gets_a_later_version_than_the_writes_before_it() {
    catches(Mutant::KeepTrialVersions, compare_versions);
}

/// Recovery and resynchronization assume that the versions in a partition's log increase.
fn compare_versions(seed: u64, mutation: Mutation) -> bool {
    let mut stage = Stage::new(seed, mutation);
    stage.hold("MULTI; SET $a x; SET $b x; EXEC");
    stage.cluster.send(stage.b.primary, "SET {$b}other x");
    stage.finish_transactions();
    let [other, committed] = ["RD.GETV {$b}other", "RD.GETV $b"].map(|command| {
        let reply: String = stage.ask(command);
        reply.rsplit([' ', ':']).next().and_then(|digits| digits.parse::<u64>().ok()).expect(&reply)
    });
    other < committed
}

#[test]
fn a_stuck_lock_holds_up_no_other_key() {
    let mut stage = Stage::new(1, Mutation::default());
    stage.hold_for("MULTI; SET $a x; SET $b x; EXEC", 20 * SECOND_US);
    stage.cluster.pass(10 * SECOND_US);
    assert!(stage.is_locked());
    let node: NodeId = stage.b.primary;
    let clients: [ConnectionId; 2] =
        ["GET $b", "GET {$b}other"].map(|command| stage.cluster.send(node, command));
    stage.cluster.pass(10 * HOP_US);
    let [locked, other] = clients.map(|client| stage.cluster.last_reply(client).unwrap_or_default());
    assert!(locked.starts_with("-TRYAGAIN") && other == "$-1", "{locked}, {other}");
    stage.finish_transactions();
    assert_eq!(stage.ask("GET $b"), "$1 x");
}

/// The decision stays unconfirmed while the participant hands its partition over, and a client writes to the locked key.
#[test]
fn a_new_primary_keeps_the_locks_of_a_prepared_transaction() {
    catches(Mutant::ForgetLocks, |seed, mutation| {
        let mut stage = Stage::new(seed, mutation);
        stage.decide("MULTI; SET $a x; SET $b x; EXEC");
        stage.cluster.network.cut(stage.a.follower, stage.a.primary);
        stage.hand_over_b();
        let writer: ConnectionId = stage.cluster.send(stage.b.follower, "APPEND $b y");
        stage.cluster.pass(10 * HOP_US);
        stage.cluster.network.heal();
        assert!(stage.cluster.wait_last(writer).starts_with(':'));
        stage.cluster.pass(SECOND_US);
        let value: String = stage.ask("GET $b");
        assert!(value == "$2 xy" || value == "$1 x", "{value}");
        value == "$2 xy"
    });
}
