//! CLIENT and its subcommands.

use super::answer::Answer;
use super::host::{ClientInfo, ConnectionId, Host};
use super::state::{ReplyMode, Session};
use crate::command::{CommandError, SessionOp};
use ringdove_core::number::parse_integer;
use ringdove_core::pubsub::Counts;
use ringdove_core::resp::{Proto, ReplyWriter};
use ringdove_core::time::Now;
use std::fmt::Write;

pub(super) fn client(
    session: &mut Session,
    op: SessionOp,
    args: &[&[u8]],
    host: &mut impl Host,
    reply: &mut ReplyWriter<'_>,
) -> Result<Answer, CommandError> {
    match op {
        SessionOp::ClientId => reply.count(session.info.id.0),
        SessionOp::ClientGetRedir => reply.integer(-1),
        SessionOp::ClientTrackingInfo => {
            reply.map(3);
            reply.bulk(b"flags");
            reply.set(1);
            reply.bulk(b"off");
            reply.bulk(b"redirect");
            reply.integer(-1);
            reply.bulk(b"prefixes");
            reply.array(0);
        }
        SessionOp::ClientGetName if session.info.name.is_empty() => reply.null(),
        SessionOp::ClientGetName => reply.bulk(session.info.name.as_bytes()),
        SessionOp::ClientSetName => {
            session.info.name = check_name(args[2])?;
            reply.ok();
        }
        SessionOp::ClientSetInfo => {
            set_info(session, args[2], args[3])?;
            reply.ok();
        }
        SessionOp::ClientInfo => {
            let mut text = String::new();
            write_line(&mut text, &session.info, host.now());
            reply.verbatim(text.as_bytes());
        }
        SessionOp::ClientList => list(session, &args[2..], host, reply)?,
        SessionOp::ClientKill => return kill(session, &args[2..], host, reply),
        SessionOp::ClientNoEvict => {
            session.info.no_evict = on_or_off(args[2])?;
            reply.ok();
        }
        _ => return reply_mode(session, args[2], reply),
    }
    Ok(Answer::Written)
}

fn reply_mode(
    session: &mut Session,
    mode: &[u8],
    reply: &mut ReplyWriter<'_>,
) -> Result<Answer, CommandError> {
    if mode.eq_ignore_ascii_case(b"ON") {
        session.replies = ReplyMode::On;
        reply.ok();
        return Ok(Answer::AlwaysSent);
    }
    if mode.eq_ignore_ascii_case(b"OFF") {
        session.replies = ReplyMode::Off;
    } else if !mode.eq_ignore_ascii_case(b"SKIP") {
        return Err(CommandError::Syntax);
    } else if session.replies != ReplyMode::Off {
        session.replies = ReplyMode::SkipNext;
    }
    Ok(Answer::Silent)
}

fn on_or_off(text: &[u8]) -> Result<bool, CommandError> {
    if text.eq_ignore_ascii_case(b"ON") {
        Ok(true)
    } else if text.eq_ignore_ascii_case(b"OFF") {
        Ok(false)
    } else {
        Err(CommandError::Syntax)
    }
}

/// Validates a client name, which may be empty and must consist of printable ASCII characters without spaces.
pub(super) fn check_name(name: &[u8]) -> Result<String, CommandError> {
    printable(name).ok_or_else(|| {
        CommandError::err("Client names cannot contain spaces, newlines or special characters.")
    })
}

fn printable(text: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(text).ok()?;
    text.bytes().all(|byte| byte.is_ascii_graphic()).then(|| text.to_owned())
}

fn set_info(session: &mut Session, option: &[u8], value: &[u8]) -> Result<(), CommandError> {
    let (field, name) = if option.eq_ignore_ascii_case(b"LIB-NAME") {
        (&mut session.info.lib_name, "lib-name")
    } else if option.eq_ignore_ascii_case(b"LIB-VER") {
        (&mut session.info.lib_version, "lib-ver")
    } else {
        return Err(CommandError::err(format_args!(
            "Unrecognized option '{}'",
            String::from_utf8_lossy(option)
        )));
    };
    let error =
        || CommandError::err(format_args!("{name} cannot contain spaces, newlines or special characters."));
    *field = printable(value).ok_or_else(error)?;
    Ok(())
}

/// The types of clients that Redis distinguishes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClientType {
    Normal,
    Subscriber,
    /// Redis's `master` and `replica` types. No connection here has such a type.
    OtherServer,
}

impl ClientType {
    fn parse(name: &[u8]) -> Result<ClientType, CommandError> {
        let is = |own: &str| name.eq_ignore_ascii_case(own.as_bytes());
        if is("normal") {
            Ok(ClientType::Normal)
        } else if is("pubsub") {
            Ok(ClientType::Subscriber)
        } else if is("master") || is("replica") || is("slave") {
            Ok(ClientType::OtherServer)
        } else {
            Err(CommandError::err(format_args!("Unknown client type '{}'", String::from_utf8_lossy(name))))
        }
    }

    fn of(info: &ClientInfo) -> ClientType {
        if info.subscriptions.is_none() { ClientType::Normal } else { ClientType::Subscriber }
    }
}

