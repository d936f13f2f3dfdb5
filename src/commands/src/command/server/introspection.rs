//! COMMAND, ACL CAT and HELP: the command table as clients see it.

use crate::command::error::CommandError;
use crate::command::spec::{CommandSpec, Flags, Route, SessionOp};
use crate::command::table::{all, lookup, resolve, subcommand};
use ringdove_core::glob::glob_matches_any_case;
use ringdove_core::resp::ReplyWriter;

/// COMMAND: a row for every command.
pub fn write_all(reply: &mut ReplyWriter<'_>) {
    reply.array(all().count());
    all().for_each(|spec| write_row(reply, spec));
}

/// COMMAND INFO: a row for each name, null where there is no such command; all rows if there are no names.
pub fn write_info(reply: &mut ReplyWriter<'_>, names: &[&[u8]]) {
    if names.is_empty() {
        return write_all(reply);
    }
    reply.array(names.len());
    for name in names {
        match find(name) {
            Some(spec) => write_row(reply, spec),
            None => reply.null(),
        }
    }
}

/// COMMAND DOCS: the documentation of each named command, or of all commands if there are no names.
pub fn write_docs(reply: &mut ReplyWriter<'_>, names: &[&[u8]]) {
    let specs: Vec<_> =
        if names.is_empty() { all().collect() } else { names.iter().filter_map(|name| find(name)).collect() };
    reply.map(specs.len());
    specs.into_iter().for_each(|spec| write_doc(reply, spec));
}

/// COMMAND LIST: the names of all commands, or of those that match `filter` (`FILTERBY`, a kind and a value).
///
/// # Errors
/// If the filter is unknown.
pub fn write_list(reply: &mut ReplyWriter<'_>, filter: &[&[u8]]) -> Result<(), CommandError> {
    let is_listed: Box<dyn Fn(&CommandSpec) -> bool> = match filter {
        [] => Box::new(|_| true),
        [by, kind, value] if by.eq_ignore_ascii_case(b"FILTERBY") => {
            if kind.eq_ignore_ascii_case(b"PATTERN") {
                Box::new(|spec| glob_matches_any_case(value, spec.name.as_bytes()))
            } else if kind.eq_ignore_ascii_case(b"ACLCAT") {
                Box::new(|spec| {
                    categories(spec).any(|category| category.as_bytes()[1..].eq_ignore_ascii_case(value))
                })
            } else if kind.eq_ignore_ascii_case(b"MODULE") {
                Box::new(|_| false)
            } else {
                return Err(CommandError::Syntax);
            }
        }
        _ => return Err(CommandError::Syntax),
    };
    let everything = all().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
    // Subcommands are listed only if there is a filter.
    let names: Vec<_> = everything
        .filter(|spec| (!filter.is_empty() || !spec.name.contains('|')) && is_listed(spec))
        .map(|spec| spec.name)
        .collect();
    reply.array(names.len());
    names.iter().for_each(|name| reply.bulk(name.as_bytes()));
    Ok(())
}

/// The ACL categories of Redis. Ringdove has no commands in some of them.
const CATEGORIES: [&str; 21] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

/// ACL CAT: the categories of commands.
pub fn write_categories(reply: &mut ReplyWriter<'_>) {
    reply.array(CATEGORIES.len());
    CATEGORIES.iter().for_each(|category| reply.bulk(category.as_bytes()));
}

/// ACL CAT with a category: its commands. Subcommands have their full names.
///
/// # Errors
/// If there is no such category.
pub fn write_category(reply: &mut ReplyWriter<'_>, name: &[u8]) -> Result<(), CommandError> {
    if !CATEGORIES.iter().any(|category| category.as_bytes().eq_ignore_ascii_case(name)) {
        let name = String::from_utf8_lossy(name);
        return Err(CommandError::err(format_args!("Unknown category '{name}'")));
    }
    let is_in = |spec: &&CommandSpec| {
        spec.subcommands.is_empty()
            && categories(spec).any(|category| category.as_bytes()[1..].eq_ignore_ascii_case(name))
    };
    let names: Vec<_> = all()
        .flat_map(|spec| std::iter::once(spec).chain(spec.subcommands))
        .filter(is_in)
        .map(|spec| spec.name)
        .collect();
    reply.array(names.len());
    names.iter().for_each(|name| reply.bulk(name.as_bytes()));
    Ok(())
}

/// COMMAND GETKEYS: the keys among the arguments of a whole command.
///
/// # Errors
/// If `args` is not a valid command, or the command has no keys.
pub fn write_keys(reply: &mut ReplyWriter<'_>, args: &[&[u8]]) -> Result<(), CommandError> {
    let spec = match resolve(args) {
        Ok(spec) => spec,
        Err(CommandError::Arity(_)) => {
            return Err(CommandError::err("Invalid number of arguments specified for command"));
        }
        Err(_) => return Err(CommandError::err("Invalid command specified")),
    };
    let keys: Vec<_> = spec.keys.of(args).collect();
    if keys.is_empty() && !matches!(spec.route, Route::Script(_)) {
        return Err(CommandError::err("The command has no key arguments"));
    }
    reply.array(keys.len());
    keys.iter().for_each(|key| reply.bulk(key));
    Ok(())
}

