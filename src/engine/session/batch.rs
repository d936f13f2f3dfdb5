//! Commands decoded ahead of their execution, so that their cache misses overlap.

use super::backend::Backend;
use crate::engine::command::{CommandSpec, KeySpec, Route, SERIES_LEN_MAX, resolve};
use crate::engine::database::Spread;
use crate::engine::ids::{MapId, PartitionId};
use crate::engine::op::Lookup;
use crate::engine::resp::{COMMON_ARGS_MAX, Decoded, Decoder, Front, ProtocolError, Trust};
use crate::engine::store::KeyRef;
use arrayvec::ArrayVec;

/// Commands decoded at a time.
const COMMANDS_MAX: usize = 64;
/// Arguments of a batch. The last command may exceed this by up to `COMMON_ARGS_MAX`.
const ARGS_MAX: usize = 192;
const ARGS_ROOM: usize = ARGS_MAX + COMMON_ARGS_MAX;
/// A longer first argument is hardly a key. Its hash is computed only if it is needed.
const KEY_BYTES_MAX: usize = 256;
/// Fewer commands don't repay the cost of a series that can't run, as on a small collection.
const SERIES_LEN_MIN: usize = 4;
/// The longest command of a series, as it was sent.
const SERIES_COMMAND_BYTES_MAX: usize = 1 << 10;

/// The partition of a key, and its [`KeyRef::hash`].
pub(super) type Key = (PartitionId, u64);

/// A decoded command that has not run yet.
pub(super) struct Ahead {
    /// `None` if the command is refused. Resolve it again to get the reason.
    pub spec: Option<&'static CommandSpec>,
    /// The range of its arguments in [`Batch::args`].
    args_at: u32,
    args_end: u32,
    /// The index of its key in [`Batch::keys`], if it has exactly one key.
    key_at: Option<u32>,
    /// The number of commands in the series that it begins; 0 if it begins none.
    pub series_len: u8,
    /// The offset in the input at which it ends.
    pub end: usize,
}

/// The reason for the end of a batch.
pub(super) enum Stop {
    /// The batch is full, or the input ends with a whole command.
    Full,
    /// A command of this many bytes that the fast path doesn't decode. [`Decoder::args`] has its arguments.
    Apart(usize),
    /// The next command is incomplete: at least this many bytes are missing.
    Incomplete(usize),
    /// The next command is not valid RESP, or exceeds a limit.
    Broken(ProtocolError),
}

/// Decoded commands of an input. Don't move it: it has several KiB, which would be copied.
pub(super) struct Batch<'a> {
    pub commands: ArrayVec<Ahead, COMMANDS_MAX>,
    args: ArrayVec<&'a [u8], ARGS_ROOM>,
    keys: ArrayVec<Key, COMMANDS_MAX>,
    /// The last one of `keys`.
    last_key: &'a [u8],
    writes: bool,
    has_collections: bool,
    /// The last command that was looked up. The next one is usually the same.
    pub last: Option<&'static CommandSpec>,
    /// Whether the command that was decoded last has exactly one key, its first argument.
    has_one_key: bool,
}

