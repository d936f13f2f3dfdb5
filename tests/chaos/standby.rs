//! Backups of one moment and standby clusters, with real processes under load.

use ringdove_core::resp::Reply;
use ringdove_testkit::child::Child;
use ringdove_testkit::cluster::{Cluster, HEAL_DEADLINE};
use ringdove_testkit::hosts::Hosts;
use ringdove_testkit::http;
use ringdove_testkit::network::{Need, SECRET};
use ringdove_testkit::permits::busy_permits;
use ringdove_testkit::process::{self, Process};
use ringdove_testkit::program::ringdove;
use ringdove_testkit::resp::Resp;
use ringdove_testkit::wait::eventually;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

fn command(words: &[&str], quic: SocketAddr) -> std::process::Command {
    let mut command = ringdove();
    command.args(words).args(["--quic", &quic.to_string()]);
    command
}

/// Runs a subcommand that must succeed, and returns its output.
fn run(words: &[&str], quic: SocketAddr) -> String {
    let output = command(words, quic).output().unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{words:?}: {printed}");
    printed
}

fn pipeline(client: &mut Resp, commands: impl IntoIterator<Item = String>) -> std::io::Result<Vec<Reply>> {
    client.pipeline(
        &commands.into_iter().map(|command| command.split(' ').map(Vec::from).collect()).collect::<Vec<_>>(),
    )
}

/// Sets a flag when it is dropped, so that a failed test stops its clients.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
fn a_backup_holds_one_moment_although_a_node_is_killed() {
    const ACCOUNTS: u64 = 500;
    for flags in [&["--partitions", "16"][..], &["--standalone"]] {
        // The rate limit makes the backup last beyond the kill.
        let mut cluster = Cluster::with_flags(3, &[flags, &["--observer-rate", "2mb"]].concat());
        let ballast = (0..4_000).map(|key| format!("SET ballast{key} {key:01000}"));
        pipeline(
            &mut cluster.connect(0),
            ballast.chain((0..ACCOUNTS).map(|key| format!("SET account{key} 1000"))),
        )
        .unwrap();
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("all.rdb").display().to_string();
        let primary = http::partitions(cluster.nodes[0].admin).unwrap().partitions.remove(0).primary.unwrap();
        let victim = cluster.nodes.iter().position(|node| node.node == primary).unwrap();
        let (resp, quic) = (cluster.nodes[(victim + 1) % 3].resp, cluster.nodes[(victim + 1) % 3].quic);
        let (is_over, transfers) = (AtomicBool::new(false), AtomicU64::new(0));
        std::thread::scope(|scope| {
            let _stop = Stop(&is_over);
            for _ in 0..3 {
                scope.spawn(|| {
                    let mut client = Resp::connect(resp).unwrap();
                    while !is_over.load(Relaxed) {
                        let number = transfers.fetch_add(1, Relaxed);
                        let (from, to) = (number * 7 % ACCOUNTS, number * 13 % ACCOUNTS);
                        let transfer = [
                            "MULTI".into(),
                            format!("DECRBY account{from} {number}"),
                            format!("INCRBY account{to} {number}"),
                            "EXEC".into(),
                        ];
                        if pipeline(&mut client, transfer).is_err() {
                            client = Resp::connect(resp).unwrap();
                        }
                    }
                });
            }
            let mut backup = Child::start(&mut command(&["backup", &file], quic));
            backup.lines.wait_for("of temporary space");
            cluster.nodes[victim].kill();
            assert!(backup.wait(HEAL_DEADLINE).success(), "{:?}", backup.lines.all());
        });
        let spare = process::start(&[]);
        spare.serve();
        run(&["restore", &file], spare.quic);
        let balances =
            pipeline(&mut spare.connect(), (0..ACCOUNTS).map(|key| format!("INCRBY account{key} 0")))
                .unwrap();
        let balances: Vec<i64> = balances
            .iter()
            .map(|reply| if let Reply::Integer(it) = reply { *it } else { panic!("{reply:?}") })
            .collect();
        assert!(balances.iter().any(|&balance| balance != 1_000));
        assert_eq!(balances.iter().sum::<i64>(), 1_000 * ACCOUNTS as i64);
    }
}

/// The write with this number, and a read of its key.
fn write_and_read(number: u64) -> (String, String) {
    let key = number / 10 % 50;
    match number % 10 {
        0 => (format!("SET text{key} {number} PXAT 4102444800000"), format!("GET text{key}")),
        1 => (format!("HSET hash{key} f{number} {number}"), format!("HLEN hash{key}")),
        2 => (format!("RPUSH list{key} {number}"), format!("LRANGE list{key} 0 -1")),
        3 => (format!("LMOVE list{key} done LEFT RIGHT"), "LRANGE done 0 -1".to_owned()),
        4 => (format!("SADD set{key} {number}"), format!("SORT_RO set{key}")),
        5 => (
            format!("ZADD scores{key} {number} m{}", number % 7),
            format!("ZRANGE scores{key} 0 -1 WITHSCORES"),
        ),
        6 => (format!("XADD stream{key} * n {number}"), format!("XRANGE stream{key} - +")),
        7 => (format!("SETBIT bits{key} {} 1", number * 97), format!("BITCOUNT bits{key}")),
        8 => (format!("COPY large copy{} REPLACE", key % 2), format!("LRANGE copy{} 2990 -1", key % 2)),
        _ => (format!("EVAL return(redis.call('INCR',KEYS[1])) 1 count{key}"), format!("GET count{key}")),
    }
}

