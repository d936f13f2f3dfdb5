//! Measures the resident memory per entry of newly filled servers, both with and without the memory of the empty
//! process.

use super::Failure;
use super::measure::{CLIENTS, Comparison, VALUE_BYTES};
use super::rows::{Bar, Row, Samples, Unit};
use crate::bench::rig::load::Load;
use crate::bench::rig::redis::{IN_MEMORY, Redis};
use crate::bench::rig::servers::{Node, Server};
use std::net::SocketAddr;
use std::time::Duration;

/// A time to live that is long enough for no key to expire during the measurement.
const TTL_S: u64 = 86_400;
/// Each kind of entry has a label, a time to live, and the target ratio of ringdove's memory to Redis's.
const ENTRIES: [(&str, Option<u64>, f64); 2] =
    [("entry without TTL", None, 0.75), ("entry with TTL", Some(TTL_S), 0.63)];
/// How long to wait for the memory usage of a newly started server to become stable.
pub const REST: Duration = Duration::from_secs(2);

/// The labels of the two results for each kind of entry: without and with the memory of the empty process.
const FIGURES: [&str; 2] = ["growth", "process included"];

pub async fn measure(comparison: &mut Comparison) -> Result<(), Failure> {
    let keys = comparison.memory_keys;
    comparison
        .section("Memory", format!("resident, {keys} entries, keys of 16 B, values of {VALUE_BYTES} B"))?;
    for (entry, ttl_s, bar) in ENTRIES {
        comparison.progress.step(&format!("memory: {entry}"));
        let fill = Load { keys, ttl_s, ..Load::new("0:1", CLIENTS, 64, 0) };
        let runs = comparison
            .run_alternately(entry, comparison.runs, async |side| {
                if side == 0 {
                    let node = Node::start(&[]).await?;
                    filled(fill, &node.server, node.resp).await
                } else {
                    let redis = Redis::start(&comparison.directory, IN_MEMORY).await?;
                    filled(fill, &redis.server, redis.at).await
                }
            })
            .await?;
        for (index, name) in FIGURES.into_iter().enumerate() {
            let what = format!("{entry}, {name}");
            let figures = runs.each_ref().map(|runs| Samples::of(runs.iter().map(|run| run[index])));
            let bar = Bar::AtMost(bar);
            comparison.row(Row { what, unit: Unit::Bytes, beside: None, figures, wall: None, bar })?;
        }
    }
    Ok(())
}

/// Fills a newly started server. Returns its memory growth and its total memory, both in bytes per entry.
async fn filled(fill: Load, server: &Server, at: SocketAddr) -> Result<[f64; FIGURES.len()], Failure> {
    tokio::time::sleep(REST).await;
    let empty = server.resident_bytes();
    fill.fill(at).await?;
    let full = server.resident_bytes();
    Ok([full - empty, full].map(|bytes| bytes / fill.keys as f64))
}
