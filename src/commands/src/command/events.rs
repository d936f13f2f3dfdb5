//! The keyspace notifications that each command generates. Events have the same names as in Redis 7.0.
//!
//! Events are derived by comparing a command's keys before and after it runs. The commands themselves therefore contain
//! no notification code, and pay nothing while notifications are off. For a command that this file doesn't mention, the
//! event is the command's name.

use super::execution::{Request, run};
use super::spec::{CommandSpec, Flags};
use ringdove_core::database::DatabaseMaps;
use ringdove_core::ids::Version;
use ringdove_core::key::KeyRef;
use ringdove_core::key_spec::{Access, Movable};
use ringdove_core::notifications::Classes;
use ringdove_core::number::parse_integer;
use ringdove_store::value::collection::Collection;
use ringdove_store::{EntryKind, Keyspace};
use std::collections::HashSet;

/// The properties of a key's entry that events depend on.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Entry {
    kind: EntryKind,
    version: Version,
    expires: bool,
    /// The number of elements, or 0 if the value is not a collection.
    elements: usize,
}

impl Entry {
    fn of(keys: &Keyspace<'_>, key: &KeyRef<'_>) -> Option<Entry> {
        let view = keys.look(*key)?;
        let kind = view.value.kind();
        let elements = view.value.collection(kind).as_ref().map_or(0, Collection::len);
        Some(Entry { kind, version: view.version, expires: view.expire_at_ms != 0, elements })
    }
}

/// The number of elements of a key's collection; 0 without one.
fn elements(entry: &Option<Entry>) -> usize {
    entry.as_ref().map_or(0, |entry| entry.elements)
}

/// A command that has run, and what it did.
struct Done<'a> {
    spec: &'static CommandSpec,
    args: &'a [&'a [u8]],
    reply: &'a [u8],
    places: &'a DatabaseMaps,
    /// The command's keys, each with its entry before and after the command.
    keys: &'a [(KeyRef<'a>, Option<Entry>, Option<Entry>)],
    /// For each key, true if this is its first occurrence among the command's keys.
    are_first: Vec<bool>,
}

/// Runs a command, and adds its events to the notifications.
#[cold]
#[inline(never)]
pub(super) fn run_observed(
    spec: &'static CommandSpec,
    request: Request<'_>,
    keyspace: &mut Keyspace<'_>,
    out: &mut Vec<u8>,
) {
    let (counted, start) = (keyspace.lookups_and_hits(), out.len());
    let mut keys = Vec::new();
    for arg in spec.keys.of(request.args) {
        let key = KeyRef::new(request.map, arg);
        // This deletes the entry if it has expired, as Redis does before a command uses a key.
        keyspace.peek(key);
        keys.push((key, Entry::of(keyspace, &key), None));
    }
    keyspace.count_as(counted);
    run(spec, request, keyspace, out);
    keys.iter_mut().for_each(|(key, _, after)| *after = Entry::of(keyspace, key));
    let places = keyspace.context().places;
    let mut seen = HashSet::new();
    let are_first = keys.iter().map(|(key, ..)| keys.len() == 1 || seen.insert(key.key)).collect();
    let done = Done { spec, args: request.args, places, reply: &out[start..], keys: &keys, are_first };
    done.tell(&mut |class, event, key| keyspace.notify(class, event, key));
}

/// Receives events: the class, the name and the key.
type Tell<'t> = dyn FnMut(Classes, &'static str, &KeyRef<'_>) + 't;

