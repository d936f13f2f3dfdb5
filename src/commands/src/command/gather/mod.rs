//! Scatter-gather for commands that span several partitions. The receiving node splits such a command into
//! sub-commands, called *parts*, each for one partition. That node then combines the replies of the parts into one
//! reply.

mod waves;

use super::budget::{REPEATED_BYTES_MAX, Repeats};
use super::cross_slot::{Copies, IN_FLIGHT_MAX};
use super::error::{CommandError, REPLY_BYTES_MAX};
use super::scan::ScanArgs;
use super::spec::{CommandSpec, Flags, Gathering, Route};
use ringdove_core::database::Spread;
use ringdove_core::hashed_map::HashedMap;
use ringdove_core::ids::{MapId, PartitionId};
use ringdove_core::number::parse_integer;
use ringdove_core::resp::{Proto, ReplyWriter};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::ops::Range;
use waves::{Scan, Wave};
use xxhash_rust::xxh3::xxh3_64;

/// The maximum number of parts in progress.
const WINDOW: usize = 1_024;
/// The maximum number of parts in progress that fetch the value of the same key. Without this limit, a short command
/// could request gigabytes before the first reply shows how large the value is.
const SAME_KEY_MAX: u32 = 16;
/// The factor by which the waves of RANDOMKEY grow while they find no key.
const WAVE_GROWTH: usize = 16;

/// One part of a command, to be run at the primary of its partition.
#[derive(Debug)]
pub struct PartRequest<'g> {
    /// The index of the part, to be passed to [`Gather::on_reply`] with the reply.
    pub index: u32,
    /// The command to run.
    pub spec: &'static CommandSpec,
    /// The partition at which the command runs.
    pub partition: PartitionId,
    /// The command's name and arguments.
    pub args: SmallVec<&'g [u8], 8>,
}

impl PartRequest<'_> {
    /// The reply of an empty partition to this part of DBSIZE, KEYS or SCAN.
    pub fn reply_without_keys(&self) -> &'static [u8] {
        match self.spec.route {
            Route::PerPartition(Gathering::Sum) => b":0\r\n",
            Route::PerPartition(Gathering::Scan) => b"*3\r\n$1\r\n0\r\n:0\r\n*0\r\n",
            _ => b"*0\r\n",
        }
    }
}

/// The last step of a command, which takes long but needs nothing from the node. It returns the command's reply.
pub type LongWork = Box<dyn FnOnce() -> Vec<u8> + Send>;

/// What to do after a part's reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Other parts are in progress.
    Wait,
    /// [`Gather::next_request`] has more parts.
    Submit,
    /// [`Gather::write_reply`] has the reply.
    Done,
}

/// The state of a command that is split into parts, from its first part to its combined reply.
///
/// Call [`Gather::next_request`] until it returns none, pass each reply to [`Gather::on_reply`] exactly once, and follow
/// the returned [`Step`]. If a part replies with an error, the first such error becomes the reply, once all parts in
/// progress have ended.
#[derive(Debug)]
pub struct Gather {
    spec: &'static CommandSpec,
    proto: Proto,
    partition_count: u16,
    /// The partitions to query, for a command without keys.
    partitions: Range<u16>,
    /// The command's name and arguments, concatenated. `args` holds their ranges.
    text: Vec<u8>,
    args: Vec<Range<usize>>,
    /// The number of parts submitted and, in `replied`, the number of those that have replied.
    submitted: u32,
    replied: u32,
    error: Option<Vec<u8>>,
    parts: Parts,
    /// Measures the replies that are concatenated.
    repeats: Repeats,
    /// The number of parts for each key's hash, since the last time that no part was in progress.
    fetching: HashedMap<u32>,
}

#[derive(Debug)]
enum Parts {
    /// A fixed number of independent parts.
    Fixed { total: u32, per_key: bool, aggregate: Aggregate },
    /// The partitions are queried in waves (batches of concurrent requests) until one replies with a value.
    FirstValue { wave: Wave, value: Option<Vec<u8>> },
    /// The partitions are queried in waves until enough entries have been visited.
    Scan { wave: Wave, scan: Box<Scan> },
    /// Parts that copy the values of all keys to this node, where the command then runs.
    Copies(Box<Copies>),
}

#[derive(Debug)]
enum Aggregate {
    Sum(i64),
    AllOk,
    /// Concatenated arrays. `entries` and `body` are the number and the encoding of the entries so far. `next_part` is
    /// the next part to append, and `early` holds replies that arrived out of order.
    Concat {
        entries: usize,
        body: Vec<u8>,
        next_part: u32,
        early: BTreeMap<u32, Vec<u8>>,
    },
}

