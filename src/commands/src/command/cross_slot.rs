//! Runs reads whose keys are in several slots, such as SUNION. The node that received the command copies the values
//! from their primaries, and runs the command on these temporary copies.
//!
//! Each value is copied atomically, but the values are copied at different times. The reply may therefore combine
//! values that never existed at the same time. No value is requested twice, so later commands on its key may follow at once.

use super::error::CommandError;
use super::execution::{Execution, Request, execute};
use super::gather::number_of;
use super::spec::{CommandSpec, Flags, Group};
use super::work::{Stored, estimates};
use ringdove_core::hlc::Hlc;
use ringdove_core::ids::MapId;
use ringdove_core::key_spec::Movable;
use ringdove_core::number::parse_integer;
use ringdove_core::resp::{Proto, ReplyWriter};
use ringdove_core::time::Now;
use ringdove_store::record::{self, Effect, RecordLog};
use ringdove_store::{Arena, Keyspace, KeyspaceContext, Shard};
use std::collections::HashSet;

#[rustfmt::skip] // One row per line.
pub(super) const SPECS: &[CommandSpec] = &[
    CommandSpec::key(Group::RINGDOVE, "rd.records", 3, Flags::READONLY.and(Flags::RETURNS_VALUES), records, "0.1.1", "Read a value of any type as records, or its length if that exceeds a number of bytes: for reads of keys in several slots")
        .with_flags(Flags::LENDS)
        .with_work(estimates::UP_TO_BYTES),
];

/// The maximum total size of the values that one command may copy, in bytes.
const BYTES_MAX: usize = 128 << 20;
/// Values of more bytes than this in total are long work to decode.
const SHORT_BYTES_MAX: usize = 128 << 10;
/// A command on the copies that takes more steps than this is long work.
const SHORT_STEPS_MAX: u64 = 10_000_000;
/// The maximum number of requests for values that are in flight at the same time.
pub(super) const IN_FLIGHT_MAX: usize = 64;

/// `RD.RECORDS key bytes-max` replies with the value encoded as records, or only with its length if that exceeds
/// `bytes-max`.
fn records(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let bytes_max = parse_integer(e.args[2]).and_then(|bytes| usize::try_from(bytes).ok());
    let (key, bytes_max) = (e.lent_key(), bytes_max.ok_or(CommandError::NotInteger)?);
    let Some(view) = e.keys.get(key) else {
        e.reply.null();
        return Ok(());
    };
    if view.value.content_len() > bytes_max {
        e.reply.count(view.value.content_len() as u64);
        return Ok(());
    }
    let mut records = Vec::new();
    view.each_effect(|effect| record::encode(effect, &mut records));
    e.reply.bulk(&records);
    Ok(())
}

/// A temporary store for the values that a command reads, which fills as the values arrive.
#[derive(Debug)]
pub(super) struct Copies {
    map: MapId,
    /// The indices of the distinct keys among the arguments.
    keys: Vec<usize>,
    /// The number of bytes that may still be copied. The next field holds the same number as text.
    bytes_left: usize,
    bytes_left_text: String,
    /// The records of the values that have not been added to `shard` yet.
    encoded: Vec<Vec<u8>>,
    shard: Shard,
    arena: Arena,
    hlc: Hlc,
    log: RecordLog,
}

impl Copies {
    /// Creates an empty store for the command with the arguments `args`. The command's keys must be consecutive
    /// arguments.
    pub fn new(spec: &CommandSpec, args: &[&[u8]], map: MapId) -> Copies {
        let first = match spec.keys.movable {
            Movable::Counted(at) => at + 1,
            Movable::No | Movable::CountedPairs(_) | Movable::Streams | Movable::Stored(_) => spec.keys.first,
        };
        let mut seen = HashSet::new();
        let distinct = (usize::from(first)..).zip(spec.keys.of(args)).filter(|(_, key)| seen.insert(*key));
        Copies {
            map,
            keys: distinct.map(|(at, _)| at).collect(),
            bytes_left: BYTES_MAX,
            bytes_left_text: BYTES_MAX.to_string(),
            encoded: Vec::new(),
            shard: Shard::new(),
            arena: Arena::new(),
            hlc: Hlc::default(),
            log: RecordLog::counting(),
        }
    }

