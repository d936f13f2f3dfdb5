//! One of three nodes has a disk that is slow, and then fails.

use crate::harness::cluster::turn;
use crate::harness::process::{Process, start_with};
use crate::harness::resp::Resp;
use crate::harness::tools;
use crate::harness::wait::eventually;
use ringdove::drivers::journal::Folder;
use ringdove::engine::resp::Reply;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(60);

fn write(client: &mut Resp, key: u32) -> Result<(), String> {
    match client.words(&format!("SET key{key} {key}")).map_err(|error| error.to_string())? {
        Reply::Simple(_) => Ok(()),
        refused => Err(format!("{refused:?}")),
    }
}

#[test]
fn others_do_not_wait_for_a_slow_disk_and_replace_a_broken_one() {
    let Some(cc) = tools::find(&["cc"]) else { return };
    if !cfg!(target_os = "linux") {
        return tools::missing("disks are only simulated on Linux");
    }
    let _turn = turn();
    let root = tempfile::tempdir().expect("a folder");
    let (library, disk) = (root.path().join("slow_disk.so"), root.path().join("disk"));
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/support/slow_disk.c");
    let made =
        Command::new(cc).args(["-shared", "-fPIC", "-o"]).arg(&library).arg(source).arg("-ldl").status();
    assert!(made.expect("a compiler").success());
    fs::write(&disk, "0").expect("it is written");

    let mut nodes: Vec<Process> = Vec::new();
    let start = |nodes: &[Process], index: usize| {
        let folder = root.path().join(format!("{index}"));
        let mut flags = vec!["--data".to_owned(), folder.to_str().expect("UTF-8").to_owned()];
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
        |node: &Process| node.status().expect("a status").data_folder.expect("a folder").unsynced_ms;

    // Replies don't wait for the sync: it is still going on when they are all there.
    let mut client = Resp::connect(nodes[0].resp).expect("it accepts");
    fs::write(&disk, "10000").expect("it is written");
    let mut key = 0;
    eventually("the disk falls behind", DEADLINE, || {
        key += 1;
        write(&mut client, key)?;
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
        key += 1;
        write(&mut client, key)?;
        if nodes[2].is_running() { Err("it runs".to_owned()) } else { Ok(()) }
    });
    let said = nodes[2].lines.all().join("\n");
    assert!(!nodes[2].wait(DEADLINE).success() && said.contains("check the disk"), "{said}");
    // Its copies may lack their last writes, although the machine has been running.
    let past = Folder::open(&root.path().join("2")).expect("a data folder").past().clone();
    assert!(!past.is_same_boot && !past.is_copy, "{past:?}");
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
