//! The interface for Redis clients: commands, parameters, INFO, and the replies of commands.

use super::lists::{changed, missing};
use crate::harness::cluster::Cluster;
use crate::harness::process::{self, Process};
use crate::harness::resp::Resp;
use ringdove::engine::resp::Reply;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// A reply as one line. Errors are reduced to their code, as texts may be improved.
pub fn shown(reply: &Reply) -> String {
    let all = |replies: &[Reply]| replies.iter().map(shown).collect::<Vec<_>>().join(", ");
    let pairs = |(key, value): &(Reply, Reply)| format!("{}: {}", shown(key), shown(value));
    match reply {
        Reply::Simple(text) => text.clone(),
        Reply::Error(text) => format!("error {}", text.split(' ').next().unwrap_or_default()),
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(bytes) => format!("\"{}\"", bytes.escape_ascii()),
        Reply::Null => "nothing".to_owned(),
        Reply::Array(replies) => format!("[{}]", all(replies)),
        Reply::Set(replies) => format!("set [{}]", all(replies)),
        Reply::Map(entries) => format!("{{{}}}", entries.iter().map(pairs).collect::<Vec<_>>().join(", ")),
        Reply::Double(number) => format!("double {number:?}"),
        Reply::Boolean(truth) => truth.to_string(),
        Reply::BigNumber(digits) => format!("big number {digits:?}"),
    }
}

fn array(reply: &Reply) -> &[Reply] {
    match reply {
        Reply::Array(replies) | Reply::Set(replies) => replies,
        other => panic!("no array: {other:?}"),
    }
}

/// `name: arity 2, keys 1 1 1, flags fast readonly`, for a command and its subcommands.
fn describe(command: &Reply, found: &mut BTreeSet<String>) {
    let [name, arity, flags, first, last, step, rest @ ..] = array(command) else {
        panic!("too short: {command:?}");
    };
    let text = |reply: &Reply| shown(reply).trim_matches('"').to_owned();
    let flags: BTreeSet<String> = array(flags).iter().map(text).collect();
    let flags = flags.into_iter().collect::<Vec<_>>().join(" ");
    let [arity, first, last, step] = [arity, first, last, step].map(shown);
    let name = text(name);
    found.insert(
        format!("{name}: arity {arity}, keys {first} {last} {step}, flags {flags}").trim_end().to_owned(),
    );
    if let Some(subcommands) = rest.get(3) {
        array(subcommands).iter().for_each(|subcommand| describe(subcommand, found));
    }
}

/// The kind of value that a field of INFO has. Words stay unchanged.
fn kind(value: &str) -> String {
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let without_unit = value.trim_end_matches(['B', 'K', 'M', 'G', 'T']);
    if value.len() == 40 && value.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        "an id".to_owned()
    } else if value.parse::<SocketAddr>().is_ok() {
        "an address".to_owned()
    } else if value.split('.').count() == 3 && value.split('.').all(digits) {
        "a version".to_owned()
    } else if value.parse::<i64>().is_ok() {
        "an integer".to_owned()
    } else if value.parse::<f64>().is_ok() {
        "a decimal".to_owned()
    } else if without_unit.parse::<f64>().is_ok() {
        "a size".to_owned()
    } else {
        value.to_owned()
    }
}

/// The fields of INFO by section, and of CLUSTER INFO and CLIENT INFO.
fn info(resp: &mut Resp) -> BTreeSet<String> {
    let mut text = |command: &str| match resp.words(command) {
        Ok(Reply::Bulk(text)) => String::from_utf8(text).expect("UTF-8"),
        other => panic!("{command} gives no text but {other:?}"),
    };
    let text = format!(
        "{}{}# CLUSTER INFO\n{}# CLIENT INFO\n{}",
        text("INFO"),
        text("INFO commandstats latencystats"),
        text("CLUSTER INFO"),
        text("CLIENT INFO").replace(' ', "\n").replace('=', ":")
    );
    let (mut section, mut found) = ("", BTreeSet::new());
    // One command stands for all in the sections that have a line for each.
    let is_of_other_command = |line: &&str| {
        ["cmdstat_", "latency_percentiles_usec_"]
            .iter()
            .any(|prefix| line.strip_prefix(prefix).is_some_and(|rest| !rest.starts_with("set:")))
    };
    for line in text.lines().filter(|line| !is_of_other_command(line)) {
        match (line.strip_prefix("# "), line.split_once(':')) {
            (Some(title), _) => section = title,
            // The value has fields of its own.
            (_, Some((name, value))) if value.contains('=') => {
                for (part, value) in value.split(',').filter_map(|part| part.split_once('=')) {
                    found.insert(format!("{section} {name} {part}: {}", kind(value)));
                }
            }
            (_, Some((name, value))) => _ = found.insert(format!("{section} {name}: {}", kind(value))),
            _ => {}
        }
    }
    found
}

fn parameters(resp: &mut Resp, port: u16) -> BTreeSet<String> {
    let reply = resp.words("CONFIG GET *").unwrap();
    let text = |reply: &Reply| shown(reply).trim_matches('"').to_owned();
    let value = |value: &Reply| match text(value) {
        value if value == port.to_string() => "the port".to_owned(),
        value if value.starts_with('/') => "a path".to_owned(),
        value if value.is_empty() => "empty".to_owned(),
        value => value,
    };
    array(&reply).chunks(2).map(|pair| format!("{}: {}", text(&pair[0]), value(&pair[1]))).collect()
}

/// The parameters and the fields of INFO, after a write and an error.
fn parameters_and_info(node: &Process) -> [BTreeSet<String>; 2] {
    let resp = &mut Resp::connect(node.resp).expect("the node accepts");
    resp.words("SET key value").unwrap();
    resp.words("INCR key").unwrap();
    [parameters(resp, node.resp.port()), info(resp)]
}

#[test]
fn redis_clients_find_what_they_found() {
    let cluster = Cluster::start(1);
    let resp = &mut cluster.connect(0);
    let mut commands = BTreeSet::new();
    array(&resp.words("COMMAND").unwrap()).iter().for_each(|command| describe(command, &mut commands));
    let mut lost = missing("commands.txt", &commands);
    let directory = tempfile::tempdir().expect("a directory");
    let durable = process::start(&["--data", directory.path().to_str().expect("UTF-8")]);
    durable.serve();
    let found = parameters_and_info(&cluster.nodes[0]).into_iter().zip(parameters_and_info(&durable));
    for (list, (mut found, with_directory)) in ["parameters.txt", "info.txt"].into_iter().zip(found) {
        let only_there: Vec<String> =
            with_directory.difference(&found).map(|line| format!("with a data directory, {line}")).collect();
        found.extend(only_there);
        lost += &missing(list, &found);
    }
    assert!(lost.is_empty(), "\n{lost}");
}

#[test]
fn commands_reply_as_they_did() {
    let cluster = Cluster::start(1);
    let mut resp = cluster.connect(0);
    let (id, port) = (&*cluster.nodes[0].node, format!(", {},", cluster.nodes[0].resp.port()));
    let changed = changed("replies.txt", |line| {
        let words: Vec<Vec<u8>> = line.split(' ').map(|word| word.trim_matches('"').into()).collect();
        match resp.call(&words) {
            Ok(reply) => shown(&reply).replace(id, "@node").replace(&port, ", @port,"),
            Err(_) => {
                resp = cluster.connect(0);
                "the end".to_owned()
            }
        }
    });
    assert!(changed.is_empty(), "\n{changed}");
}
