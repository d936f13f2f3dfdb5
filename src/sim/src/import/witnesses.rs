//! Two clients of the source that write while cuts are taken, and whose histories show whether a cut is consistent.
//!
//! The first client sets one bit after the other, in keys of several partitions. A cut that is closed under cause and effect
//! contains a prefix of those writes. The second client moves amounts between accounts, whose sum is zero in every cut.

use super::contents::Contents;
use super::{SINK, submit};
use crate::cluster::Cluster;
use crate::evictions::Evictions;
use crate::random::Random;
use ringdove_commands::command::distributed::{Form, RequestWriter};
use ringdove_core::ids::MapId;
use ringdove_core::outcome::RequestId;

/// The sink of the clients' requests.
pub(super) const WITNESS_SINK: u64 = SINK + 1;
const KEYS: u64 = 8;
const ACCOUNTS: u64 = 4;
/// The writes of each client for each cut.
const BURST: u32 = 8;
/// A client gives up a write after this time.
const PATIENCE_US: u64 = 9_000_000;

#[derive(Clone, Copy, Debug, Default)]
struct Client {
    writes_left: u32,
    /// The number of the write in progress, and when it was sent.
    pending: Option<(u64, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct Witnesses {
    /// The client of the bits, and that of the accounts.
    clients: [Client; 2],
    last_number: u64,
    /// The number of acknowledged bits.
    bits: u64,
    /// That number when the latest cut was asked for.
    bits_before_cut: u64,
}

impl Witnesses {
    /// Notes that a cut is being asked for, and begins a burst of writes if `writes`.
    pub fn cut_begins(&mut self, writes: bool) {
        self.bits_before_cut = self.bits;
        self.clients.iter_mut().for_each(|client| client.writes_left = if writes { BURST } else { 0 });
    }

    pub fn take_reply(&mut self, number: u64, reply: &[u8]) {
        let Some(index) =
            self.clients.iter().position(|client| client.pending.is_some_and(|it| it.0 == number))
        else {
            return;
        };
        self.clients[index].pending = None;
        self.bits += u64::from(index == 0 && reply.starts_with(b":"));
    }

    /// Sends the writes that are due.
    pub fn write(&mut self, source: &mut Cluster, random: &mut Random) {
        for index in 0..self.clients.len() {
            let now_us: u64 = source.now().mono_us;
            self.clients[index].pending.take_if(|(_, sent_us)| now_us >= *sent_us + PATIENCE_US);
            while self.clients[index].pending.is_none() && self.clients[index].writes_left > 0 {
                self.last_number += 1;
                self.clients[index] = Client {
                    writes_left: self.clients[index].writes_left - 1,
                    pending: Some((self.last_number, now_us)),
                };
                let args: Vec<Vec<u8>> = if index == 0 { self.next_bit() } else { transfer(random) };
                let id = RequestId { sink: WITNESS_SINK, number: self.last_number };
                if let Some(reply) = submit(source, random, None, id, &args) {
                    self.take_reply(id.number, &reply);
                }
            }
        }
    }

    /// The write of the first bit that is not acknowledged.
    fn next_bit(&self) -> Vec<Vec<u8>> {
        format!("SETBIT bits:{} {} 1", self.bits % KEYS, self.bits / KEYS).split(' ').map(Vec::from).collect()
    }

    /// Checks a copy of the source at the latest cut. Returns false if keys of both clients have been evicted.
    pub fn check(&self, copy: &Contents<'_>, evictions: &Evictions) -> Result<bool, String> {
        let ones = |key: u64| {
            copy.string(&format!("bits:{key}")).iter().map(|byte| u64::from(byte.count_ones())).sum()
        };
        let balance = |account: u64| {
            String::from_utf8_lossy(copy.string(&format!("account:{account}"))).parse().unwrap_or(0)
        };
        let (counts, balances): (Vec<u64>, Vec<i64>) =
            ((0..KEYS).map(ones).collect(), (0..ACCOUNTS).map(balance).collect());
        let total: u64 = counts.iter().sum();
        let has_bits: bool = !(0..KEYS).any(|key| evictions.has(&format!("bits:{key}")));
        let has_accounts: bool = !(0..ACCOUNTS).any(|account| evictions.has(&format!("account:{account}")));
        if has_bits && (0..KEYS).zip(&counts).any(|(key, &count)| count != (total + KEYS - 1 - key) / KEYS) {
            return Err(format!("the cut has a write, but not an earlier one: {counts:?}"));
        }
        if has_bits && total < self.bits_before_cut {
            return Err(format!("the cut has {total} of {} acknowledged writes", self.bits_before_cut));
        }
        if has_accounts && balances.iter().sum::<i64>() != 0 {
            return Err(format!("the cut has a part of a transaction: {balances:?}"));
        }
        Ok(has_bits || has_accounts)
    }
}

fn transfer(random: &mut Random) -> Vec<Vec<u8>> {
    let (from, amount, mut request) =
        (random.below(ACCOUNTS), random.between(1, 999).to_string(), RequestWriter::default());
    for (command, account) in
        [("DECRBY", from), ("INCRBY", (from + random.between(1, ACCOUNTS - 1)) % ACCOUNTS)]
    {
        request.command(
            MapId(0),
            &[command.as_bytes(), format!("account:{account}").as_bytes(), amount.as_bytes()],
        );
    }
    request.with_words(&[b"RD.TX", b"RUN", Form::All.word()], |args| {
        args.iter().map(|arg| arg.to_vec()).collect()
    })
}
