//! CONFIG GET and SET. The parameters of the slow log are set in this module, and all others through
//! `Host::config_set`. `stored.rs` has CONFIG REWRITE.

mod stored;

pub use stored::StoredParameters;
pub(crate) use stored::{list as list_stored, rewrite, unset};

use super::acl::after_config_set;
use super::answer::{Answer, Context};
use super::host::{ConfigSetError, Host, NodeInfo};
use super::telemetry::Telemetry;
use ringdove_commands::command::CommandError;
use ringdove_core::glob::glob_matches_any_case;
use ringdove_core::number::parse_integer;
use ringdove_core::table::REPLICAS_MAX;
use ringdove_core::text::cleaned;

/// The parameter with the execution time, in microseconds, from which a command enters the slow log.
pub const SLOWER_THAN: &str = "slowlog-log-slower-than";
/// The parameter with the length of the slow log.
pub const SLOW_LEN_MAX: &str = "slowlog-max-len";
/// The maximum length of the slow log that can be set. An entry has a few KiB at most.
pub const SLOW_LEN_BOUND: u32 = 100_000;

/// The parameter that selects the keyspace notifications that all nodes publish.
pub const EVENTS: &str = "notify-keyspace-events";
/// The parameter that selects which members may continue after failures.
pub const SURVIVAL: &str = "survival";
/// The parameter with the size of the blocks that approximate trimming removes from a stream.
pub const STREAM_BLOCK_LEN: &str = "stream-node-max-entries";

/// The names that earlier versions of Redis gave to parameters, each with the current name.
const OLD_NAMES: [(&str, &str); 9] = [
    ("hash-max-ziplist-entries", "hash-max-listpack-entries"),
    ("hash-max-ziplist-value", "hash-max-listpack-value"),
    ("list-max-ziplist-size", "list-max-listpack-size"),
    ("zset-max-ziplist-entries", "zset-max-listpack-entries"),
    ("zset-max-ziplist-value", "zset-max-listpack-value"),
    ("lua-time-limit", "busy-reply-threshold"),
    ("min-slaves-to-write", "min-replicas-to-write"),
    ("repl-ping-slave-period", "repl-ping-replica-period"),
    ("slave-lazy-flush", "replica-lazy-flush"),
];

/// The current name of a parameter, in lower case.
fn canonical_name(name: &[u8]) -> String {
    let name = String::from_utf8_lossy(name).to_ascii_lowercase();
    OLD_NAMES.iter().find(|(old, _)| *old == name).map_or(name, |(_, current)| (*current).to_owned())
}

/// Calls `visit` with the name and value of every parameter.
fn visit_all(telemetry: &Telemetry, node_info: &impl NodeInfo, visit: &mut dyn FnMut(&str, &str)) {
    node_info.config(visit);
    visit(SLOWER_THAN, &telemetry.slower_than_us().to_string());
    visit(SLOW_LEN_MAX, &telemetry.with_logs(|logs| logs.slow_len_max).to_string());
}

pub(crate) fn get(cx: &mut Context<'_, impl Host>, patterns: &[&[u8]]) {
    let mut found = Vec::new();
    visit_all(cx.telemetry, cx.host, &mut |name, value| {
        let old_names = OLD_NAMES.iter().filter(|(_, current)| *current == name).map(|(old, _)| *old);
        for name in old_names.chain([name]) {
            if patterns.iter().any(|pattern| glob_matches_any_case(pattern, name.as_bytes())) {
                found.push((name.to_owned(), value.to_owned()));
            }
        }
    });
    cx.reply.map(found.len());
    for (name, value) in found {
        cx.reply.field(&name).bulk(value.as_bytes());
    }
}

/// Parses and validates the value of a slow log parameter. Returns `None` for any other parameter.
fn slow_setting(name: &str, value: &str) -> Result<Option<i64>, CommandError> {
    let (min, max) = match name {
        SLOWER_THAN => (-1, i64::MAX),
        SLOW_LEN_MAX => (0, SLOW_LEN_BOUND.into()),
        _ => return Ok(None),
    };
    let number = parse_integer(value.as_bytes())
        .ok_or_else(|| failed(name, "argument couldn't be parsed into an integer"))?;
    if !(min..=max).contains(&number) {
        return Err(failed(name, &format!("argument must be between {min} and {max} inclusive")));
    }
    Ok(Some(number))
}

