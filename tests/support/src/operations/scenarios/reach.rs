//! Requests while some nodes don't reach each other, or while some partitions are lost.

use super::{PLAIN, ms, secs};
use crate::faults::history::{Outcome, Record};
use crate::faults::keys::Keys;
use crate::faults::rows::Row;
use crate::faults::stage::{Done, Stage};
use crate::network::Need;
use crate::operations::allowance::allowance;
use crate::resp::Resp;
use ringdove_core::resp::Reply;
use std::time::{Duration, Instant};

pub static SCENARIOS: &[Row] = &[
    Row {
        name: "one-link-cut",
        title: "one of the three links of three nodes is cut for a minute",
        network: Need::Cuts,
        act: one_link_cut,
        ..PLAIN
    },
    Row {
        name: "partitions-lost",
        title: "two of five nodes are killed: only the keys that they alone held fail, and at once",
        hosts: 5,
        act: partitions_lost,
        ..PLAIN
    },
];

/// Pause between two requests of a client: 25 per second.
const EVERY: Duration = ms(40);
/// `--op-timeout`: the time that a request may wait for a partition that has just lost its primary.
const PATIENCE: Duration = secs(8);

/// Returns the requests that were sent and completed within `span_us`.
fn within(records: &[Record], span_us: (u64, u64)) -> impl Iterator<Item = &Record> {
    records.iter().filter(move |record| record.invoke_us > span_us.0 && record.return_us < span_us.1)
}

/// Checks that the requests within `span_us` were served, unless their partition is lost. Also checks that the reply rate did
/// not fall by more than half after the fault. Each client has only one request in flight, so a few slow replies reduce the
/// rate sharply.
fn check_service(stage: &mut Stage, fault_us: u64, span_us: (u64, u64)) {
    let records: Vec<Record> = stage.recorder.all();
    let rate = |span_us: (u64, u64), counts: fn(&Outcome) -> bool| {
        let count = within(&records, span_us).filter(|record| counts(&record.outcome)).count();
        count as f64 * 1e6 / (span_us.1 - span_us.0) as f64
    };
    let before = rate((fault_us - 2_000_000, fault_us), Outcome::is_answer);
    stage.report.figure("requests/s before", before);
    stage.report.figure("requests/s during", rate(span_us, Outcome::is_answer));
    let replies = rate(span_us, |outcome| !outcome.is_broken());
    if replies < before / 2.0 {
        stage.breach(format!("{replies:.0} replies a second instead of {before:.0}"));
    }
    let is_failure = |record: &&Record| stage.kept.has(&record.key) && !record.outcome.is_answer();
    let failed: Vec<&Record> = within(&records, span_us).filter(is_failure).collect();
    if let Some(first) = failed.first() {
        stage.breach(format!(
            "{} requests for keys with a complete copy failed, first {first:?}",
            failed.len()
        ));
    }
}

fn one_link_cut(stage: &mut Stage) -> Done {
    stage.form(3)?;
    stage.write_keys(2_000, 100)?;
    // Each run cuts a different link, starting with the link between p2 and p3.
    let apart = [(1, 2), (0, 2), (0, 1)][stage.report.run as usize % 3];
    let clients = stage.clients(&[0, 1, 2], 2, EVERY);
    stage.pause_for(secs(3));
    let cut_us = stage.recorder.now_us();
    stage.hosts.network.cut(|from, to| (from, to) == apart || (to, from) == apart)?;
    stage.mark(format_args!("the link between p{} and p{} is cut", apart.0 + 1, apart.1 + 1));
    let grace = allowance(secs(5));
    stage.pause_for(grace);
    let (from, from_us) = (Instant::now(), stage.recorder.now_us());
    // Reads every key at every node, while the clients continue.
    stage.check_keys()?;
    stage.pause_for(stage.either(secs(10), secs(55)).saturating_sub(from.elapsed()));
    let to_us = stage.recorder.now_us();
    stage.hosts.network.cut(|_, _| false)?;
    stage.mark("the link is back");
    stage.recover()?;
    drop(clients);
    check_service(stage, cut_us, (from_us, to_us));
    Ok(())
}

fn partitions_lost(stage: &mut Stage) -> Done {
    stage.form(5)?;
    stage.write_keys(5_000, 100)?;
    let clients = stage.clients(&[0, 1, 2], 2, EVERY);
    stage.pause_for(secs(3));
    let killed_us = stage.recorder.now_us();
    stage.kill(&[3, 4]);
    stage.pause_for(allowance(PATIENCE + secs(2)));
    let (from, from_us) = (Instant::now(), stage.recorder.now_us());
    for host in 0..3 {
        replies_of_lost(stage, host)?;
    }
    stage.check_keys()?;
    stage.pause_for(secs(10).saturating_sub(from.elapsed()));
    let to_us = stage.recorder.now_us();
    drop(clients);
    check_service(stage, killed_us, (from_us, to_us));
    stage.start([3, 4], Duration::ZERO);
    stage.recover()?;
    let reply = stage.hosts.command(stage.report.run as usize % 5, &["accept-loss", "--yes"])?;
    stage.mark(format_args!("accept-loss: {reply}"));
    stage.settle()?;
    stage.check_keys()
}

/// Reads a key of a lost partition, both alone and together with keys of healthy partitions.
fn replies_of_lost(stage: &mut Stage, host: usize) -> Done {
    let names: Vec<String> = (0..stage.keys.count).map(Keys::name).collect();
    let (kept, lost): (Vec<_>, Vec<_>) = names.iter().partition(|name| stage.kept.has(name));
    let lost = lost.first().ok_or("no partition was lost")?.as_str();
    let mut keys: Vec<&str> = kept.iter().take(100).map(|name| name.as_str()).collect();
    keys.insert(50, lost);
    let get = |key: &&str| vec![b"GET".to_vec(), key.as_bytes().to_vec()];
    let several = std::iter::once("MGET").chain(keys[41..=50].iter().copied());
    let several: Vec<Vec<u8>> = several.map(|word| word.as_bytes().to_vec()).collect();
    let requests = [
        ("GET of a lost key", vec![get(&lost)]),
        ("101 GETs with a lost key", keys.iter().map(get).collect()),
        ("MGET with a lost key", vec![several]),
        ("DBSIZE", vec![vec![b"DBSIZE".to_vec()]]),
    ];
    let mut resp = Resp::connect(stage.hosts.resp(host)).map_err(|error| error.to_string())?;
    for (what, commands) in requests {
        let sent = Instant::now();
        let replies = resp.pipeline(&commands).map_err(|error| format!("{what}: {error}"))?;
        let took = sent.elapsed();
        stage.mark(format_args!("p{}: {what}: {:.3} s, {:?}", host + 1, took.as_secs_f64(), replies.last()));
        if took > allowance(secs(1)) {
            stage.breach(format!("p{}: {what} took {:.1} s", host + 1, took.as_secs_f64()));
        }
        let values = replies.iter().filter(|reply| matches!(reply, Reply::Bulk(_))).count();
        if commands.len() > 1 && values != 100 {
            stage.breach(format!("p{}: {what}: {values} values instead of 100", host + 1));
        }
    }
    Ok(())
}
