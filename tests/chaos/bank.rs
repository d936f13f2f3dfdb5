//! Redis clients move money among the accounts of a sharded database while nodes fail. The sum never changes.

use ringdove_core::resp::Reply;
use ringdove_testkit::hosts::{Hosts, Listeners};
use ringdove_testkit::network::Need;
use ringdove_testkit::permits::busy_permits;
use ringdove_testkit::resp::{Resp, encode};
use ringdove_testkit::wait::wait;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const ACCOUNTS: u32 = 100;
const OPENING_BALANCE: i64 = 1_000;
const DEADLINE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// Reads two accounts under WATCH, and writes them with SET.
    Watcher,
    /// Uses DECRBY and INCRBY in a plain MULTI.
    Mover,
    /// Reads all accounts in one MULTI.
    Auditor,
}

const ROLES: [Role; 7] =
    [Role::Watcher, Role::Watcher, Role::Watcher, Role::Mover, Role::Mover, Role::Mover, Role::Auditor];

#[derive(Default)]
struct Shared {
    /// For each client, the transactions that have succeeded, and those whose outcome is unknown.
    counts: [(AtomicU64, AtomicU64); ROLES.len()],
    breaches: Mutex<Vec<String>>,
    is_done: AtomicBool,
}

/// Stops the clients when it is dropped, even by a panic.
struct Stop<'a>(&'a Shared);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.is_done.store(true, Relaxed);
    }
}