impl Gather {
    fn new(
        spec: &'static CommandSpec,
        args: &[&[u8]],
        proto: Proto,
        partition_count: u16,
        parts: Parts,
    ) -> Gather {
        let mut text = Vec::with_capacity(args.iter().map(|arg| arg.len()).sum());
        let args = args.iter().map(|arg| {
            let start = text.len();
            text.extend_from_slice(arg);
            start..text.len()
        });
        let args = args.collect();
        let partitions = 0..partition_count;
        Gather {
            spec,
            proto,
            partition_count,
            partitions,
            text,
            args,
            submitted: 0,
            replied: 0,
            error: None,
            parts,
            repeats: Repeats::default(),
            fetching: HashedMap::default(),
        }
    }

    /// Splits a command into one part per key.
    pub(super) fn per_key(
        spec: &'static CommandSpec,
        gathering: Gathering,
        args: &[&[u8]],
        proto: Proto,
        partition_count: u16,
    ) -> Gather {
        let total = spec.keys.of(args).count() as u32;
        let parts = Parts::Fixed { total, per_key: true, aggregate: Aggregate::of(gathering) };
        Gather::new(spec, args, proto, partition_count, parts)
    }

    /// Splits a read into one part per key, which fetches the key's value.
    pub(super) fn of_copies(
        spec: &'static CommandSpec,
        args: &[&[u8]],
        proto: Proto,
        Spread { map, partitions, .. }: Spread<'_>,
    ) -> Gather {
        Gather::new(spec, args, proto, partitions, Parts::Copies(Box::new(Copies::new(spec, args, map))))
    }

    /// Takes over from `inline` when a part doesn't reply immediately. That part counts as submitted, and all earlier
    /// parts count as answered. `body` holds the entries that the earlier parts have appended to the reply.
    pub fn after(
        inline: InlineGather,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        proto: Proto,
        partition_count: u16,
        body: &[u8],
    ) -> Gather {
        let InlineGather { gathering, parts, sum, .. } = inline;
        let mut gather = Gather::per_key(spec, gathering, args, proto, partition_count);
        (gather.replied, gather.submitted) = (parts, parts + 1);
        if let Parts::Fixed { aggregate, .. } = &mut gather.parts {
            match aggregate {
                Aggregate::Sum(so_far) => *so_far = sum,
                Aggregate::AllOk => {}
                Aggregate::Concat { entries, body: so_far, next_part, .. } => {
                    (*entries, *next_part) = (parts as usize, parts);
                    so_far.extend_from_slice(body);
                }
            }
        }
        gather
    }

    /// Splits a command into one part per partition. SCAN and RANDOMKEY query the partitions in batches, and stop once
    /// the reply is complete. If the map is stored in a single partition, only that partition is queried.
    pub(super) fn per_partition(
        spec: &'static CommandSpec,
        gathering: Gathering,
        args: &[&[u8]],
        proto: Proto,
        spread: Spread<'_>,
        entropy: u64,
    ) -> Result<Gather, CommandError> {
        let only = spread.together().filter(|_| !spec.flags.has(Flags::ALL_DATABASES));
        let only = only.map(|slot| slot.partition(spread.partitions).0);
        let partitions = only.map_or(0..spread.partitions, |only| only..only + 1);
        let parts = match gathering {
            Gathering::FirstValue => {
                let start = partitions.start + (entropy % partitions.len() as u64) as u16;
                Parts::FirstValue { wave: Wave::new(start, partitions.len(), 1), value: None }
            }
            Gathering::Scan => {
                let has_values: bool = spec.flags.has(Flags::RETURNS_VALUES);
                let (scan, wave) =
                    Scan::begin(ScanArgs::parse(args)?, has_values, partitions.clone(), spread.partitions);
                Parts::Scan { wave, scan: Box::new(scan) }
            }
            _ => Parts::Fixed {
                total: partitions.len() as u32,
                per_key: false,
                aggregate: Aggregate::of(gathering),
            },
        };
        let mut gather = Gather::new(spec, args, proto, spread.partitions, parts);
        gather.partitions = partitions;
        Ok(gather)
    }