    /// The number of parts, each of which requests the value of one key.
    pub fn parts(&self) -> u32 {
        self.keys.len() as u32
    }

    /// The index of a part's key among the arguments, and the maximum length of the value.
    pub fn key_and_limit(&self, part: u32) -> (usize, &[u8]) {
        (self.keys[part as usize], self.bytes_left_text.as_bytes())
    }

    /// Stores the value in the reply to a part.
    pub fn take(&mut self, reply: &[u8]) -> Result<(), CommandError> {
        if reply.starts_with(b":") {
            return Err(CommandError::CopiesTooLong { bytes_max: BYTES_MAX });
        }
        let Some((length, rest)) = number_of(reply, b'$') else {
            // Null in RESP3.
            return if reply == b"_\r\n" { Ok(()) } else { Err(CommandError::UnexpectedReply) };
        };
        let Ok(length) = usize::try_from(length) else { return Ok(()) };
        let records = rest.get(..length).ok_or(CommandError::UnexpectedReply)?;
        self.bytes_left = self
            .bytes_left
            .checked_sub(length)
            .ok_or(CommandError::CopiesTooLong { bytes_max: BYTES_MAX })?;
        self.bytes_left_text = self.bytes_left.to_string();
        self.encoded.push(records.to_vec());
        Ok(())
    }

    /// Adds the values that have arrived to `shard`. After an error, the invalid value remains in `encoded`.
    fn decode(&mut self) -> Result<(), CommandError> {
        while let Some(mut records) = self.encoded.last().map(Vec::as_slice) {
            while !records.is_empty() {
                let effect = record::decode(&mut records).map_err(|_| CommandError::UnexpectedReply)?;
                if !matches!(effect, Effect::Put { .. } | Effect::Change { .. }) {
                    return Err(CommandError::UnexpectedReply);
                }
                self.shard.apply(&mut self.arena, &effect, Now::default());
            }
            self.encoded.pop();
        }
        Ok(())
    }

    /// Whether [`Copies::run`] is long work. All values must have arrived.
    pub fn is_long(&mut self, spec: &'static CommandSpec, args: &[&[u8]]) -> bool {
        if BYTES_MAX - self.bytes_left > SHORT_BYTES_MAX {
            return true;
        }
        self.decode().is_ok() && {
            let stored = Stored { shard: &self.shard, arena: &self.arena, now_ms: 0, may_share: false };
            spec.steps(args, self.map, stored) > SHORT_STEPS_MAX
        }
    }

    /// Runs the command on the copies, and appends its reply to `out`.
    pub fn run(&mut self, spec: &'static CommandSpec, args: &[&[u8]], proto: Proto, out: &mut Vec<u8>) {
        if let Err(error) = self.decode() {
            return ReplyWriter::new(out, proto).error(&error.to_string());
        }
        let Copies { map, shard, arena, hlc, log, .. } = self;
        // At time 0, no value counts as expired. The primaries have already left out the expired values.
        let context = KeyspaceContext::detached(Now::default());
        let request = Request::new(args, *map, proto);
        execute(spec, request, &mut Keyspace::new(shard, arena, hlc, log, context), out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_record_replies_are_refused() {
        let args = [&b"SUNION"[..], b"a", b"b"];
        let spec = &CommandSpec { keys: ringdove_core::key_spec::KeySpec::ALL, ..SPECS[0] };
        let copies = || Copies::new(spec, &args, MapId(0));
        assert_eq!(copies().take(b"$-1\r\n"), Ok(()));
        assert_eq!(copies().take(b"_\r\n"), Ok(()));
        for reply in [&b"+OK\r\n"[..], b"$3\r\nabc\r\n", b"$99\r\nabc\r\n", b"*0\r\n", b"$", b""] {
            let mut copies = copies();
            let decoded = copies.take(reply).and_then(|()| copies.decode());
            assert_eq!(decoded, Err(CommandError::UnexpectedReply), "{reply:?}");
        }
    }
}