impl<'a> Batch<'a> {
    #[inline(always)]
    pub(super) fn new(last: Option<&'static CommandSpec>) -> Batch<'a> {
        Batch {
            commands: ArrayVec::new(),
            args: ArrayVec::new(),
            keys: ArrayVec::new(),
            last_key: &[],
            writes: false,
            has_collections: false,
            last,
            has_one_key: false,
        }
    }

    #[inline(always)]
    pub(super) fn args_of(&self, command: &Ahead) -> &[&'a [u8]] {
        &self.args[command.args_at as usize..command.args_end as usize]
    }

    #[inline(always)]
    pub(super) fn key_of(&self, command: &Ahead) -> Option<Key> {
        command.key_at.map(|at| self.keys[at as usize])
    }

    /// The offset in the input at which the command at this index starts.
    #[inline(always)]
    pub(super) fn start_of(&self, at: usize) -> usize {
        at.checked_sub(1).map_or(0, |before| self.commands[before].end)
    }

    /// Decodes the commands at the front of `input` into an empty batch. Those of an unauthenticated client are
    /// decoded one by one, as the first may authenticate it.
    #[inline(always)]
    pub(super) fn decode(
        &mut self,
        decoder: &mut Decoder,
        input: &'a [u8],
        trust: Trust,
        spread: Spread,
    ) -> Stop {
        let (mut end, mut front) = (0, Front::none());
        loop {
            let is_full = self.commands.is_full() || self.args.len() >= ARGS_MAX;
            if is_full || (end == input.len() && end > 0) {
                return Stop::Full;
            }
            let rest = &input[end..];
            let args_at = self.args.len();
            let common = match trust {
                Trust::Authenticated => decoder.decode_common(rest, &mut front, &mut self.args),
                Trust::Stranger => None,
            };
            let Some(consumed) = common else {
                return match decoder.decode(rest, trust) {
                    Ok(Decoded::Command { consumed }) => Stop::Apart(consumed),
                    Ok(Decoded::Incomplete { needed }) => Stop::Incomplete(needed),
                    Err(error) => Stop::Broken(error),
                };
            };
            end += consumed;
            self.look_ahead(args_at, front.is_same(), end, spread);
        }
    }

    /// Looks up the command that was decoded last, and locates its key.
    #[inline(always)]
    fn look_ahead(&mut self, args_at: usize, is_same: bool, end: usize, spread: Spread) {
        let spec = self.spec_of(args_at, is_same);
        let args = &self.args[args_at..];
        let key = args.get(1).filter(|key| self.has_one_key && key.len() <= KEY_BYTES_MAX);
        let key_at = key.map(|&key| {
            // Commands of a collection often follow each other.
            if !(self.has_collections && key == self.last_key && !self.keys.is_empty()) {
                self.keys.push(locate(spread, key));
                self.last_key = key;
            }
            self.keys.len() as u32 - 1
        });
        let (args_at, args_end) = (args_at as u32, self.args.len() as u32);
        self.commands.push(Ahead { spec, args_at, args_end, key_at, series_len: 0, end });
    }

    /// The command of the arguments from `args_at` on. It is usually the same as the one before, which the decoder
    /// may already know (`is_same`).
    #[inline(always)]
    fn spec_of(&mut self, args_at: usize, is_same: bool) -> Option<&'static CommandSpec> {
        let args = &self.args[args_at..];
        let fits = |spec: &CommandSpec| {
            args.first().is_some_and(|name| spec.is_named(name)) && spec.accepts(args.len())
        };
        let spec = match self.last {
            Some(spec) if is_same => {
                debug_assert!(fits(spec));
                return Some(spec);
            }
            Some(spec) if fits(spec) => Some(spec),
            _ => self.look_up(args_at),
        };
        self.has_one_key = spec.is_some_and(|spec| spec.keys == KeySpec::FIRST && spec.route == Route::Key);
        self.writes |= spec.is_some_and(CommandSpec::is_write);
        self.has_collections |= spec.is_some_and(|spec| spec.group.element.is_some());
        spec
    }

