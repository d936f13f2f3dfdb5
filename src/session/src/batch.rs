//! Decodes a batch of pipelined commands before any of them runs, so that their keys can be prefetched and the cache
//! misses overlap.

use super::backend::Backend;
use arrayvec::ArrayVec;
use ringdove_commands::command::{CommandSpec, Route, resolve};
use ringdove_commands::op::Lookup;
use ringdove_core::database::Spread;
use ringdove_core::ids::{MapId, PartitionId};
use ringdove_core::key::KeyRef;
use ringdove_core::resp::{COMMON_ARGS_MAX, CommandPrefix, Decoded, Decoder, ProtocolError, Trust};

/// The maximum number of commands in a batch.
pub(crate) const COMMANDS_MAX: usize = 64;
/// Maximum number of arguments in a batch. The last command may exceed it by up to `COMMON_ARGS_MAX`.
const ARGS_MAX: usize = 192;
const ARGS_CAPACITY: usize = ARGS_MAX + COMMON_ARGS_MAX;
/// A longer first argument is unlikely to be a key, so it is not hashed in advance.
const KEY_BYTES_MAX: usize = 256;

/// The partition of a key, and its [`KeyRef::hash`].
pub(crate) type Key = (PartitionId, u64);

/// A decoded command that has not run yet.
pub(crate) struct DecodedCommand {
    /// The command's row in the command table, or `None` if its name or its number of arguments is invalid. Call
    /// `resolve` again to get the error.
    pub spec: Option<&'static CommandSpec>,
    /// The range of the command's arguments in [`Batch::args`].
    args_at: u32,
    args_end: u32,
    /// The index of the command's key in [`Batch::keys`], if the command has exactly one key.
    key_at: Option<u32>,
    /// The offset in the input at which the command ends.
    pub end: usize,
}

/// The reason for the end of a batch.
pub(crate) enum Stop {
    /// The batch is full, or the input ends with a whole command.
    Full,
    /// The next command, of this many bytes, was not decoded by the fast path and runs outside the batch.
    /// [`Decoder::args`] has its arguments.
    Unbatched(usize),
    /// The next command is incomplete: at least this many bytes are missing.
    Incomplete(usize),
    /// The next command is not valid RESP, or exceeds a limit.
    Invalid(ProtocolError),
}

/// Commands decoded from the input buffer. Avoid moving this struct, because that would copy several KiB.
pub(crate) struct Batch<'a> {
    pub commands: ArrayVec<DecodedCommand, COMMANDS_MAX>,
    args: ArrayVec<&'a [u8], ARGS_CAPACITY>,
    keys: ArrayVec<Key, COMMANDS_MAX>,
    /// The bytes of the last key in `keys`.
    last_key: &'a [u8],
    writes: bool,
    /// Whether all commands only read the keys that they name.
    pub only_reads: bool,
    has_collections: bool,
    /// The last command that was looked up. The next one is usually the same.
    pub last: Option<&'static CommandSpec>,
    /// Whether the command that was decoded last has exactly one key, its first argument.
    has_one_key: bool,
}