/// Both procedures of the manual that end with a planned switch: the source is standalone, and has another secret.
#[test]
fn a_standalone_cluster_moves_to_a_sharded_one_over_a_long_link() {
    let _permits = busy_permits();
    let directory = tempfile::tempdir().unwrap();
    let secret = directory.path().join("secret").display().to_string();
    std::fs::write(&secret, "the secret of the target, which is long enough").unwrap();
    let mut source = Hosts::new(3, Need::Relays, &["--standalone"]);
    (0..3).for_each(|host| source.start(host));
    let mut target: Vec<Process> = vec![process::start(&["--partitions", "32", "--secret-file", &secret])];
    for _ in 0..2 {
        target.push(process::start(&["--secret-file", &secret, "--seed", &target[0].quic.to_string()]));
    }
    source.settle(HEAL_DEADLINE).unwrap();
    target.iter().for_each(Process::serve);
    source.network.relay(|rules| rules.client_delay = Duration::from_millis(50));
    let mut client = Resp::connect(source.resp(0)).unwrap();
    let large = format!("RPUSH large{}", (0..3_000).map(|item| format!(" {item:0100}")).collect::<String>());
    pipeline(&mut client, (0..3_000).map(|key| format!("SET ballast{key} {key:01000}")).chain([large]))
        .unwrap();

    let (url, quic) = (format!("ringdove://{}", source.quic(0)), target[0].quic);
    let other = directory.path().join("other").display().to_string();
    std::fs::write(&other, SECRET).unwrap();
    let import = || {
        Child::start(&mut command(
            &["import", &url, "--follow", "--secret-file", &secret, "--source-secret-file", &other],
            quic,
        ))
    };
    let is_over = AtomicBool::new(false);
    let (acknowledged, ending) = std::thread::scope(|scope| {
        let _stop = Stop(&is_over);
        let writer = scope.spawn(|| {
            for number in (0..).take_while(|_| !is_over.load(Relaxed)) {
                let replies =
                    pipeline(&mut client, [write_and_read(number).0, format!("SADD acknowledged {number}")])
                        .unwrap();
                match replies.iter().find_map(Reply::error) {
                    Some(error) if error.starts_with("READONLY") => return number,
                    error => assert_eq!(error, None),
                }
                std::thread::sleep(Duration::from_millis(2));
            }
            0
        });
        let mut first = import();
        first.lines.wait_for("has caught up");
        first.kill();
        let mut second = import();
        second.lines.wait_for("has caught up");
        assert!(target[1].connect().words("SET other v").unwrap().error().unwrap().starts_with("READONLY"));
        eventually("every node shows the lag", HEAL_DEADLINE, || {
            let metrics = http::get(target[2].admin, "/metrics")?.body;
            let lag = metrics
                .lines()
                .find_map(|line| line.strip_prefix("ringdove_standby_lag_seconds ")?.parse::<f64>().ok());
            lag.filter(|&lag| lag > 0.0).map(drop).ok_or(format!("{lag:?}"))
        });
        assert!(run(&["status", "--secret-file", &secret], target[2].quic).contains(" s behind"));
        // A busy machine can make a switch fail, which leaves both clusters as they were.
        eventually("the switch", HEAL_DEADLINE, || {
            let output = command(&["promote", "--secret-file", &secret], quic).output().unwrap();
            output.status.success().then_some(()).ok_or(String::from_utf8_lossy(&output.stderr).into_owned())
        });
        assert!(second.wait(HEAL_DEADLINE).success());
        (writer.join().unwrap(), second.lines.wait_for("switched"))
    });
    println!("{acknowledged} writes; {ending:?}");
    let reads = || {
        (0..500)
            .map(|number| write_and_read(number).1)
            .chain(["DBSIZE".into(), "SORT_RO acknowledged".into()])
    };
    let copied = pipeline(&mut target[1].connect(), reads()).unwrap();
    // A retired cluster answers no reads.
    run(&["promote", "--force", "--secret-file", &other], source.quic(1));
    assert!(copied == pipeline(&mut Resp::connect(source.resp(1)).unwrap(), reads()).unwrap());
    assert!(
        acknowledged > 100
            && matches!(copied.last(), Some(Reply::Array(all)) if all.len() as u64 == acknowledged)
    );
    assert_eq!(target[2].connect().words("SET other v").unwrap().error(), None);
}
