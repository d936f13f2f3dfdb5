//! The writers of unique keys from the fault runs, and their check, for tests that act on a cluster themselves.

use crate::faults::checks::{self, Bounds};
use crate::faults::history::{self, Outcome, Record, Recorder};
use crate::faults::keys::Keys;
use crate::faults::loads::{self, Loads};
use crate::hosts::Listeners;
use crate::resp::Resp;
use ringdove_core::resp::Reply;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Pause between two writes of one client, so that the load leaves processor time to the nodes.
const PACE: Duration = Duration::from_millis(2);

/// A set of running writers.
pub struct Load(Loads, Recorder);

/// The requests of a load that has ended.
pub struct Written(Vec<Record>);

impl Load {
    /// Starts one writer for each address. A writer whose node is gone continues at the next address.
    pub fn start(addresses: &[SocketAddr]) -> Load {
        let recorder = Recorder::default();
        let listeners = Listeners::new(Mutex::new(addresses.iter().copied().map(Some).collect()));
        let mut loads = Loads::new(&recorder, Keys::default());
        (0..addresses.len()).for_each(|home| loads.add(history::Load::Unique, &listeners, home, PACE));
        Load(loads, recorder)
    }

    /// Waits until `count` more writes were acknowledged.
    #[track_caller]
    pub fn run(&self, count: usize) {
        self.1.await_answers(count).expect("the load goes on");
    }

    /// Ends the load.
    pub fn finish(self) -> Written {
        drop(self.0);
        let written = Written(self.1.all());
        let slowest_us = written.0.iter().map(|write| write.return_us - write.invoke_us).max().unwrap_or(0);
        println!(
            "{} writes, errors {:?}, the slowest took {slowest_us} µs",
            written.0.len(),
            written.errors()
        );
        written
    }
}

impl Written {
    /// How often each error reply or failure of a connection occurred.
    fn errors(&self) -> BTreeMap<String, usize> {
        let mut errors: BTreeMap<String, usize> = BTreeMap::new();
        for write in self.0.iter().filter(|write| write.outcome != Outcome::Done) {
            *errors.entry(format!("{:?}", write.outcome)).or_default() += 1;
        }
        errors
    }

    /// Asserts that every acknowledged key has its value at `address`.
    #[track_caller]
    pub fn check(&self, address: SocketAddr) {
        let mut records: Vec<Record> = self.0.clone();
        records.extend(loads::read_back(&self.0, None, address).expect("the node answers"));
        let breaches: Vec<String> = checks::check(&records, &Bounds::ALWAYS_TROUBLED).breaches;
        assert!(breaches.is_empty(), "at {address}: {breaches:#?}");
    }

    /// Like `check`, but also asserts that no client received an error or lost its connection.
    #[track_caller]
    pub fn check_untroubled(&self, address: SocketAddr) {
        assert_eq!(self.errors(), BTreeMap::new());
        self.check(address);
    }
}

/// Writes a key in (almost) every partition at once, and returns the time until the last one is
/// acknowledged. Writes with an unknown outcome are repeated, which is safe for a plain `SET`.
///
/// # Panics
/// On any other refusal.
#[track_caller]
pub fn touch_everything(label: &str, address: SocketAddr) -> Duration {
    let start = Instant::now();
    let mut resp = Resp::connect(address).expect("the node accepts");
    let mut open: Vec<_> = (0..3_000)
        .map(|number| vec![b"SET".to_vec(), format!("{label}:{number}").into_bytes(), b"1".to_vec()])
        .collect();
    for _ in 0..5 {
        let replies = resp.pipeline(&open).expect("replies");
        let mut replies = replies.iter();
        open.retain(|_| match replies.next().and_then(Reply::error) {
            None => false,
            Some(doubt) if doubt.starts_with("INDOUBT") => true,
            Some(refusal) => panic!("refused after {:?}: {refusal}", start.elapsed()),
        });
        if open.is_empty() {
            return start.elapsed();
        }
    }
    panic!("still in doubt about {} writes after {:?}", open.len(), start.elapsed())
}
