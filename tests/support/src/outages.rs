//! Kills all nodes, or simulates a power cut, while clients write, and checks the writes after the restart.

use crate::cluster::{Cluster, Fault};
use crate::resp::number;
use std::fmt;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The parameters of a series of outages that each hit all nodes.
#[derive(Clone, Copy)]
pub struct Outages {
    pub nodes: usize,
    pub sync: &'static str,
    pub fault: Fault,
    /// Writes that were acknowledged earlier than this before an outage have to survive it.
    pub lost_max: Duration,
    pub rounds: usize,
}

/// What the clients have seen in all rounds.
#[derive(Default)]
pub struct Seen {
    acknowledged: u64,
    lost: u64,
    /// How long before an outage the earliest lost write was acknowledged.
    earliest: Duration,
    /// The longest time until all nodes served again.
    away_max: Duration,
}

impl fmt::Display for Outages {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = if self.fault == Fault::Kill { "killed" } else { "power cut" };
        write!(out, "| {} | `{}` | {fault} | {}", self.nodes, self.sync, self.rounds)
    }
}

impl fmt::Display for Seen {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Seen { acknowledged, lost, earliest, away_max } = self;
        write!(
            out,
            "{acknowledged} | {lost} | {:.1} s | {:.1} s |",
            earliest.as_secs_f64(),
            away_max.as_secs_f64()
        )
    }
}

/// The time and the result of each acknowledged increment of a counter.
type Acknowledged = Mutex<Vec<(Instant, u64)>>;

impl Outages {
    /// Runs the outages. After each one, every counter must include all durable increments, and must not
    /// exceed the number of increments that were sent.
    pub fn run(self) -> Seen {
        let mut cluster = Cluster::with_directories(self.nodes, &["--sync", self.sync], self.fault);
        let counters: Vec<Acknowledged> = (0..8).map(|_| Mutex::default()).collect();
        let mut seen = Seen::default();
        for round in 0..self.rounds {
            let killed = self.kill_under_load(&mut cluster, &counters);
            // Restart the nodes in a different order in each round.
            (0..self.nodes).for_each(|index| cluster.restart((index + round) % self.nodes));
            cluster.serves();
            seen.away_max = seen.away_max.max(killed.elapsed());
            let mut client = cluster.connect(0);
            for (index, acknowledged) in counters.iter().enumerate() {
                let found = number(client.words(&format!("GET counter{index}")).unwrap());
                let mut acknowledged = acknowledged.lock().unwrap();
                let last = acknowledged.last().map_or(0, |&(_, count)| count);
                assert!(found <= last + 1, "{found}, and {last} in round {round}: {self}");
                if let Some(&(at, _)) = acknowledged.iter().find(|&&(_, count)| count > found) {
                    let before = killed.saturating_duration_since(at);
                    assert!(before < self.lost_max, "{found}, not {last} in round {round}: {self}");
                    seen.earliest = seen.earliest.max(before);
                }
                seen.acknowledged += acknowledged.len() as u64;
                seen.lost += last.saturating_sub(found);
                acknowledged.clear();
            }
        }
        seen
    }

    /// Kills all nodes while clients write, and returns the time of the first kill.
    fn kill_under_load(self, cluster: &mut Cluster, counters: &[Acknowledged]) -> Instant {
        let began = Instant::now();
        std::thread::scope(|scope| {
            for (index, acknowledged) in counters.iter().enumerate() {
                let mut client = cluster.connect(index % self.nodes);
                scope.spawn(move || {
                    while let Ok(reply) = client.words(&format!("INCR counter{index}")) {
                        acknowledged.lock().unwrap().push((Instant::now(), number(reply)));
                    }
                });
            }
            let has_enough = |acknowledged: &Acknowledged| acknowledged.lock().unwrap().len() > 50;
            let lasts = self.lost_max.min(Duration::from_secs(2)) * 2;
            while !counters.iter().all(has_enough) || began.elapsed() < lasts {
                std::thread::sleep(Duration::from_millis(5));
            }
            let killed = Instant::now();
            cluster.kill_all();
            killed
        })
    }
}

/// A single node is killed three times, and may lose nothing.
pub const KILLED: Outages =
    Outages { nodes: 1, sync: "everysec", fault: Fault::Kill, lost_max: Duration::ZERO, rounds: 3 };