impl Done<'_> {
    fn tell(&self, tell: &mut Tell<'_>) {
        // Find out how many keys the command read before it failed. It stops at the first key of the wrong type.
        let read = match self.reply {
            [b'-', b'W', b'R', b'O', b'N', b'G', ..] => {
                let is_wrong = |entry: &Entry| !self.works_on(entry.kind);
                self.keys.iter().position(|(_, before, _)| before.as_ref().is_some_and(is_wrong))
            }
            [b'-', ..] => Some(0),
            _ => None,
        };
        for (at, (key, before, _)) in self.keys.iter().enumerate().take(read.unwrap_or(usize::MAX)) {
            if before.is_none() && self.misses(at) {
                tell(Classes::MISS, "keymiss", key);
            }
        }
        if !self.spec.is_write() || self.reply.starts_with(b"-") {
            return;
        }
        let (class, name) = (self.class(), self.event());
        match self.spec.name {
            "del" | "unlink" | "getdel" | "rd.unlock" => {
                (0..self.keys.len())
                    .filter(|&at| self.are_first[at])
                    .for_each(|at| self.tell_deleted(at, tell));
            }
            // An expiry in the past deletes the key.
            "restore" if self.keys[0].2.is_none() => self.tell_deleted(0, tell),
            // RESTORE first deletes any value that it replaces, so the key always counts as new.
            "restore" => {
                tell(Classes::NEW, "new", &self.keys[0].0);
                tell(class, name, &self.keys[0].0);
            }
            "set" | "setex" | "psetex" => self.tell_set(tell),
            "append" if !self.keys.is_empty() => {
                self.tell_new(0, tell);
                tell(class, name, &self.keys[0].0);
            }
            "ltrim" if self.keys[0].1.is_some() => {
                tell(class, name, &self.keys[0].0);
                self.tell_deleted(0, tell);
            }
            "getex" | "expire" | "pexpire" | "expireat" | "pexpireat" => match self.keys[0].2 {
                Some(after) if self.has_changed(0) => {
                    let name = if after.expires { "expire" } else { "persist" };
                    tell(Classes::GENERIC, name, &self.keys[0].0);
                }
                _ => self.tell_deleted(0, tell),
            },
            "rename" | "renamenx" if self.has_changed(0) => {
                tell(Classes::NEW, "new", &self.keys[1].0);
                tell(class, "rename_from", &self.keys[0].0);
                tell(class, "rename_to", &self.keys[1].0);
            }
            "move" if self.has_changed(0) => {
                let from = &self.keys[0].0;
                let to = self.in_database(2, from);
                tell(Classes::NEW, "new", &to);
                tell(class, "move_from", from);
                tell(class, "move_to", &to);
            }
            "copy" if self.reply == b":1\r\n" => {
                let option = self.args.iter().skip(3).position(|arg| arg.eq_ignore_ascii_case(b"DB"));
                let to = &self.keys[1].0;
                let to = option.map_or(KeyRef { ..*to }, |at| self.in_database(at + 4, to));
                tell(Classes::NEW, "new", &to);
                tell(class, name, &to);
            }
            "copy" => {}
            "smove" if self.has_changed(0) => {
                self.tell_changed(0, class, "srem", tell);
                if self.has_grown(1) {
                    self.tell_changed(1, class, "sadd", tell);
                }
            }
            "hexpire" | "hpexpire" | "hexpireat" | "hpexpireat" | "hgetex" | "hsetex"
                if self.has_changed(0) =>
            {
                self.tell_fields(tell);
            }
            // No event if all writes failed, even though the string may have grown.
            "bitfield" if self.has_no_success() => {}
            "lmove" | "blmove" | "rpoplpush" | "brpoplpush" => self.tell_list_move(tell),
            // These commands change only their destination, and delete it if the result is empty.
            "sinterstore" | "sunionstore" | "sdiffstore" | "zinterstore" | "zunionstore" | "zdiffstore"
            | "zrangestore" | "geosearchstore" | "georadius" | "georadiusbymember" | "sort" | "bitop" => {
                for at in self.written() {
                    match self.keys[at].2 {
                        Some(_) => self.tell_changed(at, class, name, tell),
                        None => self.tell_deleted(at, tell),
                    }
                }
            }
            "mset" | "msetnx" => {
                (0..self.keys.len()).for_each(|at| self.tell_changed(at, class, name, tell));
            }
            _ => self.written().for_each(|at| self.tell_changed(at, class, name, tell)),
        }
    }

    /// Whether the command has changed the key with this index.
    fn has_changed(&self, at: usize) -> bool {
        self.keys.get(at).is_some_and(|(_, before, after)| before != after)
    }

    /// The same key in the database whose number is argument `at`.
    fn in_database<'k>(&self, at: usize, key: &KeyRef<'k>) -> KeyRef<'k> {
        let number = self.args.get(at).and_then(|number| parse_integer(number)).unwrap_or_default();
        KeyRef::new(self.places.map_of(number as u16), key.key)
    }

    /// Whether the command has added elements to the collection with this index.
    fn has_grown(&self, at: usize) -> bool {
        self.keys.get(at).is_some_and(|(_, before, after)| elements(after) > elements(before))
    }

    /// The indices of the keys that the command may change, each key once.
    fn written(&self) -> impl Iterator<Item = usize> {
        let (changes, count) = (self.spec.changes, self.keys.len());
        let may_change = move |at: &usize| changes.access(*at, count) == Access::Write;
        let mut seen = HashSet::new();
        (0..count).filter(may_change).filter(move |&at| count == 1 || seen.insert(self.keys[at].0.key))
    }

    fn tell_new(&self, at: usize, tell: &mut Tell<'_>) {
        if let (key, None, Some(_)) = &self.keys[at]
            && self.are_first[at]
        {
            tell(Classes::NEW, "new", key);
        }
    }

    fn tell_deleted(&self, at: usize, tell: &mut Tell<'_>) {
        if let (key, Some(_), None) = &self.keys[at] {
            tell(Classes::GENERIC, "del", key);
        }
    }

    fn tell_changed(&self, at: usize, class: Classes, name: &'static str, tell: &mut Tell<'_>) {
        if self.has_changed(at) {
            self.tell_new(at, tell);
            tell(class, name, &self.keys[at].0);
            self.tell_deleted(at, tell);
        }
    }

    /// SET and its relatives. An expiry in the past deletes the key at once.
    fn tell_set(&self, tell: &mut Tell<'_>) {
        let expires = self.spec.name != "set"
            || self.args.iter().skip(3).any(|arg| {
                [&b"EX"[..], b"PX", b"EXAT", b"PXAT"].iter().any(|option| arg.eq_ignore_ascii_case(option))
            });
        let (key, before, after) = &self.keys[0];
        let is_gone = after.is_none() && expires && !is_null(self.reply);
        if !self.has_changed(0) && !is_gone {
            return;
        }
        if before.is_none() {
            tell(Classes::NEW, "new", key);
        }
        tell(Classes::STRING, "set", key);
        if expires {
            tell(Classes::GENERIC, "expire", key);
        }
        if is_gone {
            tell(Classes::EXPIRED, "expired", key);
        }
    }

    /// Emits the events of commands that change the expiry of hash fields. An expiry in the past deletes the fields at
    /// once.
    fn tell_fields(&self, tell: &mut Tell<'_>) {
        let has = |word: &str| self.args[2..].iter().any(|arg| arg.eq_ignore_ascii_case(word.as_bytes()));
        let (key, before, after) = &self.keys[0];
        if self.spec.name == "hsetex" {
            self.tell_new(0, tell);
            tell(Classes::HASH, "hset", key);
        }
        if elements(after) < elements(before) {
            tell(Classes::HASH, "hdel", key);
        } else if self.spec.name == "hgetex" && has("PERSIST") {
            tell(Classes::HASH, "hpersist", key);
        } else if self.spec.name != "hsetex" || ["EX", "PX", "EXAT", "PXAT"].into_iter().any(has) {
            tell(Classes::HASH, "hexpire", key);
        }
        self.tell_deleted(0, tell);
    }

    /// LMOVE and its relatives, also within one list.
    fn tell_list_move(&self, tell: &mut Tell<'_>) {
        if self.keys[0].1.is_none() || is_null(self.reply) {
            return;
        }
        let is_left = |at: usize| self.args.get(at).is_some_and(|end| end.eq_ignore_ascii_case(b"LEFT"));
        let (from_left, to_left) = match self.spec.name {
            "lmove" | "blmove" => (is_left(3), is_left(4)),
            _ => (false, true),
        };
        self.tell_new(1, tell);
        tell(Classes::LIST, if to_left { "lpush" } else { "rpush" }, &self.keys[1].0);
        tell(Classes::LIST, if from_left { "lpop" } else { "rpop" }, &self.keys[0].0);
        self.tell_deleted(0, tell);
    }

    /// True if the command reads the key with this index, so that its absence counts as a miss.
    fn misses(&self, at: usize) -> bool {
        let (spec, count) = (self.spec, self.keys.len());
        let asks_for_old = || self.args.iter().skip(3).any(|arg| arg.eq_ignore_ascii_case(b"GET"));
        match spec.name {
            "object|encoding" | "object|freq" | "object|idletime" | "object|refcount" | "memory|usage"
            | "rd.version" => false,
            "getset" | "getdel" | "getex" | "pfmerge" => true,
            "set" => asks_for_old(),
            _ => spec.flags.has(Flags::READONLY) || spec.changes.access(at, count) == Access::Read,
        }
    }

    /// Whether the command works on values of this kind.
    fn works_on(&self, kind: EntryKind) -> bool {
        match self.spec.group.name {
            "list" => kind == EntryKind::List,
            "set" => kind == EntryKind::Set,
            "hash" => kind == EntryKind::Hash,
            "sorted-set" => matches!(kind, EntryKind::SortedSet | EntryKind::Set),
            _ => kind == EntryKind::String,
        }
    }

    /// Whether all writes of BITFIELD have failed: each has null as its reply.
    fn has_no_success(&self) -> bool {
        let is_write = |arg: &&&[u8]| arg.eq_ignore_ascii_case(b"SET") || arg.eq_ignore_ascii_case(b"INCRBY");
        let nulls = self.reply.split(|&byte| byte == b'\n').filter(|line| matches!(*line, b"$-1\r" | b"_\r"));
        nulls.count() == self.args.iter().skip(2).filter(is_write).count()
    }

    fn class(&self) -> Classes {
        match self.spec.group.name {
            "string" | "bitmap" | "hyperloglog" | "ringdove" => Classes::STRING,
            "list" => Classes::LIST,
            "set" => Classes::SET,
            "hash" => Classes::HASH,
            "sorted-set" | "geo" => Classes::SORTED_SET,
            "stream" => Classes::STREAM,
            _ => Classes::GENERIC,
        }
    }

    /// The event of a key that the command has changed.
    fn event(&self) -> &'static str {
        match self.spec.name {
            "setnx" | "getset" | "mset" | "msetnx" | "bitop" => "set",
            "rd.setv" | "rd.cas" | "rd.getsetnx" | "rd.lock" | "rd.lockwait" => "set",
            "rd.extend" => "expire",
            "incr" | "decr" | "decrby" => "incrby",
            "bitfield" => "setbit",
            "pfmerge" => "pfadd",
            "hmset" | "hsetnx" => "hset",
            "lpushx" => "lpush",
            "rpushx" => "rpush",
            "blpop" => "lpop",
            "brpop" => "rpop",
            "lmpop" | "blmpop" if self.has_word_after_keys(b"LEFT") => "lpop",
            "lmpop" | "blmpop" => "rpop",
            "bzpopmin" => "zpopmin",
            "bzpopmax" => "zpopmax",
            "zmpop" | "bzmpop" if self.has_word_after_keys(b"MIN") => "zpopmin",
            "zmpop" | "bzmpop" => "zpopmax",
            "zadd" if self.increments() => "zincr",
            "zincrby" => "zincr",
            "geoadd" => "zadd",
            "hgetdel" => "hdel",
            "georadius" | "georadiusbymember" => "georadiusstore",
            "sort" => "sortstore",
            "copy" => "copy_to",
            "xgroup|create" => "xgroup-create",
            "xgroup|createconsumer" => "xgroup-createconsumer",
            "xgroup|delconsumer" => "xgroup-delconsumer",
            "xgroup|destroy" => "xgroup-destroy",
            "xgroup|setid" => "xgroup-setid",
            name => name,
        }
    }

    /// Whether the argument after the keys is this word.
    fn has_word_after_keys(&self, word: &[u8]) -> bool {
        let Movable::Counted(at) = self.spec.keys.movable else { return false };
        let at = usize::from(at);
        let count = parse_integer(self.args[at]).and_then(|count| usize::try_from(count).ok());
        let after = count.and_then(|count| self.args.get(at + 1..)?.get(count));
        after.is_some_and(|after| after.eq_ignore_ascii_case(word))
    }

    /// True if ZADD has the option INCR. Only the leading options are checked, because a member may also be named INCR.
    fn increments(&self) -> bool {
        let is_option = |arg: &&&[u8]| {
            [&b"NX"[..], b"XX", b"GT", b"LT", b"CH", b"INCR"]
                .iter()
                .any(|word| arg.eq_ignore_ascii_case(word))
        };
        self.args[2..].iter().take_while(is_option).any(|arg| arg.eq_ignore_ascii_case(b"INCR"))
    }
}

fn is_null(reply: &[u8]) -> bool {
    reply.starts_with(b"_") || reply.starts_with(b"$-") || reply.starts_with(b"*-")
}
