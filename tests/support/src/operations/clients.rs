//! Clients that send requests at a steady rate, and record every reply.

use super::keys::Keys;
use crate::resp::Resp;
use rand::RngExt;
use ringdove_core::resp::Reply;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A read returned the correct value, or a write was acknowledged.
    Served,
    /// A read of an existing key returned no value or a wrong value.
    Missing,
    /// An error reply.
    Refused(String),
    /// The client could not connect, or lost its connection.
    Broken,
}

/// One request.
#[derive(Clone, Debug)]
pub struct Request {
    /// The host of the node that was asked.
    pub host: usize,
    pub key: String,
    pub is_write: bool,
    /// When the request was sent.
    pub sent: Instant,
    pub took: Duration,
    pub outcome: Outcome,
}

/// Clients that run until they are stopped or dropped.
pub struct Clients {
    stop: Arc<AtomicBool>,
    requests: Arc<Mutex<Vec<Request>>>,
    threads: Vec<JoinHandle<()>>,
}

impl Clients {
    /// Starts one client for each `(host, address)` in `nodes`. Each client alternates between reading one of
    /// `keys` and writing a new key, and pauses for `every` between requests.
    pub fn start(nodes: &[(usize, SocketAddr)], every: Duration, keys: Keys) -> Clients {
        let stop = Arc::new(AtomicBool::new(false));
        let requests = Arc::new(Mutex::new(Vec::new()));
        let start = |(number, &(host, node)): (usize, &(usize, SocketAddr))| {
            let (stop, requests) = (stop.clone(), requests.clone());
            std::thread::spawn(move || {
                let client = Client { number, host, node, keys, connection: None };
                client.run(every, &stop, &requests);
            })
        };
        let threads = nodes.iter().enumerate().map(start).collect();
        Clients { stop, requests, threads }
    }

    /// All requests that have an outcome.
    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Stops all clients, and returns all requests.
    pub fn stop(mut self) -> Vec<Request> {
        self.end();
        self.requests()
    }

    fn end(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _panicked = thread.join();
        }
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.end();
    }
}

struct Client {
    number: usize,
    host: usize,
    node: SocketAddr,
    keys: Keys,
    connection: Option<Resp>,
}

impl Client {
    fn run(mut self, every: Duration, stop: &AtomicBool, requests: &Mutex<Vec<Request>>) {
        let mut count = 0;
        while !stop.load(Ordering::Relaxed) {
            let sent = Instant::now();
            let is_write = count % 2 == 1 || self.keys.count == 0;
            let (key, outcome) = if is_write { self.write(count) } else { self.read() };
            let took = sent.elapsed();
            let request = Request { host: self.host, key, is_write, sent, took, outcome };
            requests.lock().unwrap_or_else(PoisonError::into_inner).push(request);
            count += 1;
            std::thread::sleep(every.saturating_sub(took));
        }
    }

    /// Writes a new, unique key, with the key's name as the value.
    fn write(&mut self, count: usize) -> (String, Outcome) {
        let key = format!("new:{}:{count}", self.number);
        let outcome = match self.call(&["SET", &key, &key]) {
            Ok(Reply::Simple(_)) => Outcome::Served,
            Ok(other) => Outcome::Refused(format!("{other:?}")),
            Err(()) => Outcome::Broken,
        };
        (key, outcome)
    }

    fn read(&mut self) -> (String, Outcome) {
        let number = rand::rng().random_range(0..self.keys.count);
        let key = Keys::name(number);
        let outcome = match self.call(&["GET", &key]) {
            Ok(Reply::Bulk(value)) if value == self.keys.value(number).as_bytes() => Outcome::Served,
            Ok(Reply::Null | Reply::Bulk(_)) => Outcome::Missing,
            Ok(other) => Outcome::Refused(format!("{other:?}")),
            Err(()) => Outcome::Broken,
        };
        (key, outcome)
    }

    fn call(&mut self, command: &[&str]) -> Result<Reply, ()> {
        if self.connection.is_none() {
            self.connection = Resp::connect(self.node).ok();
        }
        let reply = self.connection.as_mut().ok_or(())?.call(command);
        if reply.is_err() {
            self.connection = None;
        }
        reply.map_err(drop)
    }
}

/// The names of all keys whose write was acknowledged.
pub fn acknowledged(requests: &[Request]) -> Vec<String> {
    let written = requests.iter().filter(|request| request.is_write && request.outcome == Outcome::Served);
    written.map(|request| request.key.clone()).collect()
}

/// Returns the keys that are missing or wrong on a node. Each key should have its own name as its value. A
/// key whose read returns an error does not count as missing.
///
/// # Errors
/// If the connection breaks.
pub fn missing(node: SocketAddr, keys: &[String]) -> Result<Vec<String>, String> {
    let failed = |error: std::io::Error| format!("{node}: {error}");
    let mut resp = Resp::connect(node).map_err(failed)?;
    let mut missing = Vec::new();
    for batch in keys.chunks(256) {
        let commands: Vec<_> =
            batch.iter().map(|key| vec![b"GET".to_vec(), key.clone().into_bytes()]).collect();
        for (key, reply) in batch.iter().zip(resp.pipeline(&commands).map_err(failed)?) {
            let is_there = matches!(&reply, Reply::Bulk(value) if value == key.as_bytes());
            if !is_there && !matches!(reply, Reply::Error(_)) {
                missing.push(key.clone());
            }
        }
    }
    Ok(missing)
}