/// Writes the reply to HELP for a command with subcommands, such as CLIENT. It shows the usage of each subcommand.
pub fn write_help(reply: &mut ReplyWriter<'_>, container: &CommandSpec) {
    let name = container.name.to_ascii_uppercase();
    reply.array(container.subcommands.len() * 2 + 1);
    reply.simple(&format!("{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"));
    for spec in container.subcommands {
        let own = spec.name.split_once('|').map_or(spec.name, |(_, own)| own);
        reply.simple(format!("{} {}", own.to_ascii_uppercase(), spec.usage).trim_end());
        reply.simple(&format!("    {}.", spec.summary));
    }
}

/// A command, or a subcommand as `container|subcommand`.
fn find(name: &[u8]) -> Option<&'static CommandSpec> {
    match name.iter().position(|&byte| byte == b'|') {
        Some(bar) => subcommand(lookup(&name[..bar])?, &name[bar + 1..]).ok(),
        None => lookup(name),
    }
}

/// The ten fields of COMMAND INFO in Redis 7.
fn write_row(reply: &mut ReplyWriter<'_>, spec: &CommandSpec) {
    reply.array(10);
    reply.bulk(spec.name.as_bytes());
    reply.integer(i64::from(spec.arity));
    reply.set(spec.flags.names().count());
    spec.flags.names().for_each(|flag| reply.simple(flag));
    reply.integer(i64::from(spec.keys.first));
    reply.integer(i64::from(spec.keys.last));
    reply.integer(i64::from(spec.keys.step));
    reply.set(categories(spec).count());
    categories(spec).for_each(|category| reply.simple(category));
    // There are no command tips, because any node answers for the whole cluster and clients need not split commands.
    reply.array(0);
    write_key_specs(reply, spec);
    reply.array(spec.subcommands.len());
    spec.subcommands.iter().for_each(|sub| write_row(reply, sub));
}

fn is_transaction_command(spec: &CommandSpec) -> bool {
    use SessionOp::{Discard, Exec, Multi, Unwatch, Watch};
    matches!(spec.route, Route::Session(Discard | Exec | Multi | Unwatch | Watch))
}

fn categories(spec: &CommandSpec) -> impl Iterator<Item = &'static str> {
    let flags = spec.flags;
    let by_group = if is_transaction_command(spec) { Some("@transaction") } else { spec.group.category };
    [
        flags.has(Flags::WRITE).then_some("@write"),
        flags.has(Flags::READONLY).then_some("@read"),
        by_group,
        flags.has(Flags::PUBSUB).then_some("@pubsub"),
        flags.has(Flags::ADMIN).then_some("@admin"),
        flags.has(Flags::ADMIN).then_some("@dangerous"),
        Some(if flags.has(Flags::FAST) { "@fast" } else { "@slow" }),
    ]
    .into_iter()
    .flatten()
}

fn write_key_specs(reply: &mut ReplyWriter<'_>, spec: &CommandSpec) {
    let keys = spec.keys;
    if keys.first == 0 {
        return reply.array(0);
    }
    let flags: &[&str] = if spec.flags.has(Flags::PUBSUB) {
        // A shard channel: not a key, but Redis clients route it like a key of that name.
        &["not_key"]
    } else if spec.is_write() {
        &["RW", "update"]
    } else {
        &["RO", "access"]
    };
    reply.array(1);
    reply.map(3);
    reply.bulk(b"flags");
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.simple(flag));
    reply.bulk(b"begin_search");
    reply.map(2);
    reply.bulk(b"type");
    reply.bulk(b"index");
    reply.bulk(b"spec");
    reply.map(1);
    reply.bulk(b"index");
    reply.integer(i64::from(keys.first));
    reply.bulk(b"find_keys");
    reply.map(2);
    reply.bulk(b"type");
    reply.bulk(b"range");
    reply.bulk(b"spec");
    reply.map(3);
    reply.bulk(b"lastkey");
    reply.integer(if keys.last < 0 {
        i64::from(keys.last)
    } else {
        i64::from(keys.last) - i64::from(keys.first)
    });
    reply.bulk(b"keystep");
    reply.integer(i64::from(keys.step));
    reply.bulk(b"limit");
    reply.integer(0);
}

fn write_doc(reply: &mut ReplyWriter<'_>, spec: &CommandSpec) {
    let has_subcommands = !spec.subcommands.is_empty();
    reply.bulk(spec.name.as_bytes());
    reply.map(4 + usize::from(has_subcommands));
    reply.bulk(b"summary");
    reply.bulk(spec.summary.as_bytes());
    reply.bulk(b"since");
    reply.bulk(spec.since.as_bytes());
    reply.bulk(b"group");
    reply.bulk(spec.group.name.as_bytes());
    reply.bulk(b"complexity");
    reply.bulk(complexity(spec).as_bytes());
    if has_subcommands {
        reply.bulk(b"subcommands");
        reply.map(spec.subcommands.len());
        spec.subcommands.iter().for_each(|sub| write_doc(reply, sub));
    }
}

fn complexity(spec: &CommandSpec) -> &'static str {
    match spec.route {
        _ if spec.flags.has(Flags::TRANSACTION) => "Depends on commands in the transaction",
        Route::PerKey(_) | Route::Copies | Route::Streams => "O(N) where N is the number of keys",
        Route::PerPartition(_) => "O(N) where N is the number of keys or partitions visited",
        Route::Script(_) => "Depends on the script",
        Route::Slot => "O(N) where N is the number of keys in the slot's partition",
        Route::Key | Route::Session(_) => "O(1)",
    }
}
