//! Separates the flags of the subcommands on keys from their data.
//!
//! A word of `ringdove call` may look like a flag, as `-1` and `-inf` do. Clap can only accept those words by taking all later flags for
//! words too. Clap also answers `set key -h` with the help and the exit code 0, which a script takes for success.

use crate::key_commands::KeyCommand;
use clap::error::{Error, ErrorKind};
use clap::{Arg, Command, Subcommand};
use ringdove_core::text::Quoted;
use ringdove_server::config::place_of_secret;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use strsim::osa_distance;

/// Moves the words of `call` behind a `--`, and the flags in front of it. Other subcommands keep their `arguments`, the first of
/// which is the name of the `program`.
///
/// Fails if a word could be either a flag or data.
pub fn arranged(program: &Command, arguments: Vec<OsString>) -> Result<Vec<OsString>, Error> {
    let command: &Command = match arguments.get(1).and_then(|name| program.find_subcommand(name)) {
        Some(command) if KeyCommand::has_subcommand(command.get_name()) => command,
        _ => return Ok(arguments),
    };
    let is_call: bool = command.get_name() == "call";
    let mut rest = arguments[2..].iter();
    let (mut flags, mut words): (Vec<OsString>, Vec<OsString>) = (arguments[..2].to_vec(), Vec::new());
    let mut help: Option<&str> = None;
    while let Some(argument) = rest.next().filter(|it| *it != "--") {
        let text: &[u8] = argument.as_bytes();
        let name: &[u8] =
            text.strip_prefix(b"--").and_then(|it| it.split(|&byte| byte == b'=').next()).unwrap_or_default();
        let is_named = |flag: &&Arg| flag.get_long().is_some_and(|long| long.as_bytes() == name);
        if let Some(flag) = command.get_arguments().find(is_named) {
            flags.push(argument.clone());
            let has_value: bool = flag.get_action().takes_values() && !text.contains(&b'=');
            if has_value && rest.as_slice().first().is_some_and(|it| !matches!(it.as_bytes(), [b'-', _, ..]))
            {
                flags.extend(rest.next().cloned());
            }
            continue;
        }
        // No command's name begins with a hyphen, and only the later words of `call` may.
        let is_data: bool = !matches!(text, [b'-', _, ..]) || (is_call && !words.is_empty());
        match text {
            b"-h" => help = Some("-h"),
            b"--help" => help = Some("--help"),
            b"-V" => {}
            // `usage` explains where a secret belongs.
            _ if is_call
                && let Ok(name) = str::from_utf8(name)
                && resembles_flag(program, command, name)
                && (is_data || place_of_secret(name).is_none()) =>
            {
                return Err(refusal(&format!("--{name}"), "is no flag of `ringdove call`"));
            }
            _ if is_data => {
                words.push(argument.clone());
                continue;
            }
            [b'-', b'h', ..] => return Err(refusal("-h", "asks for help, also at the start of a word")),
            _ => {}
        }
        flags.push(argument.clone());
    }
    words.extend_from_slice(rest.as_slice());
    if let Some(flag) = help.filter(|_| !words.is_empty()) {
        return Err(refusal(flag, "asks for help, and cannot be combined with data"));
    }
    flags.push("--".into());
    flags.append(&mut words);
    Ok(if is_call { flags } else { arguments })
}

/// Whether `name` is a flag of another subcommand, or a flag of `call` with a typo.
fn resembles_flag(program: &Command, call: &Command, name: &str) -> bool {
    let has = |command: &Command, matches: &dyn Fn(&str) -> bool| {
        command.get_arguments().filter_map(Arg::get_long).any(matches)
    };
    name == "version"
        || program.get_subcommands().any(|command| has(command, &|long| long == name))
        || has(call, &|long| long.len().abs_diff(name.len()) <= 1 && osa_distance(long, name) <= 1)
}

fn refusal(word: &str, reason: &str) -> Error {
    let text =
        format!("{} {reason}, so nothing was sent. If the word is data, put `--` before it\n", Quoted(word));
    Error::raw(ErrorKind::UnknownArgument, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cli;
    use clap::CommandFactory;

    fn arrange(line: &str) -> Result<Vec<OsString>, Error> {
        arranged(&Cli::command(), format!("ringdove {line}").split(' ').map(OsString::from).collect())
    }

    #[test]
    fn flags_stand_anywhere_before_two_hyphens() {
        for (typed, expected) in [
            ("call FLUSHALL --quic a:1", "call --quic a:1 -- FLUSHALL"),
            ("call --map m SET --timeout=5s k --certs c v", "call --map m --timeout=5s --certs c -- SET k v"),
            (
                "call RPUSH k -1 -hot --1 --x --- - --secret-file f",
                "call --secret-file f -- RPUSH k -1 -hot --1 --x --- -",
            ),
            ("call RPUSH k -- --quic a:1 -- -h", "call -- RPUSH k --quic a:1 -- -h"),
            ("call -- GET --map", "call -- GET --map"),
            ("get call --quic a:1", "get call --quic a:1"),
        ] {
            assert_eq!(arrange(typed).unwrap()[1..].join(" ".as_ref()), expected);
        }
    }

    #[test]
    fn no_command_runs_with_a_flag_that_cannot_be_obeyed() {
        for (typed, kind) in [
            ("call FLUSHALL --quic", ErrorKind::InvalidValue),
            ("call FLUSHALL --quic -- a:1", ErrorKind::InvalidValue),
            ("call --help", ErrorKind::DisplayHelp),
            ("call FLUSHALL --help", ErrorKind::UnknownArgument),
            ("call -h -- FLUSHALL", ErrorKind::UnknownArgument),
            ("call SET k --map -h", ErrorKind::UnknownArgument),
            ("keys pattern -h", ErrorKind::UnknownArgument),
            ("call FLUSHALL --version", ErrorKind::UnknownArgument),
            ("call FLUSHALL --seed a:1", ErrorKind::UnknownArgument),
            ("call FLUSHALL --qiuc a:1", ErrorKind::UnknownArgument),
            ("call --qiuc a:1 FLUSHALL", ErrorKind::UnknownArgument),
            ("call --quic a:1", ErrorKind::MissingRequiredArgument),
        ] {
            assert_eq!(
                arrange(typed)
                    .and_then(|it| Cli::command().try_get_matches_from(it))
                    .err()
                    .map(|it| it.kind()),
                Some(kind),
                "{typed}"
            );
        }
    }
}
