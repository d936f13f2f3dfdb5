//! What each command does with each of its keys, in the terms of Redis's key specifications.

use super::Lack;
use crate::command::spec::{CommandSpec, Flags};
use ringdove_core::acl::KeyAccess;
use ringdove_core::key_spec::Access;

/// The flags of a key specification, as COMMAND GETKEYSANDFLAGS shows them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyFlags(pub &'static [&'static str]);

const LOOK: KeyFlags = KeyFlags(&["RO"]);
const READ: KeyFlags = KeyFlags(&["RO", "access"]);
const READ_AND_UPDATE: KeyFlags = KeyFlags(&["RW", "access", "update"]);
const READ_AND_INSERT: KeyFlags = KeyFlags(&["RW", "access", "insert"]);
const READ_AND_CACHE: KeyFlags = KeyFlags(&["RW", "access"]);
const TAKE: KeyFlags = KeyFlags(&["RW", "access", "delete"]);
const INSERT: KeyFlags = KeyFlags(&["RW", "insert"]);
const UPDATE: KeyFlags = KeyFlags(&["RW", "update"]);
const UPDATE_AND_DELETE: KeyFlags = KeyFlags(&["RW", "update", "delete"]);
const DELETE_PART: KeyFlags = KeyFlags(&["RW", "delete"]);
const DELETE: KeyFlags = KeyFlags(&["RM", "delete"]);
const OVERWRITE: KeyFlags = KeyFlags(&["OW", "update"]);
const CREATE: KeyFlags = KeyFlags(&["OW", "insert"]);

impl KeyFlags {
    /// The access that a user needs.
    pub fn needs(self) -> KeyAccess {
        let writes = self.0.iter().any(|flag| matches!(*flag, "insert" | "update" | "delete"));
        KeyAccess { reads: self.0.contains(&"access"), writes }
    }
}

/// The keys among `args`, each with its flags. Shard channels are not keys.
pub(crate) fn keys_with_flags<'a>(
    spec: &'a CommandSpec,
    args: &'a [&'a [u8]],
) -> impl Iterator<Item = (&'a [u8], KeyFlags)> {
    let keys = spec.accesses(args).filter(|_| !spec.flags.has(Flags::PUBSUB)).enumerate();
    keys.map(|(index, (key, access))| (key, flags_of_key(spec, Some(args), index, access)))
}

/// The flags of the command's key number `index`. Without `args`, returns the most that any arguments may need.
pub(crate) fn flags_of_key(
    spec: &CommandSpec,
    args: Option<&[&[u8]]>,
    index: usize,
    access: Access,
) -> KeyFlags {
    let has_option = |from: usize, options: &[&str]| {
        let is_option =
            |arg: &&[u8]| options.iter().any(|option| option.as_bytes().eq_ignore_ascii_case(arg));
        args.is_none_or(|args| args.iter().skip(from).any(is_option))
    };
    match (spec.name, index) {
        (
            "exists" | "hexists" | "hlen" | "hstrlen" | "llen" | "scard" | "sismember" | "strlen" | "touch",
            _,
        )
        | ("type" | "watch" | "xlen" | "zcard" | "memory|usage" | "rd.version", _)
        | ("object|encoding" | "object|freq" | "object|idletime" | "object|refcount", _) => LOOK,
        ("xcfgset" | "xidmprecord", _) => UPDATE,
        ("pfcount", _) => READ_AND_CACHE,
        ("pfmerge", 0) => READ_AND_INSERT,
        ("xreadgroup" | "pfmerge", _) => READ,
        ("bitfield", _) if !has_option(2, &["SET", "INCRBY"]) => READ,
        _ if access == Access::Read => READ,

        // A condition on the value reveals the value.
        ("set", _) if has_option(3, &["GET", "IFEQ", "IFNE", "IFDEQ", "IFDNE"]) => READ_AND_UPDATE,
        ("delex", _) if !has_option(2, &["IFEQ", "IFNE", "IFDEQ", "IFDNE"]) => DELETE,
        ("delex" | "delifeq", _) => TAKE,

        ("lmove" | "blmove" | "rpoplpush" | "brpoplpush" | "smove" | "rename" | "renamenx", 0) => TAKE,
        ("lmove" | "blmove" | "rpoplpush" | "brpoplpush" | "smove", _) => INSERT,
        ("blmpop" | "blpop" | "brpop" | "bzmpop" | "bzpopmax" | "bzpopmin" | "getdel" | "hgetdel", _)
        | ("lmpop" | "lpop" | "rpop" | "spop" | "zmpop" | "zpopmax" | "zpopmin", _) => TAKE,
        ("append" | "hsetnx" | "linsert" | "lpush" | "lpushx" | "pfadd" | "rpush" | "rpushx" | "sadd", _)
        | ("xgroup|create" | "xgroup|createconsumer", _) => INSERT,
        (
            "expire" | "expireat" | "pexpire" | "pexpireat" | "persist" | "geoadd" | "lset" | "setrange"
            | "zadd",
            _,
        )
        | (
            "hexpire" | "hexpireat" | "hpexpire" | "hpexpireat" | "hpersist" | "hmset" | "hset" | "hsetex",
            _,
        )
        | (
            "xack" | "xadd" | "xclaim" | "xgroup|setid" | "xnack" | "xsetid" | "dm.expire" | "dm.pexpire",
            _,
        ) => UPDATE,
        ("xackdel", _) => UPDATE_AND_DELETE,
        ("hdel" | "lrem" | "ltrim" | "srem" | "zrem" | "zremrangebylex" | "zremrangebyrank", _)
        | ("zremrangebyscore" | "xautoclaim" | "xdel" | "xdelex" | "xtrim", _)
        | ("xgroup|delconsumer" | "xgroup|destroy", _) => DELETE_PART,
        ("del" | "unlink" | "dm.del", _) => DELETE,
        (
            "set" | "mset" | "msetex" | "psetex" | "setex" | "restore" | "rename" | "copy" | "bitop" | "sort",
            _,
        )
        | ("sdiffstore" | "sinterstore" | "sunionstore" | "zdiffstore" | "zinterstore" | "zunionstore", _)
        | ("zrangestore" | "geosearchstore" | "georadius" | "georadiusbymember" | "dm.put" | "rd.setv", _) => {
            OVERWRITE
        }
        ("msetnx" | "setnx" | "renamenx", _) => CREATE,
        _ => READ_AND_UPDATE,
    }
}

/// The access to all keys that a command needs, if it reaches keys that its arguments don't name. As in Redis, KEYS,
/// SCAN and FLUSHALL need none.
pub(super) fn unnamed_keys(spec: &CommandSpec, args: &[&[u8]]) -> Option<(Lack, KeyAccess)> {
    match spec.name {
        "sort" | "sort_ro" => {
            let patterns = args.windows(2).skip(2).filter(|pair| pair[1].contains(&b'*'));
            let mut options = patterns.filter_map(|pair| {
                ["BY", "GET"].into_iter().find(|option| option.as_bytes().eq_ignore_ascii_case(pair[0]))
            });
            options.next().map(|option| (Lack::KeysOfSort(option), KeyAccess::READ))
        }
        "rd.backup" | "dm.scan" => Some((Lack::Key, KeyAccess::READ)),
        "dm.destroy" => Some((Lack::Key, KeyAccess::WRITE)),
        _ => spec.flags.has(Flags::ANY_KEY).then_some((Lack::Key, KeyAccess::BOTH)),
    }
}