/// CONFIG SET. `has_room` says that the members have been found to have room for the requested replicas.
pub(crate) fn set(
    cx: &mut Context<'_, impl Host>,
    args: &[&[u8]],
    has_room: bool,
) -> Result<Answer, CommandError> {
    if !args.len().is_multiple_of(2) {
        return Err(CommandError::Arity("config|set"));
    }
    let (mut names, mut distinct) = (Vec::new(), std::collections::BTreeSet::new());
    for pair in args.as_chunks::<2>().0 {
        let name = canonical_name(pair[0]);
        if !distinct.insert(name.clone()) {
            return Err(failed(&name, "duplicate parameter"));
        }
        names.push(name);
    }
    let values: Vec<_> =
        args.as_chunks::<2>().0.iter().map(|pair| String::from_utf8_lossy(pair[1])).collect();
    let mut parameters = names.iter().map(String::as_str).zip(values.iter().map(|value| &**value)).collect();
    if let Some(count) = replicas_to_check(&mut parameters)?
        && count > cx.host.table().settings.replicas
        && !has_room
    {
        return Ok(Answer::AddReplicas(count));
    }
    let answer = apply(parameters, cx.telemetry, cx.host)?;
    // Any node may be the primary of a stream, so all nodes need the same size of blocks.
    if let Some(at) = names.iter().position(|name| name == STREAM_BLOCK_LEN) {
        let change = (names.swap_remove(at), Some(values[at].to_string()));
        let answer = stored::configure(&mut [change].into_iter(), &mut cx.reply);
        return Ok(after_config_set(cx, answer, args));
    }
    if answer == Answer::Written {
        cx.reply.ok();
    }
    Ok(after_config_set(cx, answer, args))
}

/// Removes the option `force`, which may accompany `replicas`. Returns the number of replicas if it is valid and not forced.
fn replicas_to_check(parameters: &mut Vec<(&str, &str)>) -> Result<Option<u8>, CommandError> {
    let Some(&(_, count)) = parameters.iter().find(|(name, _)| *name == "replicas") else { return Ok(None) };
    let force =
        parameters.iter().position(|(name, _)| *name == "force").map_or("no", |at| parameters.remove(at).1);
    match force.to_ascii_lowercase().as_str() {
        "yes" => Ok(None),
        "no" => Ok(cleaned(count).parse::<u8>().ok().filter(|&count| count <= REPLICAS_MAX)),
        _ => Err(failed("force", "argument must be 'yes' or 'no'")),
    }
}

/// Sets all of the parameters, or none of them. Writes no reply.
fn apply(
    mut parameters: Vec<(&str, &str)>,
    telemetry: &Telemetry,
    host: &mut impl Host,
) -> Result<Answer, CommandError> {
    // Applications often set a parameter that they rely on to the value that it already has. Skip such parameters, so
    // that an immutable one causes no error. `replicas` and `min-copies` are never skipped, because setting only one of
    // them also changes the other. Nor is `maxmemory`, because the same number replaces a default limit by a fixed one.
    visit_all(telemetry, host, &mut |name, value| {
        parameters.retain(|parameter| {
            *parameter != (name, value) || matches!(name, "replicas" | "min-copies" | "maxmemory")
        });
    });
    let mut slow_settings = Vec::new();
    for &(name, value) in &parameters {
        slow_settings.extend(slow_setting(name, value)?.map(|value| (name, value)));
    }
    parameters.retain(|(name, _)| !slow_settings.iter().any(|(slow, _)| slow == name));
    host.config_set(&parameters).map_err(|(index, error)| {
        let name = parameters.get(index).map_or("", |(name, _)| name);
        match error {
            ConfigSetError::Unknown => CommandError::err(format_args!(
                "Unknown option or number of arguments for CONFIG SET - '{name}'"
            )),
            ConfigSetError::Immutable => failed(name, "can't set immutable config"),
            ConfigSetError::Invalid(reason) => failed(name, &reason),
        }
    })?;
    for (name, value) in slow_settings {
        match name {
            SLOWER_THAN => telemetry.set_slower_than_us(value),
            _ => telemetry.set_slow_len_max(value as usize),
        }
    }
    // Delay the reply until all nodes have the new setting, because applications rely on it from their next command.
    if parameters.iter().any(|(name, _)| [EVENTS, SURVIVAL].contains(name)) {
        return Ok(Answer::AwaitTable);
    }
    Ok(Answer::Written)
}

fn failed(name: &str, reason: &str) -> CommandError {
    CommandError::err(format_args!("CONFIG SET failed (possibly related to argument '{name}') - {reason}"))
}