    /// The next part to run, if one can run now.
    pub fn next_request(&mut self, spread: Spread<'_>) -> Option<PartRequest<'_>> {
        let index = self.submitted;
        let in_flight = (self.submitted - self.replied) as usize;
        let window = match &self.parts {
            Parts::Copies(_) => IN_FLIGHT_MAX,
            _ => WINDOW,
        };
        if in_flight >= window || self.error.is_some() || index >= self.submit_end() {
            return None;
        }
        if index >= SAME_KEY_MAX
            && let Some(key) = self.fetched_key(index)
        {
            let count = self.fetching.entry(xxh3_64(&self.text[key])).or_default();
            if *count == SAME_KEY_MAX {
                return None;
            }
            *count += 1;
        }
        self.submitted += 1;
        let arg = |at: usize| &self.text[self.args[at].clone()];
        let (mut args, mut spec) = (SmallVec::new(), self.spec);
        let partition = match &mut self.parts {
            Parts::Fixed { per_key: true, .. } => {
                let step = usize::from(self.spec.keys.step);
                let at = usize::from(self.spec.keys.first) + index as usize * step;
                args.push(arg(0));
                args.extend((at..at + step).map(arg));
                args.extend((self.args.len() - self.spec.shared_args()..self.args.len()).map(arg));
                spread.partition(arg(at))
            }
            Parts::Fixed { per_key: false, .. } => {
                args.extend((0..self.args.len()).map(arg));
                PartitionId(self.partitions.start + index as u16)
            }
            Parts::FirstValue { wave, .. } => {
                args.extend((0..self.args.len()).map(arg));
                let offset = (index - wave.first) as usize;
                PartitionId(
                    ((usize::from(wave.partition) + offset) % usize::from(self.partition_count)) as u16,
                )
            }
            Parts::Scan { wave, scan } => {
                let offset = (index - wave.first) as u16;
                let [cursor, count] = scan.request(offset.into(), wave);
                args.extend([arg(0), cursor]);
                args.extend((2..self.args.len()).map(arg));
                // If COUNT is given several times, the last one applies.
                args.extend([b"COUNT", count]);
                PartitionId(wave.partition + offset)
            }
            Parts::Copies(copies) => {
                spec = &super::cross_slot::SPECS[0];
                let (key_at, bytes_max) = copies.key_and_limit(index);
                args.extend([spec.name.as_bytes(), arg(key_at), bytes_max]);
                spread.partition(arg(key_at))
            }
        };
        Some(PartRequest { index, spec, partition, args })
    }

    /// The position in `text` of the key whose value a part fetches, if the command is a read such as MGET.
    fn fetched_key(&self, index: u32) -> Option<Range<usize>> {
        let Parts::Fixed { per_key: true, aggregate: Aggregate::Concat { .. }, .. } = self.parts else {
            return None;
        };
        let (first, step) = (usize::from(self.spec.keys.first), usize::from(self.spec.keys.step));
        self.args.get(first + index as usize * step).cloned()
    }

    /// Refuses a part's reply if it makes the combined reply too long. The part may still wait for earlier parts.
    fn measure(&mut self, index: u32, reply: &[u8]) -> Result<(), CommandError> {
        let Some(key) = self.fetched_key(index) else { return Ok(()) };
        self.repeats.add_with(reply.len(), || xxh3_64(&self.text[key]))?;
        if self.repeats.total_bytes() > REPLY_BYTES_MAX { Err(CommandError::ReplyTooLong) } else { Ok(()) }
    }

    /// The index after the last part that may be submitted now.
    fn submit_end(&self) -> u32 {
        match &self.parts {
            Parts::Fixed { total, .. } => *total,
            Parts::FirstValue { wave, .. } | Parts::Scan { wave, .. } => wave.first + wave.len() as u32,
            Parts::Copies(copies) => copies.parts(),
        }
    }

    /// Whether [`Gather::write_reply`] can write the whole reply.
    pub fn is_done(&self) -> bool {
        self.replied == self.submitted && (self.error.is_some() || self.submitted >= self.submit_end())
    }

    /// Whether a part is in progress.
    pub fn is_waiting(&self) -> bool {
        self.replied < self.submitted
    }

    /// True if a part has failed. The reply to the command is then the first error.
    pub fn has_error(&self) -> bool {
        self.error.is_some()
    }

    /// True if further parts may be submitted after those in progress have replied.
    pub fn has_more(&self) -> bool {
        self.error.is_none() && self.submitted < self.submit_end()
            || match &self.parts {
                Parts::Fixed { .. } | Parts::Copies(_) => false,
                Parts::FirstValue { wave, .. } => wave.len() < wave.left,
                Parts::Scan { .. } => true,
            }
    }

    /// Handles the encoded reply of part `index`, and returns what the caller must do next.
    pub fn on_reply(&mut self, index: u32, reply: &[u8]) -> Step {
        self.replied += 1;
        if reply.first().is_none_or(|&kind| kind == b'-') {
            let reply =
                if reply.is_empty() { &b"-ERR no reply from a part of the command\r\n"[..] } else { reply };
            self.error.get_or_insert_with(|| reply.to_vec());
        }
        if self.error.is_none() {
            let taken = self.measure(index, reply).and_then(|()| match &mut self.parts {
                Parts::Fixed { aggregate, .. } => aggregate.take(index, reply),
                Parts::FirstValue { wave, .. } | Parts::Scan { wave, .. } => {
                    let stored =
                        index.checked_sub(wave.first).and_then(|at| wave.replies.get_mut(at as usize));
                    stored.map(|stored| *stored = Some(reply.to_vec())).ok_or(CommandError::UnexpectedReply)
                }
                Parts::Copies(copies) => copies.take(reply),
            });
            self.error = taken.err().map(|error| format!("-{error}\r\n").into_bytes());
        }
        if self.replied < self.submitted {
            return Step::Wait;
        }
        self.fetching.clear();
        if self.error.is_none() && self.submitted >= self.submit_end() {
            self.end_wave();
        }
        if self.is_done() { Step::Done } else { Step::Submit }
    }

    /// Evaluates a wave once all of its parts have replied, and prepares the next wave if one is needed.
    fn end_wave(&mut self) {
        match &mut self.parts {
            Parts::Fixed { .. } | Parts::Copies(_) => {}
            Parts::FirstValue { wave, value } => {
                let is_value = |reply: &Vec<u8>| reply.first() == Some(&b'$') && !reply.starts_with(b"$-");
                *value = wave.replies.iter().flatten().find(|reply| is_value(reply)).cloned();
                let len: usize = if value.is_some() { 0 } else { wave.len() * WAVE_GROWTH };
                wave.advance(wave.len(), len, self.partition_count);
            }
            Parts::Scan { wave, scan } => {
                if scan.end_wave(wave, self.partition_count).is_none() {
                    self.error = Some(format!("-{}\r\n", CommandError::UnexpectedReply).into_bytes());
                }
            }
        }
    }

    /// If [`Gather::write_reply`] would be long work, returns that work, which replaces the call of `write_reply`. All
    /// parts must have replied.
    pub fn take_long_work(&mut self) -> Option<LongWork> {
        let (Parts::Copies(copies), None) = (&mut self.parts, &self.error) else { return None };
        let (spec, proto) = (self.spec, self.proto);
        let args: Vec<&[u8]> = self.args.iter().map(|arg| &self.text[arg.clone()]).collect();
        if !copies.is_long(spec, &args) {
            return None;
        }
        let mut copies = std::mem::replace(&mut **copies, Copies::new(spec, &args, MapId(0)));
        let (text, ranges) = (self.text.clone(), self.args.clone());
        Some(Box::new(move || {
            let (args, mut reply): (Vec<&[u8]>, _) =
                (ranges.into_iter().map(|arg| &text[arg]).collect(), Vec::new());
            copies.run(spec, &args, proto, &mut reply);
            reply
        }))
    }

    /// Appends the whole reply to `out`.
    pub fn write_reply(&mut self, out: &mut Vec<u8>) {
        if let Some(error) = &self.error {
            out.extend_from_slice(error);
            return;
        }
        let mut writer = ReplyWriter::new(out, self.proto);
        match &mut self.parts {
            Parts::Fixed { aggregate, .. } => match aggregate {
                Aggregate::Sum(sum) => writer.integer(*sum),
                Aggregate::AllOk => writer.ok(),
                Aggregate::Concat { entries, body, .. } => {
                    writer.array(*entries);
                    writer.out.extend_from_slice(body);
                }
            },
            Parts::FirstValue { value: Some(value), .. } => writer.out.extend_from_slice(value),
            Parts::FirstValue { value: None, .. } => writer.null(),
            Parts::Scan { wave, scan } => scan.write_reply(wave, self.partition_count, &mut writer),
            Parts::Copies(copies) => {
                let args: Vec<&[u8]> = self.args.iter().map(|arg| &self.text[arg.clone()]).collect();
                copies.run(self.spec, &args, self.proto, out);
            }
        }
    }
}

/// The fast path for a multi-key command whose parts all reply immediately, which is the usual case. It combines the
/// replies directly in the output buffer. [`Gather::after`] takes over if a part doesn't reply immediately.
#[derive(Debug)]
pub struct InlineGather {
    gathering: Gathering,
    /// The number of parts that have replied.
    parts: u32,
    sum: i64,
    /// The offset in the output at which the entries of the parts begin.
    body_at: usize,
}

impl InlineGather {
    /// Begins the combined reply to a command that has `total` parts.
    pub fn begin(gathering: Gathering, total: usize, proto: Proto, out: &mut Vec<u8>) -> InlineGather {
        if gathering == Gathering::Concat {
            ReplyWriter::new(out, proto).array(total);
        }
        InlineGather { gathering, parts: 0, sum: 0, body_at: out.len() }
    }