fn list(
    session: &Session,
    args: &[&[u8]],
    host: &impl Host,
    reply: &mut ReplyWriter<'_>,
) -> Result<(), CommandError> {
    let (mut ids, mut wanted) = (None::<Vec<ConnectionId>>, None);
    match args {
        [] => {}
        [option, kind] if option.eq_ignore_ascii_case(b"TYPE") => {
            wanted = Some(ClientType::parse(kind)?);
        }
        [option, list @ ..] if option.eq_ignore_ascii_case(b"ID") && !list.is_empty() => {
            let parse =
                |id: &&[u8]| parse_integer(id).and_then(|id| u64::try_from(id).ok()).filter(|&id| id > 0);
            let parsed: Option<Vec<_>> = list.iter().map(|id| parse(id).map(ConnectionId)).collect();
            ids = Some(parsed.ok_or_else(|| CommandError::err("Invalid client ID"))?);
        }
        _ => return Err(CommandError::Syntax),
    }
    let (mut text, now) = (String::new(), host.now());
    let mut show = |info: &ClientInfo| {
        let is_wanted = wanted.is_none_or(|wanted| wanted == ClientType::of(info));
        if is_wanted && ids.as_ref().is_none_or(|ids| ids.contains(&info.id)) {
            write_line(&mut text, info, now);
        }
    };
    show(&session.info);
    host.clients(&mut show);
    reply.verbatim(text.as_bytes());
    Ok(())
}

/// The connections that CLIENT KILL selects.
#[derive(Default)]
struct KillFilter {
    id: Option<ConnectionId>,
    remote: Option<String>,
    local: Option<String>,
    kind: Option<ClientType>,
    skip_me: bool,
}

impl KillFilter {
    fn parse(args: &[&[u8]]) -> Result<KillFilter, CommandError> {
        let mut filter = KillFilter { skip_me: true, ..KillFilter::default() };
        for option in args.chunks(2) {
            let [name, value] = option else { return Err(CommandError::Syntax) };
            let text = String::from_utf8_lossy(value);
            match name.to_ascii_uppercase().as_slice() {
                b"ID" => {
                    let id = parse_integer(value).and_then(|id| u64::try_from(id).ok()).filter(|&id| id > 0);
                    let error = || CommandError::err("client-id should be greater than 0");
                    filter.id = Some(ConnectionId(id.ok_or_else(error)?));
                }
                b"TYPE" => filter.kind = Some(ClientType::parse(value)?),
                b"ADDR" => filter.remote = Some(text.into_owned()),
                b"LADDR" => filter.local = Some(text.into_owned()),
                b"USER" if text == "default" => {}
                b"USER" => return Err(CommandError::err(format_args!("No such user '{text}'"))),
                b"SKIPME" if value.eq_ignore_ascii_case(b"yes") => filter.skip_me = true,
                b"SKIPME" if value.eq_ignore_ascii_case(b"no") => filter.skip_me = false,
                _ => return Err(CommandError::Syntax),
            }
        }
        Ok(filter)
    }

    fn matches(&self, info: &ClientInfo) -> bool {
        self.kind.is_none_or(|kind| kind == ClientType::of(info))
            && self.id.is_none_or(|id| id == info.id)
            && self.remote.as_ref().is_none_or(|address| *address == info.remote.to_string())
            && self.local.as_ref().is_none_or(|address| *address == info.local.to_string())
    }
}

fn kill(
    session: &Session,
    args: &[&[u8]],
    host: &mut impl Host,
    reply: &mut ReplyWriter<'_>,
) -> Result<Answer, CommandError> {
    let filter = match args {
        [address] => KillFilter {
            remote: Some(String::from_utf8_lossy(address).into_owned()),
            ..KillFilter::default()
        },
        options => KillFilter::parse(options)?,
    };
    let mut ids = Vec::new();
    host.clients(&mut |info| {
        if filter.matches(info) {
            ids.push(info.id);
        }
    });
    ids.iter().for_each(|&id| host.kill(id));
    let kills_self = !filter.skip_me && filter.matches(&session.info);
    let count = ids.len() + usize::from(kills_self);
    match (args.len(), count) {
        (1, 0) => return Err(CommandError::err("No such client")),
        (1, _) => reply.ok(),
        _ => reply.integer(count as i64),
    }
    Ok(if kills_self { Answer::Close } else { Answer::Written })
}

/// One line of CLIENT LIST. Fields without a counterpart here have the values that Redis has for
/// "none".
fn write_line(text: &mut String, info: &ClientInfo, now: Now) {
    let seconds_since = |us: u64| now.mono_us.saturating_sub(us) / 1_000_000;
    let Counts { channels, patterns, shards } = info.subscriptions;
    // The flags are in the same order as in Redis.
    let flags = [
        ('P', !info.subscriptions.is_none()),
        ('x', info.queued.is_some()),
        ('b', info.is_blocked),
        ('r', info.read_only),
        ('e', info.no_evict),
    ];
    let flags: String = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).collect();
    let flags = if flags.is_empty() { "N" } else { &flags };
    let resp = if info.proto == Proto::Resp3 { 3 } else { 2 };
    // Writing to a string cannot fail.
    let _ = writeln!(
        text,
        "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={flags} db={} sub={channels} psub={patterns} \
         ssub={shards} multi={} \
         qbuf={} qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl={} oll=0 omem=0 tot-mem={} events=r cmd={} \
         user=default redir=-1 resp={resp} lib-name={} lib-ver={}",
        info.id.0,
        info.remote,
        info.local,
        info.name,
        seconds_since(info.connected_at_us),
        seconds_since(info.active_at_us),
        info.database,
        info.queued.map_or(-1, |queued| queued as i64),
        info.input_bytes,
        info.output_bytes,
        info.input_bytes + info.output_bytes,
        info.command,
        info.lib_name,
        info.lib_version,
    );
}
