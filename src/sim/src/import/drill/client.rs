//! The client of a drill's source.
//!
//! Some of its writes create *tokens*, which are keys that no later write changes or deletes. A missing token proves a loss.

use crate::cluster::Cluster;
use crate::import::contents::Keys;
use crate::import::submit;
use crate::random::Random;
use ringdove_core::outcome::RequestId;
use std::collections::BTreeMap;

const TOKEN_SINK: u64 = 1;
const OTHER_SINK: u64 = 2;

/// Whether a key is a token.
pub(super) fn is_token(key: &str) -> bool {
    key.starts_with("token")
}

#[derive(Default)]
pub(super) struct Client {
    last_number: u64,
    /// The acknowledged tokens that the source has not lost, each with a time of the source after the acknowledgement.
    acknowledged: BTreeMap<String, u64>,
    /// The number of writes that the source has refused for lack of memory.
    pub refusals: u64,
}

impl Client {
    /// Sends a random write. Most of them leave another value if an earlier write is missing.
    pub fn write(&mut self, source: &mut Cluster, random: &mut Random) {
        let (key, number) = (random.below(6), self.last_number + 1);
        let (sink, command): (u64, String) = match random.below(10) {
            0 | 1 => (OTHER_SINK, format!("RPUSH list{key} {number}")),
            2 => (OTHER_SINK, format!("LPOP list{key}")),
            3 => (OTHER_SINK, format!("HSET hash{key} f{} {number}", number % 20)),
            4 => (OTHER_SINK, format!("INCR count{key}")),
            5 => (OTHER_SINK, format!("DEL count{key}")),
            _ => (TOKEN_SINK, format!("SET token{number} 1")),
        };
        self.send_as(sink, source, random, &command);
    }

    /// Sends a command that creates no token.
    pub fn send(&mut self, source: &mut Cluster, random: &mut Random, command: &str) {
        self.send_as(OTHER_SINK, source, random, command);
    }

    fn send_as(&mut self, sink: u64, source: &mut Cluster, random: &mut Random, command: &str) {
        self.last_number += 1;
        let (id, args) =
            (RequestId { sink, number: self.last_number }, Vec::from_iter(command.split(' ').map(Vec::from)));
        if let Some(reply) = submit(source, random, None, id, &args) {
            self.note(id, &reply, source.now().wall_ms);
        }
    }

    pub fn take_replies(&mut self, source: &mut Cluster) {
        let now_ms: u64 = source.now().wall_ms;
        for (_, id, reply) in
            source.replies.extract_if(.., |(_, id, _)| matches!(id.sink, TOKEN_SINK | OTHER_SINK))
        {
            self.note(id, &reply, now_ms);
        }
    }

    fn note(&mut self, id: RequestId, reply: &[u8], now_ms: u64) {
        self.refusals += u64::from(reply.starts_with(b"-OOM"));
        if id.sink == TOKEN_SINK && reply.starts_with(b"+OK") {
            // The time of a cluster with correct clocks is off by rounding errors.
            self.acknowledged.insert(format!("token{}", id.number), now_ms + 2);
        }
    }

    /// Forgets the tokens that a source with these keys has lost.
    pub fn forget_lost(&mut self, keys: &Keys) {
        self.acknowledged.retain(|token, _| keys.contains_key(token));
    }

    /// A token that was acknowledged before this time, and is not among `keys`.
    pub fn missing(&self, keys: &Keys, before_ms: u64) -> Option<&String> {
        self.acknowledged
            .iter()
            .find(|&(token, &at_ms)| at_ms < before_ms && !keys.contains_key(token))
            .map(|(token, _)| token)
    }
}
