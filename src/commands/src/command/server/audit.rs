//! Logs who has run a destructive or an administrative command.

use crate::command::spec::CommandSpec;
use crate::command::table::is_secret;
use ringdove_core::ids::MapId;
use ringdove_core::table::Table;
use ringdove_core::text::visible_bytes;
use std::fmt::Display;

/// A line shows at most this many arguments, and this many bytes of each.
const SHOWN_MAX: (usize, usize) = (16, 64);

/// The user of a client that has the cluster's secret or a certificate, or that embeds the node.
pub const SUPERUSER: &str = "(superuser)";

/// Describes the map on which a command works.
pub fn name_of_map(table: &Table, map: MapId) -> String {
    match (map.database(), table.map_definition(map)) {
        (Some(number), _) => format!("database {number}"),
        (None, Some(definition)) => format!("map {}", visible_bytes(definition.name.as_bytes())),
        (None, None) => format!("map {}", map.0),
    }
}

/// Logs a command with [`Flags::LOGGED`](crate::command::Flags::LOGGED) that is about to run, without its passwords. `client` is
/// the sender's address, and `place` the selected database or map.
#[cold]
pub fn log_use(spec: &CommandSpec, args: &[&[u8]], user: &str, client: &dyn Display, place: &str) {
    if let ("rd.leaving", [_, question]) = (spec.name, args)
        && [&b"STATUS"[..], b"DRYRUN"].iter().any(|it| it.eq_ignore_ascii_case(question))
    {
        return;
    }
    // A client that has left the user out, or has quoted the rules together with the user, sends a password in this place.
    let is_user =
        |at: usize| (spec.name, at) == ("acl|setuser", 2) && !args[at].iter().any(|it| b" ><#!".contains(it));
    let word = |(at, &arg): (usize, &&[u8])| match arg.len() {
        _ if is_secret(args, at) && !is_user(at) => "(redacted)".to_owned(),
        length if length > SHOWN_MAX.1 => format!("{}...", visible_bytes(&arg[..SHOWN_MAX.1])),
        _ => visible_bytes(arg),
    };
    let mut words: Vec<String> = args.iter().enumerate().take(SHOWN_MAX.0).map(word).collect();
    words.extend((args.len() > SHOWN_MAX.0).then(|| "...".to_owned()));
    let command: String = words.join(" ");
    tracing::info!(target: "ringdove_audit", command, user, %client, on = place, "a client runs {}", spec.name);
}
