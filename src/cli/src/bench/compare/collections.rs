//! Hashes, lists, sets and sorted sets: processor time per command, and memory per element.

use super::Failure;
use super::measure::{CLIENTS, Comparison, KEYS, VALUE_BYTES};
use super::memory::REST;
use super::one_node::{Servers, load};
use super::rows::{Bar, Row, Samples, Unit};
use crate::bench::rig::client::Client;
use crate::bench::rig::kinds::Kind;
use crate::bench::rig::redis_benchmark::Commands;
use std::io;
use std::net::SocketAddr;

/// Each row has the commands in flight per client, the number of commands, and the target ratio of ringdove's CPU time
/// to Redis's.
const PIPELINES: [(u32, u64, f64); 2] = [(1, 100_000, 1.0), (16, 800_000, 1.0)];
const COMMANDS: [(&str, &str); 8] = [
    ("HSET", "HSET hash:0 elt:__rand_int__ val:__rand_int__"),
    ("HGET", "HGET hash:0 elt:__rand_int__"),
    ("LPUSH", "LPUSH list:0 elt:__rand_int__"),
    ("RPOP", "RPOP list:0"),
    ("SADD", "SADD set:0 elt:__rand_int__"),
    ("SISMEMBER", "SISMEMBER set:0 elt:__rand_int__"),
    ("ZADD", "ZADD zset:0 __rand_int__ elt:__rand_int__"),
    ("ZRANGE of 10", "ZRANGE zset:0 1000 1009"),
];
/// Elements of a small collection.
const SMALL_LEN: u64 = 10;

pub async fn measure(comparison: &mut Comparison) -> Result<(), Failure> {
    let note = format!("{CLIENTS} clients, {KEYS} elements, names and values of 16 B; memory is resident");
    comparison.section("Collections", note)?;
    let servers = Servers::start(comparison).await?;
    tokio::time::sleep(REST).await;
    for len in [SMALL_LEN, KEYS] {
        for kind in Kind::ALL {
            memory(comparison, &servers, kind, len).await?;
        }
    }
    for (pipeline, requests, bar) in PIPELINES {
        let requests = comparison.requests(requests);
        for (name, command) in COMMANDS {
            let what = format!("{name}, pipeline {pipeline}");
            let sides = servers.sides(load(Commands::Other(command), pipeline, requests, VALUE_BYTES));
            comparison.cpu_row(what, None, bar, &sides).await?;
        }
    }
    Ok(())
}

/// Adds collections of `len` elements to both servers, and measures how much each server's memory grows.
async fn memory(comparison: &mut Comparison, servers: &Servers, kind: Kind, len: u64) -> Result<(), Failure> {
    let what = format!("element of a {} of {len}", kind.name());
    let sides = [(&servers.node.server, servers.node.resp), (&servers.redis.server, servers.redis.at)];
    let grown = comparison.run_alternately(&what, 1, async |side| {
        let (server, at) = sides[side];
        let before = server.resident_bytes();
        tokio::task::spawn_blocking(move || fill(at, kind, len)).await.map_err(io::Error::other)??;
        Ok((server.resident_bytes() - before) / KEYS as f64)
    });
    let figures = grown.await?.map(Samples::of);
    let bar = Bar::AtMost(match kind {
        _ if len == SMALL_LEN => 1.0,
        Kind::List => 1.5,
        Kind::Hash | Kind::Set | Kind::SortedSet => 0.6,
    });
    comparison.row(Row { what, unit: Unit::Bytes, beside: None, figures, wall: None, bar })
}

/// Adds [`KEYS`] elements, `len` to each key.
fn fill(at: SocketAddr, kind: Kind, len: u64) -> io::Result<()> {
    let mut client = Client::connect(at)?;
    let prefix = if len == SMALL_LEN { "small:" } else { "" };
    for first in (0..KEYS).step_by(SMALL_LEN as usize) {
        let key = format!("{prefix}{}:{}", kind.name(), first / len);
        client.push(&kind.add(&key, first..first + SMALL_LEN));
        if first % 500 == 0 {
            client.send()?;
        }
    }
    client.send()
}
