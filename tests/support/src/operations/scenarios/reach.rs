//! Requests while some nodes don't reach each other, or while some partitions are lost.

use super::{Needs, PLAIN, Scenario, ms, secs};
use crate::operations::allowance::allowance;
use crate::operations::clients::{Outcome, Request};
use crate::operations::keys::Keys;
use crate::operations::trial::{Done, Trial};
use crate::resp::Resp;
use ringdove_core::resp::Reply;
use std::time::{Duration, Instant};

pub static SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "one-link-cut",
        title: "one of the three links of three nodes is cut for a minute",
        needs: Needs::Cuts,
        act: one_link_cut,
        ..PLAIN
    },
    Scenario {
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

/// Returns the requests that were sent after `from` and completed before `to`.
fn between(requests: &[Request], from: Instant, to: Instant) -> Vec<&Request> {
    requests.iter().filter(|request| request.sent > from && request.sent + request.took < to).collect()
}

fn rate(requests: &[&Request], time: Duration) -> f64 {
    let served = requests.iter().filter(|request| request.outcome == Outcome::Served).count();
    served as f64 / time.as_secs_f64()
}

fn one_link_cut(trial: &mut Trial) -> Done {
    trial.form(3)?;
    trial.write_keys(2_000, 100)?;
    // Each run cuts a different link, starting with the link between p2 and p3.
    let apart = [(1, 2), (0, 2), (0, 1)][trial.run as usize % 3];
    let clients = trial.clients(&[0, 1, 2], 2, EVERY);
    trial.pause(secs(3));
    let cut = Instant::now();
    trial.hosts.network.cut(|from, to| (from, to) == apart || (to, from) == apart)?;
    trial.step(format_args!("the link between p{} and p{} is cut", apart.0 + 1, apart.1 + 1));
    let grace = allowance(secs(5));
    trial.pause(grace);
    let from = Instant::now();
    // Reads every key at every node, while the clients continue.
    trial.check_keys()?;
    trial.pause(trial.either(secs(10), secs(55)).saturating_sub(from.elapsed()));
    let to = Instant::now();
    trial.hosts.network.cut(|_, _| false)?;
    trial.step("the link is back");
    trial.recover()?;
    let requests = clients.stop();
    let before = between(&requests, cut.checked_sub(secs(2)).unwrap_or(cut), cut);
    let during = between(&requests, from, to);
    let not_served: Vec<_> = during.iter().filter(|request| request.outcome != Outcome::Served).collect();
    trial.figure("requests/s before", rate(&before, secs(2)));
    trial.figure("requests/s during", rate(&during, to - from));
    if let Some(first) = not_served.first() {
        let (count, of, after) = (not_served.len(), during.len(), (first.sent - cut).as_secs_f64());
        let (host, outcome) = (first.host + 1, &first.outcome);
        trial.fault(format!(
            "{count} of {of} requests failed, the first {after:.1} s after the cut at p{host}: {outcome:?}"
        ));
    }
    check_rate(trial, &before, &during, to - from);
    trial.check_requests(&requests)
}

/// Checks that the reply rate did not fall by more than half. Each client has only one request in flight, so
/// a few slow replies reduce the rate sharply.
fn check_rate(trial: &mut Trial, before: &[&Request], during: &[&Request], time: Duration) {
    let answered = during.iter().filter(|request| request.outcome != Outcome::Broken).count();
    let (before, during) = (rate(before, secs(2)), answered as f64 / time.as_secs_f64());
    if during < before / 2.0 {
        trial.fault(format!("{during:.0} replies a second instead of {before:.0}"));
    }
}

fn partitions_lost(trial: &mut Trial) -> Done {
    trial.form(5)?;
    trial.write_keys(5_000, 100)?;
    let clients = trial.clients(&[0, 1, 2], 2, EVERY);
    trial.pause(secs(3));
    let killed = Instant::now();
    trial.kill(&[3, 4]);
    trial.pause(allowance(PATIENCE + secs(2)));
    let from = Instant::now();
    for host in 0..3 {
        replies_of_lost(trial, host)?;
    }
    trial.check_keys()?;
    trial.pause(secs(10).saturating_sub(from.elapsed()));
    let to = Instant::now();
    let requests = clients.stop();
    let before = between(&requests, killed.checked_sub(secs(2)).unwrap_or(killed), killed);
    let during = between(&requests, from, to);
    trial.figure("requests/s before", rate(&before, secs(2)));
    trial.figure("requests/s during", rate(&during, to - from));
    check_rate(trial, &before, &during, to - from);
    let is_wrong = |request: &&&Request| trial.kept.has(&request.key) && request.outcome != Outcome::Served;
    let wrong = during.iter().filter(is_wrong).count();
    if wrong > 0 {
        trial.fault(format!("{wrong} requests for keys with a complete copy failed"));
    }
    trial.start([3, 4], Duration::ZERO);
    trial.recover()?;
    let reply = trial.hosts.command(trial.run as usize % 5, &["accept-loss", "--yes"])?;
    trial.step(format_args!("accept-loss: {reply}"));
    trial.settle()?;
    trial.check_keys()?;
    trial.check_requests(&requests)
}

/// Reads a key of a lost partition, both alone and together with keys of healthy partitions.
fn replies_of_lost(trial: &mut Trial, host: usize) -> Done {
    let names: Vec<String> = (0..trial.keys.count).map(Keys::name).collect();
    let (kept, lost): (Vec<_>, Vec<_>) = names.iter().partition(|name| trial.kept.has(name));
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
    let mut resp = Resp::connect(trial.hosts.resp(host)).map_err(|error| error.to_string())?;
    for (what, commands) in requests {
        let sent = Instant::now();
        let replies = resp.pipeline(&commands).map_err(|error| format!("{what}: {error}"))?;
        let took = sent.elapsed();
        trial.step(format_args!("p{}: {what}: {:.3} s, {:?}", host + 1, took.as_secs_f64(), replies.last()));
        if took > allowance(secs(1)) {
            trial.fault(format!("p{}: {what} took {:.1} s", host + 1, took.as_secs_f64()));
        }
        let values = replies.iter().filter(|reply| matches!(reply, Reply::Bulk(_))).count();
        if commands.len() > 1 && values != 100 {
            trial.fault(format!("p{}: {what}: {values} values instead of 100", host + 1));
        }
    }
    Ok(())
}
