//! A keyspace in the memory of this process, on which commands run exactly as they do in a node.
//!
//! Nothing expires in it. Like a replica of Redis, it removes a key only when a command says so.

use super::{Command, borrowed, error_in, now_ms};
use ringdove_commands::command::{Request, Route, Sources, execute, resolve};
use ringdove_core::database::DatabaseMaps;
use ringdove_core::hlc::Hlc;
use ringdove_core::resp::{Proto, Reply, ReplyLimits};
use ringdove_core::time::Now;
use ringdove_families::rdb::file::FileWriter;
use ringdove_store::record::{Limits, RecordLog};
use ringdove_store::{Arena, KeyRef, Keyspace, KeyspaceContext, Shard};
use std::io::{self, Write};

/// The time at which commands run. It is earlier than any real expiry.
const FROZEN_MS: u64 = 1;

/// The 16 databases of a Redis server.
pub struct Scratch {
    shard: Shard,
    arena: Arena,
    hlc: Hlc,
    log: RecordLog,
    places: DatabaseMaps,
    limits: Limits,
}

impl Scratch {
    /// Empty databases with the limits of a cluster.
    pub fn new(limits: Limits) -> Scratch {
        let (shard, arena, log) = (Shard::new(), Arena::new(), RecordLog::counting());
        Scratch { shard, arena, hlc: Hlc::default(), log, places: DatabaseMaps::UNSWAPPED, limits }
    }

    fn keys(&mut self, wall_ms: u64) -> Keyspace<'_> {
        let context = KeyspaceContext {
            places: &self.places,
            limits: self.limits,
            ..KeyspaceContext::detached(Now { mono_us: 0, wall_ms })
        };
        Keyspace::new(&mut self.shard, &mut self.arena, &mut self.hlc, &mut self.log, context)
    }

    /// Runs a command on keys, and returns its reply or the text of its error.
    pub fn run(&mut self, database: u16, command: &Command) -> Result<Reply, String> {
        let (args, map) = (borrowed(command), self.places.map_of(database));
        let spec = resolve(&args).map_err(|error| error.to_string())?;
        if matches!(spec.route, Route::Session(_) | Route::Script(_)) {
            return Err(format!("ERR '{}' is not a command on keys", spec.name));
        }
        // Consumer groups record the current time, so their commands need the real clock. The expiry of the stream is
        // removed while such a command runs.
        let is_of_group = matches!(args[0], b"XCLAIM" | b"XGROUP" | b"XREADGROUP" | b"XNACK");
        let stream = spec.keys.of(&args).next().filter(|_| is_of_group).map(|key| KeyRef::new(map, key));
        let expiring = stream
            .and_then(|key| Some((key, self.keys(FROZEN_MS).peek(key)?.expire_at_ms)))
            .filter(|&(_, expire_at_ms)| expire_at_ms != 0);
        if let Some((key, _)) = expiring {
            self.keys(FROZEN_MS).set_expiry(key, 0);
        }
        let request = Request { sources: Sources::NonBlocking, ..Request::new(&args, map, Proto::Resp2) };
        let mut out: Vec<u8> = Vec::new();
        execute(spec, request, &mut self.keys(if is_of_group { now_ms() } else { FROZEN_MS }), &mut out);
        if let Some((key, expire_at_ms)) = expiring {
            self.keys(FROZEN_MS).set_expiry(key, expire_at_ms);
        }
        match Reply::parse(&out, &ReplyLimits::default()) {
            Ok(Some((ref reply, _))) if let Some(text) = error_in(command, reply) => Err(text.to_owned()),
            Ok(Some((reply, _))) => Ok(reply),
            _ => Err(format!("ERR the reply to '{}' is too long", spec.name)),
        }
    }

    /// Removes a key, even if its name exceeds the limit.
    pub fn delete(&mut self, database: u16, key: &[u8]) {
        let map = self.places.map_of(database);
        self.keys(FROZEN_MS).delete(KeyRef::new(map, key));
    }

    pub fn flush(&mut self, database: u16) {
        let map = self.places.map_of(database);
        self.keys(FROZEN_MS).clear(map);
    }

    pub fn swap(&mut self, databases: [u16; 2]) {
        self.places.swap(databases.map(|number| number as u8));
    }

    /// Writes all keys to an RDB file.
    pub fn export(&mut self, writer: &mut FileWriter<impl Write>) -> io::Result<()> {
        let (places, mut cursor, mut result) = (self.places, 0, Ok(()));
        loop {
            cursor = self.keys(FROZEN_MS).scan(cursor, 1_024, |view| {
                if let Some(database) = places.number_of(view.map)
                    && result.is_ok()
                {
                    result = writer.stored_entry(database, view, FROZEN_MS);
                }
            });
            if cursor == 0 || result.is_err() {
                return result;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::words;

    #[test]
    fn nothing_expires_but_deliveries_keep_their_times() {
        ringdove_families::install();
        let mut scratch = Scratch::new(Limits::default());
        let mut run = |command: &str| scratch.run(0, &words(command)).unwrap();
        let claim = format!("XCLAIM s g c 0 1-0 TIME {} FORCE JUSTID", now_ms() - 60_000);
        for command in ["XADD s 1-0 f v", "PEXPIREAT s 1000", "XGROUP CREATE s g 0", &claim] {
            run(command);
        }
        assert_eq!(run("PEXPIRETIME s"), Reply::Integer(1_000));
        assert_eq!(run("XCLAIM s g other 3600000 1-0 JUSTID"), Reply::Array(Vec::new()));
        assert_ne!(run("XCLAIM s g other 60000 1-0 JUSTID"), Reply::Array(Vec::new()));
    }
}
