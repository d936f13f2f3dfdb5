//! Tests `ringdove restore` with the files that Redis and Valkey leave behind.

use crate::redis_source::{DEADLINE, Source, assert_same, load_library, run};
use ringdove::types::Reply;
use ringdove_testkit::cluster::Cluster;
use ringdove_testkit::program::ringdove;
use ringdove_testkit::resp::encode;
use ringdove_testkit::tools;
use ringdove_testkit::wait::eventually;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Restores into an emptied cluster, and checks the exit code and a part of the messages.
#[track_caller]
fn restore(cluster: &Cluster, path: &Path, flags: &[&str], code: i32, part: &str) {
    run(&mut cluster.connect(0), &["FLUSHALL", "FUNCTION FLUSH"]);
    let mut command = ringdove();
    command.arg("restore").arg(path).args(["--quic", &cluster.nodes[0].quic.to_string()]).args(flags);
    let output = command.output().expect("the program runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(code) && said.contains(part), "{said}");
    if code != 0 {
        assert_eq!(run(&mut cluster.connect(0), &["DBSIZE"]), Reply::Integer(0));
    }
}

fn log(commands: &[&str]) -> Vec<u8> {
    commands.iter().flat_map(|command| encode(&command.split(' ').collect::<Vec<_>>())).collect()
}

#[test]
fn directories_and_compressed_dumps_of_real_servers_are_restored() {
    let cluster = Cluster::with_flags(1, &["--partitions", "16"]);
    for (program, preamble) in [("redis-server", "no"), ("redis-server-8", "yes"), ("valkey-server", "yes")] {
        let flags = ["--aof-use-rdb-preamble", preamble, "--aof-timestamp-enabled", "yes"];
        let Some(source) = Source::start(program, &flags) else { continue };
        let mut client = source.connect();
        load_library(&mut client, "early");
        source.write(1, 1_500);
        run(&mut client, &["CONFIG SET appendonly yes"]);
        eventually("the base file is written", DEADLINE, || match run(&mut client, &["INFO persistence"]) {
            Reply::Bulk(info) if String::from_utf8_lossy(&info).contains("aof_rewrite_in_progress:0") => {
                Ok(())
            }
            _ => Err(String::new()),
        });
        source.write(2, 1_500);
        load_library(&mut client, "late");
        run(&mut client, &["FUNCTION DELETE early", "SWAPDB 0 1", "SAVE", "CONFIG SET appendonly no"]);

        let directory = source.path().join("appendonlydir");
        restore(&cluster, &directory, &[], 0, "restored");
        assert_same(source.address, cluster.nodes[0].resp, 60);
        restore(&cluster, source.path(), &[], 1, "name the appendonlydir");
        let files = fs::read_dir(&directory).expect("a directory").map(|entry| entry.expect("a file").path());
        for part in files.filter(|path| path.extension().is_some_and(|end| end != "manifest")) {
            restore(&cluster, &part, &[], 1, "--partial-aof");
        }
        let Some(gzip) = tools::find(&["gzip"]) else { continue };
        assert!(Command::new(gzip).arg(source.path().join("dump.rdb")).status().expect("it runs").success());
        restore(&cluster, &source.path().join("dump.rdb.gz"), &[], 0, "restored");
        assert_same(source.address, cluster.nodes[0].resp, 60);
    }
}

#[test]
fn an_append_only_file_is_loaded_up_to_its_last_complete_transaction() {
    let (cluster, directory) = (Cluster::start(1), tempfile::tempdir().expect("a directory"));
    let file = directory.path().join("appendonly.aof");
    // The key `a` has expired by its own time, but a later command removed that expiry.
    let snapshot = |mark: &[u8]| {
        [b"REDIS0009\xfa", mark, b"\x011\xfc\x09\0\0\0\0\0\0\0\0\x01a\x011\xff", &[0; 8]].concat()
    };
    let commands = log(&["INCR a", "PERSIST a", "SET gone 1 PXAT 9", "INCR gone", "RENAME a b"]);
    let unfinished = [&log(&["MULTI", "INCR b"])[..], b"*1\r\n$4\r\nEX"].concat();
    for start in [snapshot(b"\x0caof-preamble"), log(&["SELECT 0", "SET a 1", "PEXPIREAT a 9"])] {
        fs::write(&file, [&start[..], &commands, &unfinished].concat()).expect("it is written");
        restore(&cluster, &file, &[], 0, &format!("ignoring its last {} bytes", unfinished.len()));
        let values = Reply::Array(vec![Reply::Null, Reply::Bulk(b"2".into()), Reply::Null]);
        assert_eq!(run(&mut cluster.connect(0), &["MGET a b gone"]), values);
        fs::write(&file, [&start[..], b"\0\0", &commands].concat()).expect("it is written");
        restore(&cluster, &file, &[], 1, &format!("damaged at byte {}", start.len()));
    }
    fs::write(&file, snapshot(b"\x08aof-base")).expect("it is written");
    restore(&cluster, &file, &[], 1, "only one part");
    restore(&cluster, &file, &["--partial-aof"], 0, "1 more had expired");

    fs::write(&file, unfinished).expect("it is written");
    let manifest = "file appendonly.aof seq 1 type b\nfile next seq 1 type i\n";
    fs::write(directory.path().join("appendonly.aof.manifest"), manifest).expect("it is written");
    restore(&cluster, directory.path(), &[], 1, "next: No such file");
    fs::write(directory.path().join("next"), commands).expect("it is written");
    restore(&cluster, directory.path(), &[], 1, "later files follow");
}

#[test]
fn the_limits_of_the_cluster_are_checked_before_anything_is_written() {
    let Some(source) = Source::start("redis-server", &["--appendonly", "yes"]) else { return };
    let cluster = Cluster::with_flags(1, &["--max-key-size", "1kb", "--max-value-size", "4kb"]);
    let (mut client, name, value) = (source.connect(), "n".repeat(2_000), "v".repeat(5_000));
    let oversized = [
        format!("SET {name} 1"),
        format!("SET string {value}"),
        format!("ZADD scores 1 {name}"),
        format!("HSET hash field {value}"),
        format!("RPUSH list {value}"),
        format!("XADD stream * field {value}"),
        "SETRANGE grown 5000 x".to_owned(),
    ];
    run(&mut client, &oversized.each_ref().map(String::as_str));
    run(&mut client, &[&format!("RPUSH fits {name} {name} {name}"), "SAVE", "CONFIG SET appendonly no"]);
    run(&mut client, &[&format!("DEL {name} string scores hash list stream grown")]);
    for path in ["dump.rdb", "appendonlydir"].map(|name| source.path().join(name)) {
        restore(&cluster, &path, &[], 1, "`scores` in database 0");
        restore(&cluster, &path, &["--skip-unsupported"], 0, "restored 1 keys");
        assert_same(source.address, cluster.nodes[0].resp, 1);
    }
}

#[test]
fn a_duplicate_of_an_idempotent_producer_adds_no_entry() {
    let (cluster, file) = (Cluster::start(1), tempfile::NamedTempFile::new().expect("a file"));
    let commands = ["xadd s IDMP p 1 5-0 a 1", "xadd s IDMP p 1 * a 1", "XADD s MAXLEN 0 IDMPAUTO p * a 1"];
    fs::write(&file, log(&commands)).expect("it is written");
    restore(&cluster, file.path(), &[], 0, "restored 1 keys");
    assert_eq!(run(&mut cluster.connect(0), &["XLEN s"]), Reply::Integer(1));
}

#[test]
fn the_additions_of_keydb_and_dragonfly_are_loaded_or_named() {
    let (cluster, file) = (Cluster::start(1), tempfile::NamedTempFile::new().expect("a file"));
    let write = |parts: &[&[u8]]| {
        fs::write(&file, [b"REDIS0009", &parts.concat()[..], b"\xff", &[0; 8]].concat())
            .expect("it is written")
    };
    let expiry = b"\xfa\x13keydb-subexpire-key\x01f\xfa\x14keydb-subexpire-when\x0d4102444800000";
    let (hash, stamp) = (b"\x04\x01h\x02\x01f\x01v\x01g\x01v", b"\xfa\x0bmvcc-tstamp\x011");
    let cron = [&b"\x40\x01c\x01s"[..], &[0; 16], b"\x01\x01k\0"].concat();
    write(&[hash, expiry, stamp, b"\x02\x01s\x01\x01f", expiry, &cron]);
    restore(&cluster, file.path(), &[], 1, "KeyDB's expiries of members (1)");
    restore(&cluster, file.path(), &["--skip-unsupported"], 0, "cron jobs of KeyDB (1)");
    let expiries = Reply::Array([4_102_444_800_000, -1].map(Reply::Integer).into());
    assert_eq!(run(&mut cluster.connect(0), &["HPEXPIRETIME h FIELDS 2 f g"]), expiries);

    let (version, sticky) = (b"\xfa\x06df-ver\x02v1", b"\xdc\x01\0\0\0");
    write(&[version, b"\x1e\x01j\x02{}", b"\x20\x01s\x01\x01m\x02-1", sticky, hash]);
    restore(&cluster, file.path(), &[], 1, "JSON documents of Dragonfly (1)");
    restore(&cluster, file.path(), &["--skip-unsupported"], 0, "restored 1 keys");
    write(&[version, b"\x21\x01b"]);
    restore(&cluster, file.path(), &["--skip-unsupported"], 1, "only Dragonfly has");
}