    #[inline(never)]
    fn look_up(&mut self, args_at: usize) -> Option<&'static CommandSpec> {
        let args = &self.args[args_at..];
        let spec = resolve(args).ok();
        // The name of a subcommand takes two arguments, so it is looked up each time.
        self.last = spec.filter(|spec| spec.subcommands.is_empty() && spec.name.len() == args[0].len());
        spec
    }

    /// The commands of the series that begins at this index, and their arguments.
    pub(super) fn series_at(&self, at: usize) -> (&[Ahead], &[&'a [u8]]) {
        let commands = &self.commands[at..at + usize::from(self.commands[at].series_len)];
        let ends = commands.first().zip(commands.last());
        (
            commands,
            ends.map_or(&[], |(first, last)| &self.args[first.args_at as usize..last.args_end as usize]),
        )
    }

    /// The number of commands from this index on that could be a series.
    fn alike_from(&self, at: usize) -> usize {
        let first = &self.commands[at];
        let Some(spec) = first.spec.filter(|spec| first.key_at.is_some() && spec.series_kind().is_some())
        else {
            return 0;
        };
        let mut start = self.start_of(at);
        let is_alike = |command: &&Ahead| {
            command.key_at == first.key_at
                && command.spec.is_some_and(|other| std::ptr::eq(other, spec))
                && command.end - std::mem::replace(&mut start, command.end) <= SERIES_COMMAND_BYTES_MAX
                && spec.joins_series(self.args_of(command))
        };
        self.commands[at..].iter().take(SERIES_LEN_MAX).take_while(is_alike).count()
    }

    /// Prefetches the entries of the keys, so that the cache misses of a batch overlap. Finds the series, which prefetch their own
    /// elements, and begins with those of the other commands.
    #[inline(always)]
    pub(super) fn prefetch(&mut self, lookups: &mut Lookups<'a>, backend: &impl Backend) {
        if self.keys.len() > 1 {
            backend.prefetch(&self.keys, self.writes);
        }
        if self.has_collections && self.commands.len() > 1 {
            self.begin_lookups(lookups, backend);
        }
    }

    #[inline(never)]
    fn begin_lookups(&mut self, lookups: &mut Lookups<'a>, backend: &impl Backend) {
        let (mut at, mut in_series) = (0, 0u64);
        // Commands of a series have one of the keys together.
        while self.keys.len() + SERIES_LEN_MIN <= self.commands.len() + 1 && at < self.commands.len() {
            let len = self.alike_from(at);
            if len >= SERIES_LEN_MIN {
                self.commands[at].series_len = len as u8;
                in_series |= ((1 << len) - 1) << at;
            }
            at += len.max(1);
        }
        if in_series.count_ones() as usize != self.commands.len() {
            self.find_hints(!in_series, lookups, backend);
        }
    }

    /// Begins to prefetch for the series at this index, whose commands run one by one after all.
    pub(super) fn prefetch_series(&self, at: usize, lookups: &mut Lookups<'a>, backend: &impl Backend) {
        self.find_hints(((1 << self.commands[at].series_len) - 1) << at, lookups, backend);
    }

    /// Adds the lookups of the commands that have a bit in `chosen`, by their index.
    #[inline(never)]
    fn find_hints(&self, chosen: u64, lookups: &mut Lookups<'a>, backend: &impl Backend) {
        let had_hints = !lookups.0.is_empty();
        let end = self.commands.len().min((u64::BITS - chosen.leading_zeros()) as usize);
        let first = end.min(chosen.trailing_zeros() as usize);
        lookups.0.extend((lookups.0.len()..end).map(|_| None));
        let new = &mut lookups.0[first..end];
        for ((at, command), lookup) in (first..).zip(&self.commands[first..]).zip(&mut *new) {
            let name = command
                .spec
                .filter(|_| chosen >> at & 1 == 1)
                .and_then(|it| it.element_in(self.args_of(command)));
            *lookup = self.key_of(command).zip(name).map(|(key, name)| Lookup { key, name, hint: None });
        }
        backend.find_hints(new);
        if new.iter().flatten().any(|lookup| lookup.hint.is_some()) {
            backend.use_hints(None, new[0].as_ref());
        } else if !had_hints {
            lookups.0.clear();
        }
    }
}

/// The elements that the commands of a batch look up, by their index. Don't move it, as [`Batch`].
#[derive(Default)]
pub(super) struct Lookups<'a>(ArrayVec<Option<Lookup<'a>>, COMMANDS_MAX>);

impl Lookups<'_> {
    /// Continues to prefetch, before the command at this index runs.
    #[inline(always)]
    pub(super) fn prefetch(&self, next: usize, backend: &impl Backend) {
        if !self.0.is_empty() {
            let at = |index: usize| self.0.get(index)?.as_ref();
            backend.use_hints(at(next), at(next + 1));
        }
    }
}

/// The partition and the hash of a key.
#[inline(always)]
pub(super) fn locate(spread: Spread, key: &[u8]) -> Key {
    match spread.map {
        // Nearly all keys. A hash with a constant seed takes fewer instructions.
        MapId(0) => (spread.partition(key), KeyRef::new(MapId(0), key).hash),
        map => (spread.partition(key), KeyRef::new(map, key).hash),
    }
}
