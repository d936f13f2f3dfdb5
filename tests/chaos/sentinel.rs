//! Clients that are configured for Redis Sentinel write to three nodes while their master fails.
//!
//! `cargo test-processes sentinel -- --ignored --nocapture` prints the pauses that `docs/faults.md` sums up.

use ringdove_core::resp::Reply;
use ringdove_testkit::child::{Child, Lines};
use ringdove_testkit::hosts::Hosts;
use ringdove_testkit::network::Need;
use ringdove_testkit::permits::{all_permits, busy_permits};
use ringdove_testkit::resp::Resp;
use ringdove_testkit::tools;
use ringdove_testkit::wait::eventually;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

const PASSWORD: &str = "the password for the data";
const SENTINEL_PASSWORD: &str = "the password for the sentinels";
const LIBRARIES: [&str; 3] = ["redis-py", "ioredis", "node-redis"];
const DEADLINE: Duration = Duration::from_secs(60);
/// The longest that a client should go without an acknowledged write after a kill.
const TARGET_MS: u64 = 6_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill,
    /// The master is stopped with SIGSTOP, so its connections stay open.
    Pause,
    /// The master loses its links to the other nodes, but clients still reach it.
    Cut,
    RollingRestart,
}

fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as u64
}

fn scripts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients")
}

fn are_clients_installed() -> bool {
    let (Some(python), Some(_)) = (tools::find(&["python3"]), tools::find(&["node"])) else { return false };
    let are_installed = scripts().join("node_modules/@redis/client").is_dir()
        && Command::new(python).args(["-c", "import redis"]).output().unwrap().status.success();
    if !are_installed {
        tools::missing("redis-py or node-redis is not installed; see tests/clients/README.md");
    }
    are_installed
}

/// A client program that adds numbers to the set that is named after its library.
struct Writer {
    library: &'static str,
    child: Child,
    errors: Lines,
}

/// An acknowledged write.
struct Write {
    number: u64,
    began_ms: u64,
    ended_ms: u64,
}

impl Writer {
    fn start(library: &'static str, sentinels: &[String]) -> Writer {
        let (program, script, passwords) = match library {
            "redis-py" => ("python3", "sentinel_writer.py", &[PASSWORD][..]),
            _ => ("node", "sentinel_writer.js", &[PASSWORD, SENTINEL_PASSWORD][..]),
        };
        let mut command = Command::new(program);
        command.arg(scripts().join(script)).arg(library).args(passwords).args(sentinels);
        let ((reader, writer), errors) = (std::io::pipe().unwrap(), Lines::default());
        errors.collect(reader);
        Writer { library, child: Child::spawn(command.stdout(Stdio::piped()).stderr(writer)), errors }
    }

    /// The writes that the program has reported so far.
    fn writes(&self) -> Vec<Write> {
        let parse = |line: &String| {
            let mut numbers = line.split(' ').map(|word| word.parse().expect(line));
            let mut next = || numbers.next().expect(line);
            Write { number: next(), began_ms: next(), ended_ms: next() }
        };
        self.child.lines.all().iter().map(parse).collect()
    }
}

/// Waits until every client has made several further writes.
fn await_progress(writers: &[Writer]) {
    let since_ms = now_ms();
    for writer in writers {
        eventually(&format!("{} writes", writer.library), DEADLINE, || {
            let count = writer.writes().iter().filter(|write| write.began_ms > since_ms).count();
            if count >= 10 { Ok(()) } else { Err(writer.errors.all().join("\n")) }
        });
    }
}

fn connect(nodes: &Hosts, place: usize) -> Resp {
    let mut resp = Resp::connect(nodes.resp(place)).unwrap();
    assert_eq!(resp.call(&["AUTH", PASSWORD]).unwrap(), Reply::Simple("OK".into()));
    resp
}

/// The node that the first node names as the master.
fn master(nodes: &Hosts) -> usize {
    let reply = connect(nodes, 0).words("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster").unwrap();
    let Reply::Array(address) = &reply else { panic!("{reply:?}") };
    let is_named = |&place: &usize| address[0] == Reply::Bulk(nodes.resp(place).ip().to_string().into());
    nodes.running().into_iter().find(is_named).expect("a member")
}

