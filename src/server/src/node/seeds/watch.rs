//! Lets a member find a restarted seed before that seed forms a cluster of its own.
//!
//! New nodes wait only half a second before they form a cluster, and a dial of a dead address takes much longer to
//! fail. A member therefore probes the seeds to which it has no link, and dials a seed as soon as it answers.

use super::{Dialler, MEMBER_PERIOD, REDIAL_PERIOD};
use crate::quic::Prober;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How often a member of a small cluster probes a seed.
const PROBE_PERIOD: Duration = Duration::from_millis(200);
/// The period grows by `PROBE_PERIOD` with each group of this many peers, because one member's probe is enough.
const PEERS_PER_PERIOD: u32 = 4;
/// The maximum number of seeds that are dialled at once.
const DIALS_MAX: usize = 4;

/// Runs until the node ends.
pub(super) async fn run(dialler: &Dialler) {
    loop {
        while !dialler.is_member.get() || !is_missing_seeds(dialler) {
            let _has_timed_out = timeout(MEMBER_PERIOD, dialler.mesh.link_lost()).await;
        }
        match dialler.mesh.prober() {
            Ok(prober) => tokio::select! {
                () = probe(dialler, &prober) => {}
                () = follow_names(dialler) => {}
            },
            Err(error) => {
                tracing::debug!(%error, "cannot probe the seeds");
                sleep(REDIAL_PERIOD).await;
            }
        }
    }
}

fn is_missing_seeds(dialler: &Dialler) -> bool {
    !dialler.names.borrow().unresolved.is_empty() || !dialler.unlinked().is_empty()
}

/// The time between two probes. Its jitter spreads the probes of members that have lost a seed at the same time.
fn period(dialler: &Dialler) -> Duration {
    let groups: u32 = (dialler.mesh.peers().len() as u32 / PEERS_PER_PERIOD).max(1);
    (PROBE_PERIOD * groups).min(REDIAL_PERIOD).mul_f64(rand::random_range(0.7..1.0))
}

/// Probes and dials the seeds until none is missing.
async fn probe(dialler: &Dialler, prober: &Prober) {
    // The addresses that answer probes but give no link: until when each is left alone, and for how long that was.
    let mut resting: BTreeMap<SocketAddr, (Instant, Duration)> = BTreeMap::new();
    while dialler.is_member.get() && is_missing_seeds(dialler) {
        let mut due: BTreeSet<SocketAddr> = dialler.unlinked();
        resting.retain(|addr, (until, _)| due.contains(addr) && until.elapsed() < REDIAL_PERIOD);
        due.retain(|addr| resting.get(addr).is_none_or(|(until, _)| *until <= Instant::now()));
        let mut listening: Vec<SocketAddr> = prober.probe(&due, period(dialler)).await;
        listening.truncate(DIALS_MAX);
        let dialled = join_all(listening.iter().map(|&addr| dialler.mesh.dial_listener(addr))).await;
        for (addr, dialled) in listening.into_iter().zip(dialled) {
            dialler.remember(addr, &dialled);
            let rest = resting.get(&addr).map_or(PROBE_PERIOD / 2, |(_, rest)| REDIAL_PERIOD.min(*rest * 2));
            resting.insert(addr, (Instant::now() + rest, rest));
        }
    }
}

/// Looks the seeds up again and again while all of them are gone, because they may return at other addresses.
async fn follow_names(dialler: &Dialler) {
    loop {
        sleep(2 * period(dialler)).await;
        if dialler.linked().is_empty() {
            dialler.look_up().await;
        }
    }
}