    /// Combines the reply of the next part, which is in `out` from `at` on, with those before it. Returns false and
    /// changes nothing if the reply has an unexpected form.
    #[inline]
    pub fn take(&mut self, at: usize, out: &mut Vec<u8>) -> bool {
        const ONE_ENTRY: &[u8] = b"*1\r\n";
        let reply = &out[at..];
        let taken = match self.gathering {
            Gathering::Sum => match number_of(reply, b':') {
                Some((number, b"")) => {
                    self.sum = self.sum.saturating_add(number);
                    out.truncate(at);
                    true
                }
                _ => false,
            },
            Gathering::AllOk if reply == b"+OK\r\n" => {
                out.truncate(at);
                true
            }
            // A long reply is left to a `Gather`, which checks its limits.
            Gathering::Concat
                if reply.starts_with(ONE_ENTRY) && out.len() - self.body_at <= REPEATED_BYTES_MAX / 4 =>
            {
                out.drain(at..at + ONE_ENTRY.len());
                true
            }
            _ => false,
        };
        self.parts += u32::from(taken);
        taken
    }

    /// The offset in the output at which the entries of the parts begin.
    pub fn body_at(&self) -> usize {
        self.body_at
    }

    /// Ends the reply.
    pub fn end(self, proto: Proto, out: &mut Vec<u8>) {
        match self.gathering {
            Gathering::Sum => ReplyWriter::new(out, proto).integer(self.sum),
            Gathering::AllOk => ReplyWriter::new(out, proto).ok(),
            _ => {}
        }
    }
}

impl Aggregate {
    fn of(gathering: Gathering) -> Aggregate {
        match gathering {
            Gathering::Sum => Aggregate::Sum(0),
            Gathering::AllOk => Aggregate::AllOk,
            _ => Aggregate::Concat { entries: 0, body: Vec::new(), next_part: 0, early: BTreeMap::new() },
        }
    }

