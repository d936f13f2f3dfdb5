//! Runs BullMQ and dramatiq on three nodes, and kills the primary of their database.
//!
//! The programs are in `examples/queue_failover`.

use ringdove_testkit::permits::busy_permits;
use ringdove_testkit::{program, tools};
use std::path::Path;
use std::process::Command;

#[test]
fn acknowledged_jobs_complete_after_the_primary_is_killed() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let modules = root.join("tests/clients/node_modules");
    let (Some(python), Some(_)) = (tools::find(&["python3"]), tools::find(&["node"])) else { return };
    if !modules.join("bullmq").is_dir() {
        return tools::missing("BullMQ is not installed; `npm ci` in tests/clients does it");
    }
    if !Command::new(&python).args(["-c", "import dramatiq, redis"]).output().unwrap().status.success() {
        return tools::missing("dramatiq is not installed; `pip install 'dramatiq[redis]'` does it");
    }

    let _permits = busy_permits();
    let output = program::without_settings(Command::new(python))
        .arg(root.join("examples/queue_failover/run.py"))
        .arg("--ringdove")
        .arg(program::current())
        .env("NODE_PATH", modules)
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    println!("{report}");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(report.matches(" jobs acknowledged, 0 lost").count(), 2);
}
