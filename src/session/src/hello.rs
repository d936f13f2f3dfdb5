//! HELLO and AUTH.

use super::client::check_name;
use super::host::Host;
use super::info::REDIS_VERSION;
use super::state::Session;
use super::telemetry::Telemetry;
use ringdove_commands::command::CommandError;
use ringdove_core::number::parse_integer;
use ringdove_core::resp::{Proto, ReplyWriter};

/// HELLO: `[version [AUTH user password] [SETNAME name]]`.
pub(crate) fn hello(
    session: &mut Session,
    args: &[&[u8]],
    telemetry: &Telemetry,
    host: &impl Host,
    reply: &mut ReplyWriter<'_>,
) -> Result<(), CommandError> {
    let proto = match args.get(1).map(|version| parse_integer(version)) {
        None => session.info.proto,
        Some(Some(2)) => Proto::Resp2,
        Some(Some(3)) => Proto::Resp3,
        Some(Some(_)) => return Err(CommandError::Text("NOPROTO unsupported protocol version".to_owned())),
        Some(None) => return Err(CommandError::err("Protocol version is not an integer or out of range")),
    };
    let (mut credentials, mut name) = (None, None);
    let mut rest = args.get(2..).unwrap_or_default();
    loop {
        rest = match rest {
            [] => break,
            [option, user, password, rest @ ..] if option.eq_ignore_ascii_case(b"AUTH") => {
                credentials = Some((*user, *password));
                rest
            }
            [option, given, rest @ ..] if option.eq_ignore_ascii_case(b"SETNAME") => {
                name = Some(*given);
                rest
            }
            [option, ..] => {
                let option = String::from_utf8_lossy(option);
                return Err(CommandError::err(format_args!("Syntax error in HELLO option '{option}'")));
            }
        };
    }
    if let Some((user, password)) = credentials {
        session.authenticate(user, password, telemetry, host)?;
    }
    if !session.is_authenticated() && !super::sentinel::is_admitted(session, host) {
        return Err(CommandError::Text(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH \
             <user> <pass> option can be used to authenticate the client and select the RESP protocol version at \
             the same time"
                .to_owned(),
        ));
    }
    if let Some(name) = name {
        session.info.name = check_name(name)?;
    }
    session.info.proto = proto;
    reply.proto = proto;
    reply.map(7);
    reply.bulk(b"server");
    reply.bulk(b"redis");
    reply.bulk(b"version");
    reply.bulk(REDIS_VERSION.as_bytes());
    reply.bulk(b"proto");
    reply.integer(if proto == Proto::Resp3 { 3 } else { 2 });
    reply.bulk(b"id");
    reply.count(session.info.id.0);
    reply.bulk(b"mode");
    reply.bulk(host.mode().as_str().as_bytes());
    reply.bulk(b"role");
    reply.bulk(b"master");
    reply.bulk(b"modules");
    reply.array(0);
    Ok(())
}

/// AUTH: `[user] password`.
pub(crate) fn auth(
    session: &mut Session,
    args: &[&[u8]],
    telemetry: &Telemetry,
    host: &impl Host,
    reply: &mut ReplyWriter<'_>,
) -> Result<(), CommandError> {
    match args {
        [_, password] if !session.is_default_open(host) || host.is_sentinel_password(password) => {
            session.authenticate(b"default", password, telemetry, host)?
        }
        [_, _] => {
            return Err(CommandError::err(
                "AUTH <password> called without any password configured for the default user. Are you sure your \
                 configuration is correct?",
            ));
        }
        [_, user, password] => session.authenticate(user, password, telemetry, host)?,
        _ => return Err(CommandError::Syntax),
    }
    reply.ok();
    Ok(())
}