fn number(reply: &Reply) -> Option<i64> {
    let Reply::Bulk(digits) = reply else { return None };
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Runs commands in a transaction, and returns the reply to EXEC.
fn exec(resp: &mut Resp, commands: impl IntoIterator<Item = String>) -> io::Result<Reply> {
    let lines: Vec<String> =
        ["MULTI".to_owned()].into_iter().chain(commands).chain(["EXEC".to_owned()]).collect();
    let bytes: Vec<u8> = lines.iter().flat_map(|line| encode(&line.split(' ').collect::<Vec<_>>())).collect();
    resp.send(&bytes)?;
    (1..lines.len()).try_for_each(|_| resp.reply().map(drop))?;
    resp.reply()
}

/// Runs one transaction of a client. Each transfer also increments the client's counter.
fn transact(client: usize, resp: &mut Resp) -> io::Result<Reply> {
    let from: u32 = rand::random_range(0..ACCOUNTS);
    let to: u32 = (from + rand::random_range(1..ACCOUNTS)) % ACCOUNTS;
    let (from, to) = (format!("account:{from}"), format!("account:{to}"));
    let (amount, count) = (rand::random_range(1..100i64), format!("INCR transfers:{client}"));
    match ROLES[client] {
        Role::Auditor => exec(resp, (0..ACCOUNTS).map(|account| format!("GET account:{account}"))),
        Role::Mover => {
            exec(resp, [format!("DECRBY {from} {amount}"), format!("INCRBY {to} {amount}"), count])
        }
        Role::Watcher => {
            let is_watching: bool = matches!(resp.call(&["WATCH", &from, &to])?, Reply::Simple(_));
            match (number(&resp.call(&["GET", &from])?), number(&resp.call(&["GET", &to])?)) {
                (Some(source), Some(target)) if is_watching => exec(
                    resp,
                    [
                        format!("SET {from} {}", source - amount),
                        format!("SET {to} {}", target + amount),
                        count,
                    ],
                ),
                _ => resp.words("UNWATCH").map(|_| Reply::Null),
            }
        }
    }
}

fn run_client(client: usize, listeners: &Listeners, shared: &Shared) {
    let (succeeded, unknown) = &shared.counts[client];
    let (mut connection, mut turn): (Option<Resp>, usize) = (None, client);
    while !shared.is_done.load(Relaxed) {
        std::thread::sleep(Duration::from_millis(if ROLES[client] == Role::Auditor { 50 } else { 10 }));
        let Some(resp) = &mut connection else {
            turn += 1;
            let addresses = listeners.lock().unwrap().clone();
            connection = addresses[turn % addresses.len()].and_then(|address| Resp::connect(address).ok());
            connection.iter_mut().for_each(|resp| resp.set_timeout(Duration::from_secs(2)).unwrap());
            continue;
        };
        match transact(client, resp) {
            Ok(Reply::Array(replies)) => {
                let sum: Option<i64> = replies.iter().map(number).sum();
                let is_sound: bool = match ROLES[client] {
                    Role::Auditor => sum == Some(i64::from(ACCOUNTS) * OPENING_BALANCE),
                    _ => !replies.iter().any(|reply| matches!(reply, Reply::Error(_))),
                };
                if !is_sound {
                    shared
                        .breaches
                        .lock()
                        .unwrap()
                        .push(format!("client {client}: sum {sum:?} of {replies:?}"));
                }
                succeeded.fetch_add(1, Relaxed);
            }
            Ok(Reply::Null) => {}
            Ok(Reply::Error(text)) if !text.starts_with("INDOUBT") => {}
            _ => {
                unknown.fetch_add(1, Relaxed);
                connection = None;
            }
        }
    }
}

/// Waits until every client has completed further transactions. An audit needs all partitions, and all their locks.
fn await_progress(phase: &str, shared: &Shared) {
    let counts = || shared.counts.each_ref().map(|(succeeded, _)| succeeded.load(Relaxed));
    let before = counts();
    let look = || match counts() {
        now if now.iter().zip(before).all(|(&now, before)| now >= before + 4) => Ok(()),
        now => Err(format!("{before:?} has become {now:?}")),
    };
    println!("{phase}: progress after {:.1?}", wait(phase, DEADLINE, look).unwrap().1);
    assert_eq!(*shared.breaches.lock().unwrap(), [""; 0], "{phase}");
}

fn inject_faults(nodes: &mut Hosts, shared: &Shared) {
    await_progress("start", shared);
    nodes.kill(0);
    await_progress("kill", shared);
    nodes.start(0);
    nodes.settle(DEADLINE).unwrap();

    nodes.pause(1);
    await_progress("pause", shared);
    nodes.resume(1);
    nodes.settle(DEADLINE).unwrap();

    nodes.start(3);
    nodes.settle(DEADLINE).unwrap();
    await_progress("join", shared);

    // Pausing first makes all nodes stop at nearly the same instant.
    (0..4).for_each(|place| nodes.pause(place));
    (0..4).for_each(|place| nodes.kill(place));
    (0..4).for_each(|place| nodes.start(place));
    await_progress("restart of all nodes", shared);
}

#[test]
fn the_sum_of_the_accounts_never_changes() {
    let _permits = busy_permits();
    let started = Instant::now();
    let flags = ["--threads", "2", "--partitions", "16"];
    let mut nodes = Hosts::new(4, Need::Any, &flags);
    nodes.directories = Some(tempfile::tempdir().unwrap());
    (0..3).for_each(|place| nodes.start(place));
    nodes.settle(DEADLINE).unwrap();
    let opening = (0..ACCOUNTS).map(|account| format!("SET account:{account} {OPENING_BALANCE}"));
    let opened = exec(&mut Resp::connect(nodes.resp(0)).unwrap(), opening).unwrap();
    assert!(matches!(opened, Reply::Array(_)), "{opened:?}");

    let (shared, listeners) = (&Shared::default(), &Arc::clone(&nodes.listeners));
    std::thread::scope(|scope| {
        let _stop = Stop(shared);
        for client in 0..ROLES.len() {
            scope.spawn(move || run_client(client, listeners, shared));
        }
        inject_faults(&mut nodes, shared);
    });
    assert_eq!(*shared.breaches.lock().unwrap(), [""; 0]);

    let has_no_locks = |place: usize| match nodes.status(place)?.locks {
        None => Ok(()),
        Some(locks) => Err(format!("{locks:?}")),
    };
    wait("the end of all locks", DEADLINE, || (0..4).try_for_each(has_no_locks)).unwrap();
    let mut resp = Resp::connect(nodes.resp(0)).unwrap();
    let mut read = |key: String| number(&resp.call(&["GET", &key]).unwrap()).expect(&key);
    let sum: i64 = (0..ACCOUNTS).map(|account| read(format!("account:{account}"))).sum();
    assert_eq!(sum, i64::from(ACCOUNTS) * OPENING_BALANCE);
    for client in (0..ROLES.len()).filter(|&client| ROLES[client] != Role::Auditor) {
        let (succeeded, unknown) =
            (shared.counts[client].0.load(Relaxed), shared.counts[client].1.load(Relaxed));
        let applied = read(format!("transfers:{client}")) as u64;
        println!("client {client}: {succeeded} transfers succeeded, {unknown} unknown, {applied} applied");
        assert!((succeeded..=succeeded + unknown).contains(&applied));
    }
    assert!(nodes.counter("transactions") > 0);
    assert_eq!(nodes.complaints(), [""; 0]);
    println!("took {:.1?}", started.elapsed());
}
