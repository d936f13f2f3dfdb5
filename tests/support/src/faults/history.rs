//! Requests of clients and their outcomes, in the order of the replies.

use crate::wait::wait;
use serde::Serialize;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The client number of the reads that only serve the checks.
pub const CHECKER: u16 = u16::MAX;
/// The beginning of the error of a request whose connection failed.
pub const BROKEN: &str = "connection";

/// The kind of work of a client, which decides the check that applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Load {
    /// Writes every key once.
    Unique,
    /// Reads the numbered keys that were written before the clients started. The outcome says whether the value is right.
    Stored,
    /// Increments counters without request ids, so an unanswered increment may or may not have been applied.
    Counter,
    /// Increments counters with request ids, so each increment is applied only once.
    NumberedCounter,
    /// Reads, writes, and compare-and-swaps, with several clients per key.
    Register,
    /// Writes keys with a TTL, and reads them before and after they expire.
    Expiry,
    /// Writes keys, deletes them, and reads them back.
    Delete,
    /// Takes locks, and writes to the resources that they guard.
    Lock,
    /// Writes to one partition repeatedly, to measure its availability.
    Probe,
}

/// A request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    Set(String),
    SetFor {
        value: String,
        ttl_ms: u64,
    },
    Get,
    Delete,
    Add(i64),
    Swap {
        expected: Option<String>,
        value: String,
    },
    Lock {
        lease_ms: u64,
    },
    Unlock,
    /// This token was presented to the resource that a lock guards.
    Guarded([u64; 3]),
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    Done,
    Value(Option<String>),
    Number(i64),
    /// Whether a conditional action did something.
    Flag(bool),
    Token([u64; 3]),
    /// The request was not applied and never will be. Contains the error.
    Refused(String),
    /// The request may have been applied, or may still be applied. Contains the error.
    Doubt(String),
}

impl Outcome {
    /// Whether the request got a reply other than an error. An unmet condition is not an error.
    pub fn is_answer(&self) -> bool {
        !matches!(self, Outcome::Refused(_) | Outcome::Doubt(_))
    }

    /// Whether the client could not connect, or lost its connection.
    pub fn is_broken(&self) -> bool {
        matches!(self, Outcome::Refused(error) | Outcome::Doubt(error) if error.starts_with(BROKEN))
    }
}

/// One action of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Record {
    pub load: Load,
    pub client: u16,
    /// The index of the host that received the request. `None` for the QUIC client, which does its own
    /// routing.
    pub node: Option<usize>,
    pub key: String,
    pub action: Action,
    /// When the request was sent, in microseconds since the [`Recorder`] was created.
    pub invoke_us: u64,
    pub return_us: u64,
    pub outcome: Outcome,
}

/// Collects records. Clones share them.
#[derive(Clone)]
pub struct Recorder {
    start: Instant,
    records: Arc<Mutex<Vec<Record>>>,
}

impl Default for Recorder {
    fn default() -> Recorder {
        Recorder { start: Instant::now(), records: Arc::default() }
    }
}

impl Recorder {
    /// Returns the microseconds since the recorder was created.
    pub fn now_us(&self) -> u64 {
        self.start.elapsed().as_micros() as u64
    }

    pub fn add(&self, record: Record) {
        self.records.lock().unwrap_or_else(PoisonError::into_inner).push(record);
    }

    /// How many actions were answered so far.
    pub fn answered(&self) -> usize {
        let records = self.records.lock().unwrap_or_else(PoisonError::into_inner);
        records.iter().filter(|record| record.outcome.is_answer()).count()
    }

    /// Waits until the clients have received `count` more replies.
    ///
    /// # Errors
    /// If the replies do not arrive in time.
    pub fn await_answers(&self, count: usize) -> Result<(), String> {
        let until = self.answered() + count;
        let look = || match self.answered() {
            done if done >= until => Ok(()),
            done => Err(format!("{done} of {until} answers")),
        };
        wait("the clients get answers", Duration::from_secs(60), look).map(drop)
    }

    /// Returns all records collected so far.
    pub fn all(&self) -> Vec<Record> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Writes records to a file, one per line.
///
/// # Errors
/// If a file operation fails.
pub fn save(records: &[Record], file: &Path) -> std::io::Result<()> {
    let mut out = BufWriter::new(std::fs::File::create(file)?);
    for record in records {
        serde_json::to_writer(&mut out, record)?;
        out.write_all(b"\n")?;
    }
    out.flush()
}