/// Injects a fault into a new cluster, and checks that no acknowledged write is lost. Returns for each library the
/// longest time between two acknowledgements, in milliseconds.
fn run(fault: Fault, mode: &str) -> Vec<u64> {
    let directory = tempfile::tempdir().unwrap();
    let file = |flag: &str, text: &str| {
        let path = directory.path().join(flag);
        std::fs::write(&path, text).unwrap();
        format!("--{flag}={}", path.display())
    };
    let files = [file("require-pass-file", PASSWORD), file("sentinel-pass-file", SENTINEL_PASSWORD)];
    let flags = [mode, "--sentinel-open", &files[0], &files[1]];
    let mut nodes = Hosts::new(3, Need::Relays, &flags);
    nodes.directories = Some(directory);
    (0..3).for_each(|place| nodes.start(place));
    nodes.settle(DEADLINE).unwrap();

    // The worst case: the master is also the first sentinel that the clients ask.
    let victim = master(&nodes);
    let sentinels: Vec<String> = (0..3).map(|step| nodes.resp((victim + step) % 3).to_string()).collect();
    let writers = LIBRARIES.map(|library| Writer::start(library, &sentinels));
    await_progress(&writers);
    let began_ms = now_ms();
    match fault {
        Fault::Kill => nodes.kill(victim),
        Fault::Pause => nodes.pause(victim),
        Fault::Cut => nodes.network.cut(|from, to| from == victim || to == victim).unwrap(),
        Fault::RollingRestart => {
            for place in 0..3 {
                nodes.stop(place, DEADLINE).unwrap();
                nodes.start(place);
                nodes.settle(DEADLINE).unwrap();
                await_progress(&writers);
            }
        }
    }
    await_progress(&writers);

    let mut survivor = connect(&nodes, (victim + 1) % 3);
    let longest_pause = |writer: &Writer| {
        let writes = writer.writes();
        let reply = survivor.call(&["SMEMBERS", writer.library]).unwrap();
        let Reply::Array(members) = &reply else { panic!("{reply:?}") };
        let stored = |write: &&Write| members.contains(&Reply::Bulk(write.number.to_string().into()));
        let lost: BTreeSet<u64> =
            writes.iter().filter(|write| !stored(write)).map(|write| write.number).collect();
        assert!(lost.is_empty(), "{} has lost {lost:?} after {fault:?}", writer.library);
        let pairs = writes.windows(2).filter(|pair| pair[1].ended_ms >= began_ms);
        pairs.map(|pair| pair[1].ended_ms.saturating_sub(pair[0].ended_ms)).max().expect("progress")
    };
    let pauses_ms = writers.iter().map(longest_pause).collect();
    assert_eq!(nodes.complaints(), Vec::<String>::new());
    pauses_ms
}

#[test]
fn clients_move_to_another_node() {
    if are_clients_installed() {
        let _permits = busy_permits();
        for fault in [Fault::Kill, Fault::Cut] {
            println!("{fault:?}: {LIBRARIES:?} paused for {:?} ms", run(fault, "--standalone"));
        }
    }
}

#[test]
#[ignore = "takes minutes, and its time limit needs a quiet machine"]
fn table_of_all_faults() {
    const RUNS: usize = 3;
    assert!(are_clients_installed());
    let _permits = all_permits();
    let mut slowest_ms = 0;
    println!("| mode | fault | {} |", LIBRARIES.join(" | "));
    for mode in ["--standalone", "--announce-mode=cluster"] {
        for fault in [Fault::Kill, Fault::Pause, Fault::Cut, Fault::RollingRestart] {
            let runs: Vec<Vec<u64>> = (0..RUNS).map(|_| run(fault, mode)).collect();
            let cell = |index: usize| {
                let seconds = runs.iter().map(|run| format!("{:.1}", run[index] as f64 / 1e3));
                seconds.collect::<Vec<_>>().join(", ") + " s"
            };
            println!(
                "| {mode} | {fault:?} | {} |",
                (0..LIBRARIES.len()).map(cell).collect::<Vec<_>>().join(" | ")
            );
            if fault == Fault::Kill {
                slowest_ms = runs.into_iter().flatten().fold(slowest_ms, u64::max);
            }
        }
    }
    assert!(slowest_ms <= TARGET_MS, "a client took {slowest_ms} ms to continue after a kill");
}
