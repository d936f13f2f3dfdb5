//! The floor of the processor time for LPUSH and RPOP, beside Redis and ringdove: a bare server on tokio, with one list.
//!
//! It has no keys, no other commands, no limits and no statistics, and never frees memory. It keeps each item as a replicated
//! list must: with an ordinal that names it in records, and with its hash in a digest. The last column is ringdove's time for
//! PING, which needs no list.
//!
//! `cargo bench --bench floor`; it needs `redis-server` and `redis-benchmark`.

mod rig;

use rig::redis::{Folder, IN_MEMORY, Redis};
use rig::redis_benchmark::{Commands, RedisBenchmark};
use rig::servers::{Node, cpu_us};
use rig::{Failure, block_on, median, results};
use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const ROUNDS: usize = 21;
/// Commands in flight per client, and the commands of a round.
const PIPELINES: [(u32, u32); 2] = [(1, 50_000), (16, 800_000)];
/// Each with a command that touches no data.
const COMMANDS: [(&str, &str); 2] =
    [("LPUSH list elt:__rand_int__", "PING elt:__rand_int__"), ("RPOP list", "PING")];
const ORDINAL_BYTES: usize = 8;

/// Items with their lengths and ordinals, end to end.
#[derive(Default)]
struct List {
    bytes: Vec<u8>,
    /// Where the oldest item begins.
    start: usize,
    len: u64,
    digest: u64,
}

/// The number after the first byte of a line, and the rest of the input.
fn number(input: &[u8]) -> Option<(usize, &[u8])> {
    let end = input.iter().position(|&byte| byte == b'\r')?;
    let number = input[1..end].iter().fold(0, |number, digit| number * 10 + usize::from(digit - b'0'));
    Some((number, input.get(end + 2..)?))
}

fn line(kind: u8, number: u64, out: &mut Vec<u8>) {
    out.push(kind);
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    out.extend_from_slice(b"\r\n");
}

impl List {
    /// Runs the first command, and returns the rest of the input. `redis-benchmark` sends each pipeline in one piece.
    fn run<'a>(&mut self, input: &'a [u8], out: &mut Vec<u8>) -> Option<&'a [u8]> {
        let ((count, mut rest), mut args) = (number(input)?, [&b""[..]; 3]);
        for arg in args.iter_mut().take(count) {
            let (len, after) = number(rest)?;
            (*arg, rest) = (after.get(..len)?, after.get(len + 2..)?);
        }
        match args {
            [b"LPUSH", _, item] => {
                let ordinal = (self.bytes.len() as u64).to_be_bytes();
                self.bytes.push(item.len() as u8);
                self.bytes.extend_from_slice(&ordinal);
                self.bytes.extend_from_slice(item);
                self.digest = self.digest.wrapping_add(xxh3_64_with_seed(item, xxh3_64(&ordinal)));
                self.len += 1;
                line(b':', self.len, out);
            }
            [b"RPOP", ..] if self.len > 0 => {
                let (&len, stored) = self.bytes[self.start..].split_first()?;
                let (ordinal, item) = stored[..ORDINAL_BYTES + usize::from(len)].split_at(ORDINAL_BYTES);
                self.digest = self.digest.wrapping_sub(xxh3_64_with_seed(item, xxh3_64(ordinal)));
                (self.start, self.len) = (self.start + 1 + ORDINAL_BYTES + item.len(), self.len - 1);
                line(b'$', len.into(), out);
                out.extend_from_slice(item);
                out.extend_from_slice(b"\r\n");
            }
            _ => out.extend_from_slice(b"$-1\r\n"),
        }
        Some(rest)
    }
}

/// One receive and one send for each pipeline.
async fn converse(mut stream: TcpStream, list: Rc<RefCell<List>>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (mut input, mut out) = (Vec::with_capacity(16 << 10), Vec::new());
    while stream.read_buf(&mut input).await? > 0 {
        let mut rest = &input[..];
        while let Some(later) = list.borrow_mut().run(rest, &mut out) {
            rest = later;
        }
        std::hint::black_box(list.borrow().digest);
        stream.write_all(&out).await?;
        input.clear();
        out.clear();
    }
    Ok(())
}

fn serve(listener: std::net::TcpListener) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build_local(Default::default())?;
    runtime.block_on(async {
        let (listener, list) = (TcpListener::from_std(listener)?, Rc::default());
        loop {
            tokio::task::spawn_local(converse(listener.accept().await?.0, Rc::clone(&list)));
        }
    })
}

async fn bench() -> Result<(), Failure> {
    let (listener, folder) = (std::net::TcpListener::bind("127.0.0.1:0")?, Folder::create()?);
    let (bare, redis, node) =
        (listener.local_addr()?, Redis::start(&folder, IN_MEMORY).await?, Node::start(&[]).await?);
    std::thread::spawn(|| serve(listener).expect("the bare server runs"));
    // This process does nothing else while a load runs.
    let (of_redis, of_bare, of_node) = (|| redis.server.cpu_us(), || cpu_us("self"), || node.server.cpu_us());
    println!("{:<20} {:>6} {:>13} {:>13} {:>13}", "µs (ratio)", "Redis", "bare", "ringdove", "its PING");
    for (pipeline, requests) in PIPELINES {
        for (words, without_list) in COMMANDS {
            let sides: [(SocketAddr, &str, &dyn Fn() -> f64); 4] = [
                (redis.at, words, &of_redis),
                (bare, words, &of_bare),
                (node.resp, words, &of_node),
                (node.resp, without_list, &of_node),
            ];
            let mut us = [const { Vec::new() }; 4];
            for side in (0..ROUNDS).flat_map(|round| (0..4).map(move |turn| (round + turn) % 4)) {
                let (at, words, cpu_us) = sides[side];
                let load = RedisBenchmark {
                    commands: Commands::Other(words),
                    clients: 50,
                    pipeline,
                    requests: requests.into(),
                    value_bytes: 3,
                    keys: 1_000_000,
                    threads: 1,
                    is_cluster_aware: false,
                };
                let before = cpu_us();
                load.run(at).await?;
                us[side].push((cpu_us() - before) / f64::from(requests));
            }
            let [redis, others @ ..] = us.map(median);
            let what = format!("{}, pipeline {pipeline}", words.split(' ').next().unwrap_or_default());
            let others = others.map(|us| format!("{us:>6.2} ({:.2})", us / redis));
            println!("{what:<20} {redis:>6.2} {}", others.join(" "));
        }
    }
    Ok(())
}

fn main() {
    results::run("floor", || block_on(bench()));
}
