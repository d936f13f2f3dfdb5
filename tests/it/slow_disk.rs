//! Nodes whose disks are slow, or fail.

use ringdove_core::resp::Reply;
use ringdove_server::journal::Directory;
use ringdove_testkit::permits::permit;
use ringdove_testkit::process::{Process, start_with};
use ringdove_testkit::resp::Resp;
use ringdove_testkit::tools;
use ringdove_testkit::wait::eventually;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(60);

fn write(client: &mut Resp, key: u32) -> Result<(), String> {
    match client.words(&format!("SET key{key} {key}")).map_err(|error| error.to_string())? {
        Reply::Simple(_) => Ok(()),
        refused => Err(format!("{refused:?}")),
    }
}

/// Builds the preload library that slows down a node's disk. Returns the paths of the library and of its
/// control file, or `None` if this system does not support it.
fn slow_disk(root: &Path) -> Option<(PathBuf, PathBuf)> {
    let cc = tools::find(&["cc"])?;
    if !cfg!(target_os = "linux") {
        tools::missing("disks are only simulated on Linux");
        return None;
    }
    let (library, disk) = (root.join("slow_disk.so"), root.join("disk"));
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/slow_disk.c");
    let made =
        Command::new(cc).args(["-shared", "-fPIC", "-o"]).arg(&library).arg(source).arg("-ldl").status();
    assert!(made.expect("a compiler").success());
    fs::write(&disk, "0").expect("it is written");
    Some((library, disk))
}

#[test]
fn a_failed_sync_of_the_directory_is_not_taken_for_a_full_disk() {
    let _permit = permit();
    let root = tempfile::tempdir().expect("a directory");
    let Some((library, disk)) = slow_disk(root.path()) else { return };
    let data = root.path().join("data");
    let node = start_with(&["--data", data.to_str().expect("UTF-8")], |command| {
        command.env("LD_PRELOAD", &library).env("SLOW_DISK", &disk);
    });
    node.serve();
    let mut client = node.connect();
    let value = "x".repeat(1_000_000);
    let mut write_value = || assert!(client.call(&["SET", "key", &value]).unwrap().error().is_none());
    fs::write(&disk, "-2").expect("it is written");
    (0..80).for_each(|_| write_value());
    fs::write(&disk, "0").expect("it is written");
    eventually("the next segments are made", DEADLINE, || {
        write_value();
        fs::metadata(data.join("journal/000000000004.log")).map_err(|error| error.to_string())
    });
}

#[test]
fn others_do_not_wait_for_a_slow_disk_and_replace_a_broken_one() {
    let _permit = permit();
    let root = tempfile::tempdir().expect("a directory");
    let Some((library, disk)) = slow_disk(root.path()) else { return };
    let mut nodes: Vec<Process> = Vec::new();
    let start = |nodes: &[Process], index: usize| {
        let directory = root.path().join(format!("{index}"));
        let mut flags = vec!["--data".to_owned(), directory.to_str().expect("UTF-8").to_owned()];
        nodes.iter().take(2).for_each(|node| flags.extend(["--seed".to_owned(), node.quic.to_string()]));
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        start_with(&flags, |command| {
            if index == 2 {
                command.env("LD_PRELOAD", &library).env("SLOW_DISK", &disk);
            }
        })
    };
    for index in 0..3 {
        let node = start(&nodes, index);
        node.serve();
        nodes.push(node);
    }
    let unsynced_ms =
        |node: &Process| node.status().expect("a status").data_folder.expect("a directory").unsynced_ms;

    // Replies must not wait for the slow sync, so they all arrive while the sync is still running.
    let mut client = Resp::connect(nodes[0].resp).expect("it accepts");
    fs::write(&disk, "10000").expect("it is written");
    // The last acknowledged key. A write that fails is repeated, so all keys up to this one must exist at the end.
    let mut key = 0;
    eventually("the disk falls behind", DEADLINE, || {
        write(&mut client, key + 1)?;
        key += 1;
        let late_ms = unsynced_ms(&nodes[2]);
        if late_ms > 3_000 { Ok(()) } else { Err(format!("{late_ms} ms")) }
    });
    for _ in 0..200 {
        key += 1;
        write(&mut client, key).expect("it is written");
    }
    assert!(unsynced_ms(&nodes[2]) > 3_000, "replies waited for the disk");

    fs::write(&disk, "-1").expect("it is written");
    eventually("the node ends", DEADLINE, || {
        write(&mut client, key + 1)?;
        key += 1;
        if nodes[2].is_running() { Err("it runs".to_owned()) } else { Ok(()) }
    });
    assert!(!nodes[2].wait(DEADLINE).success());
    nodes[2].lines.wait_for("check the disk");
    // After a failed sync, the last writes may be missing, so the directory must be treated as after a
    // reboot.
    let previous_use =
        Directory::open(&root.path().join("2")).expect("a data directory").previous_use().clone();
    assert!(!previous_use.is_same_boot && !previous_use.is_copy, "{previous_use:?}");
    eventually("the others have taken over", DEADLINE, || write(&mut client, key));
    fs::write(&disk, "0").expect("it is written");
    nodes[2] = start(&nodes, 2);
    nodes[2].serve();
    let mut client = Resp::connect(nodes[2].resp).expect("it accepts");
    for key in 1..=key {
        let value = client.words(&format!("GET key{key}")).unwrap();
        assert_eq!(value, Reply::Bulk(key.to_string().into_bytes()));
    }
}
