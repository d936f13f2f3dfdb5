//! The ACL categories of each command.

use crate::command::spec::{CommandSpec, Flags, Route, SessionOp};
use ringdove_core::acl::Categories;

const ADMIN: Categories = Categories::named("admin");
const BLOCKING: Categories = Categories::named("blocking");
const CONNECTION: Categories = Categories::named("connection");
const DANGEROUS: Categories = Categories::named("dangerous");
const FAST: Categories = Categories::named("fast");
const KEYSPACE: Categories = Categories::named("keyspace");
const PUBSUB: Categories = Categories::named("pubsub");
const READ: Categories = Categories::named("read");
const SCRIPTING: Categories = Categories::named("scripting");
const SLOW: Categories = Categories::named("slow");
const STREAM: Categories = Categories::named("stream");
const TRANSACTION: Categories = Categories::named("transaction");
const WRITE: Categories = Categories::named("write");
const SORTABLE: [Categories; 3] =
    [Categories::named("set"), Categories::named("sortedset"), Categories::named("list")];

/// The categories of a command or subcommand.
pub(crate) fn categories_of(spec: &CommandSpec) -> Categories {
    let flag = |flag: Flags, categories: Categories| {
        if spec.flags.has(flag) { categories } else { Categories::NONE }
    };
    let speed = if spec.flags.has(Flags::FAST) { FAST } else { SLOW };
    // Whether a script reads is decided for each command that it calls.
    let is_script = matches!(spec.route, Route::Script(_));
    let reads = if is_script || spec.name.starts_with("cluster|") { Categories::NONE } else { READ };
    by_subject(spec)
        | speed
        | flag(Flags::READONLY, reads)
        | flag(Flags::WRITE, WRITE)
        | flag(Flags::ADMIN, ADMIN | DANGEROUS)
        | flag(Flags::PUBSUB, PUBSUB)
        | flag(Flags::BLOCKING, BLOCKING)
}

/// The categories that do not follow from the command's flags.
fn by_subject(spec: &CommandSpec) -> Categories {
    use SessionOp::{Discard, Exec, Multi, Unwatch, Watch};
    let container = spec.name.split_once('|').map_or(spec.name, |(container, _)| container);
    match (spec.route, spec.name, container) {
        (Route::Session(Discard | Exec | Multi | Unwatch | Watch), ..) => TRANSACTION,
        (_, _, "command" | "asking" | "readonly" | "readwrite") => CONNECTION,
        _ if !spec.subcommands.is_empty() => Categories::NONE,
        (_, _, "client") => CONNECTION,
        (_, "wait" | "waitaof", _) => CONNECTION | BLOCKING,
        (_, "function|delete" | "function|flush" | "function|load" | "function|restore", _) => {
            SCRIPTING | WRITE
        }
        (_, _, "function" | "script") => SCRIPTING,
        (_, _, "object" | "dbsize") => KEYSPACE,
        (_, "cluster|count-failure-reports" | "cluster|replicas" | "cluster|slaves", _) => ADMIN | DANGEROUS,
        (_, "lolwut", _) => READ,
        (_, "xcfgset" | "xidmprecord", _) => STREAM | WRITE,
        (_, _, "xgroup" | "xinfo") => STREAM,
        (_, _, "memory") => Categories::NONE,
        (_, "sort" | "sort_ro", _) => SORTABLE.into_iter().fold(DANGEROUS, |all, one| all | one),
        (_, "info" | "stats", _) => DANGEROUS,
        (_, "flushall" | "flushdb" | "keys" | "restore" | "swapdb" | "dm.destroy" | "rd.xrestore", _) => {
            KEYSPACE | DANGEROUS
        }
        (_, "rd.backup", _) => KEYSPACE | ADMIN | DANGEROUS,
        (_, "dm.lock", _) => KEYSPACE | BLOCKING,
        _ => spec.group.category.unwrap_or(Categories::NONE),
    }
}