impl<'a> Batch<'a> {
    #[inline(always)]
    pub(crate) fn new(last: Option<&'static CommandSpec>) -> Batch<'a> {
        Batch {
            commands: ArrayVec::new(),
            args: ArrayVec::new(),
            keys: ArrayVec::new(),
            last_key: &[],
            writes: false,
            only_reads: true,
            has_collections: false,
            last,
            has_one_key: false,
        }
    }

    #[inline(always)]
    pub(crate) fn args_of(&self, command: &DecodedCommand) -> &[&'a [u8]] {
        &self.args[command.args_at as usize..command.args_end as usize]
    }

    #[inline(always)]
    pub(crate) fn key_of(&self, command: &DecodedCommand) -> Option<Key> {
        command.key_at.map(|at| self.keys[at as usize])
    }

    /// The offset in the input at which the command at this index starts.
    #[inline(always)]
    pub(crate) fn start_of(&self, at: usize) -> usize {
        at.checked_sub(1).map_or(0, |before| self.commands[before].end)
    }

    /// Decodes up to `len_max` commands at the front of `input` into an empty batch. The commands of an unauthenticated client are
    /// decoded one at a time, because any of them may authenticate the client.
    #[inline(always)]
    pub(crate) fn decode(
        &mut self,
        decoder: &mut Decoder,
        input: &'a [u8],
        trust: Trust,
        spread: Spread<'_>,
        len_max: usize,
    ) -> Stop {
        let (mut end, mut front) = (0, CommandPrefix::none());
        loop {
            let is_full = self.commands.len() >= len_max.min(COMMANDS_MAX) || self.args.len() >= ARGS_MAX;
            if is_full || (end == input.len() && end > 0) {
                return Stop::Full;
            }
            let rest = &input[end..];
            let args_at = self.args.len();
            let common = match trust {
                Trust::Authenticated => decoder.decode_common(rest, &mut front, &mut self.args),
                Trust::Unauthenticated | Trust::Sentinel => None,
            };
            let Some(consumed) = common else {
                return match decoder.decode(rest, trust) {
                    Ok(Decoded::Command { consumed }) => Stop::Unbatched(consumed),
                    Ok(Decoded::Incomplete { needed }) => Stop::Incomplete(needed),
                    Err(error) => Stop::Invalid(error),
                };
            };
            end += consumed;
            self.look_ahead(args_at, front.is_same(), end, spread);
        }
    }

    /// Looks up the command that was decoded last, and computes the partition and the hash of its key.
    #[inline(always)]
    fn look_ahead(&mut self, args_at: usize, is_same: bool, end: usize, spread: Spread<'_>) {
        let spec = self.spec_of(args_at, is_same);
        let args = &self.args[args_at..];
        let key = args.get(1).filter(|key| self.has_one_key && key.len() <= KEY_BYTES_MAX);
        let key_at = key.map(|&key| {
            // Consecutive commands often use the same collection, whose key is then hashed only once.
            if !(self.has_collections && key == self.last_key && !self.keys.is_empty()) {
                self.keys.push(locate(spread, key));
                self.last_key = key;
            }
            self.keys.len() as u32 - 1
        });
        if key.is_none()
            && let Some(spec @ CommandSpec { route: Route::Script(_), .. }) = spec
        {
            self.note_script_key(spec, args_at, spread);
        }
        let (args_at, args_end) = (args_at as u32, self.args.len() as u32);
        self.commands.push(DecodedCommand { spec, args_at, args_end, key_at, end });
    }

    /// Adds the first key that a script declares to the keys to prefetch.
    #[inline(never)]
    fn note_script_key(&mut self, spec: &CommandSpec, args_at: usize, spread: Spread<'_>) {
        let args = &self.args[args_at..];
        if let Some(&key) =
            args.get(3).filter(|key| key.len() <= KEY_BYTES_MAX && spec.keys.any(args, |_| true))
        {
            self.keys.push(locate(spread, key));
            self.last_key = key;
            self.writes |= spec.has_effects();
        }
    }

    /// Looks up the command whose arguments start at `args_at`. It is usually the same as the previous command, and
    /// `is_same` is true if the decoder has already established that.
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
        self.has_one_key = spec.is_some_and(CommandSpec::has_one_key);
        self.writes |= spec.is_some_and(CommandSpec::is_write);
        self.only_reads &= spec.is_some_and(only_reads);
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

    /// Prefetches the entries of the keys, so that the cache misses of a batch overlap. Also starts to prefetch the
    /// elements that the commands look up in collections.
    #[inline(always)]
    pub(crate) fn prefetch(&self, lookups: &mut Lookups<'a>, backend: &impl Backend) {
        if self.keys.len() > 1 {
            backend.prefetch(&self.keys, self.writes);
        }
        if self.has_collections && self.commands.len() > 1 {
            self.begin_lookups(lookups, backend);
        }
    }

    #[inline(never)]
    fn begin_lookups(&self, lookups: &mut Lookups<'a>, backend: &impl Backend) {
        lookups.0.extend(self.commands.iter().map(|command| {
            let (key, name) = (self.key_of(command)?, command.spec?.element_in(self.args_of(command))?);
            Some(Lookup { key, name, hint: None })
        }));
        backend.find_hints(&mut lookups.0);
        if lookups.0.iter().flatten().any(|lookup| lookup.hint.is_some()) {
            backend.use_hints(None, lookups.0[0].as_ref());
        } else {
            lookups.0.clear();
        }
    }
}

/// The elements that the commands of a batch look up, by command index. As with [`Batch`], avoid moving this struct.
#[derive(Default)]
pub(crate) struct Lookups<'a>(ArrayVec<Option<Lookup<'a>>, COMMANDS_MAX>);

impl Lookups<'_> {
    /// Prefetches the elements of upcoming commands. Called just before the command at index `next` runs.
    #[inline(always)]
    pub(crate) fn prefetch(&self, next: usize, backend: &impl Backend) {
        if !self.0.is_empty() {
            let at = |index: usize| self.0.get(index)?.as_ref();
            backend.use_hints(at(next), at(next + 1));
        }
    }
}

/// Whether a command only reads the keys that it names.
#[inline(always)]
pub(crate) fn only_reads(spec: &CommandSpec) -> bool {
    spec.suits_replicas() && matches!(spec.route, Route::Key | Route::PerKey(_))
}

/// The name of the command at the front of `input`, without decoding the command. Returns `None` unless the input holds that name.
pub(crate) fn peek_name(input: &[u8]) -> Option<&[u8]> {
    // The name is on the third line, after the number of arguments and the length of the name.
    // As in the decoder, any byte may follow the carriage return.
    let mut lines = input.strip_prefix(b"*")?.split_inclusive(|&byte| byte == b'\r');
    lines.nth(2)?.strip_suffix(b"\r")?.get(1..)
}

/// The partition and the hash of a key.
#[inline(always)]
pub(crate) fn locate(spread: Spread<'_>, key: &[u8]) -> Key {
    match spread.map {
        // Nearly all keys are in map 0. This arm makes the hash seed a constant, which saves instructions.
        MapId(0) => (spread.partition(key), KeyRef::new(MapId(0), key).hash),
        map => (spread.partition(key), KeyRef::new(map, key).hash),
    }
}