    /// Adds a part's reply to the combined result.
    fn take(&mut self, index: u32, reply: &[u8]) -> Result<(), CommandError> {
        match self {
            Aggregate::Sum(sum) => match number_of(reply, b':') {
                Some((number, b"")) => *sum = sum.saturating_add(number),
                _ => return Err(CommandError::UnexpectedReply),
            },
            Aggregate::AllOk if reply == b"+OK\r\n" => {}
            Aggregate::AllOk => return Err(CommandError::UnexpectedReply),
            Aggregate::Concat { entries, body, next_part, early } => {
                if index != *next_part {
                    early.insert(index, reply.to_vec());
                    return Ok(());
                }
                append(entries, body, reply)?;
                *next_part += 1;
                while let Some(reply) = early.remove(next_part) {
                    append(entries, body, &reply)?;
                    *next_part += 1;
                }
            }
        }
        Ok(())
    }
}

/// Appends an array reply's entries.
fn append(entries: &mut usize, body: &mut Vec<u8>, reply: &[u8]) -> Result<(), CommandError> {
    let (count, rest) = number_of(reply, b'*').ok_or(CommandError::UnexpectedReply)?;
    if body.len() + rest.len() > REPLY_BYTES_MAX {
        return Err(CommandError::ReplyTooLong);
    }
    *entries += usize::try_from(count).map_err(|_| CommandError::UnexpectedReply)?;
    body.extend_from_slice(rest);
    Ok(())
}

/// Parses a RESP line that consists of the type byte `kind` and a number. Returns the number and the bytes after the
/// line.
pub(super) fn number_of(reply: &[u8], kind: u8) -> Option<(i64, &[u8])> {
    let rest = reply.strip_prefix(&[kind])?;
    let end = rest.iter().position(|&byte| byte == b'\r')?;
    Some((parse_integer(&rest[..end])?, rest.get(end + 2..)?))
}
