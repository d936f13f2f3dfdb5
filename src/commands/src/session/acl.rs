//! ACL: the only user is `default`, which may run everything. Neither its password nor a hash of it is shown.

use super::host::NodeInfo;
use crate::command::{CommandError, SessionOp, resolve, write_categories, write_category};
use ringdove_core::number::parse_integer;
use ringdove_core::resp::ReplyWriter;

const USER: &str = "default";

/// Answers an ACL subcommand.
pub(super) fn acl(
    op: SessionOp,
    args: &[&[u8]],
    node_info: &impl NodeInfo,
    reply: &mut ReplyWriter<'_>,
) -> Result<(), CommandError> {
    let has_password = node_info.password().is_some();
    match op {
        SessionOp::AclCat => match args {
            [_, _] => write_categories(reply),
            [_, _, category] => write_category(reply, category)?,
            _ => return Err(CommandError::Syntax),
        },
        SessionOp::AclDryRun => {
            let user = String::from_utf8_lossy(args[2]);
            if user != USER {
                return Err(CommandError::err(format_args!("User '{user}' not found")));
            }
            match resolve(&args[3..]) {
                Ok(_) => reply.ok(),
                Err(error @ CommandError::Arity(_)) => return Err(error),
                Err(_) => {
                    let name = String::from_utf8_lossy(args[3]);
                    return Err(CommandError::err(format_args!("Command '{name}' not found")));
                }
            }
        }
        SessionOp::AclGetUser if args[2] != USER.as_bytes() => reply.null(),
        SessionOp::AclGetUser => {
            let flags: &[&str] = if has_password { &["on"] } else { &["on", "nopass"] };
            reply.map(6);
            reply.bulk(b"flags");
            reply.set(flags.len());
            flags.iter().for_each(|flag| reply.bulk(flag.as_bytes()));
            reply.bulk(b"passwords");
            reply.array(0);
            for (name, rule) in [("commands", "+@all"), ("keys", "~*"), ("channels", "&*")] {
                reply.bulk(name.as_bytes());
                reply.bulk(rule.as_bytes());
            }
            reply.bulk(b"selectors");
            reply.array(0);
        }
        SessionOp::AclList => {
            let nopass = if has_password { "" } else { "nopass " };
            reply.array(1);
            reply.bulk(format!("user {USER} on {nopass}~* &* +@all").as_bytes());
        }
        SessionOp::AclLog => match args {
            [_, _] => reply.array(0),
            [_, _, reset] if reset.eq_ignore_ascii_case(b"RESET") => reply.ok(),
            [_, _, count] => {
                parse_integer(count).ok_or(CommandError::NotInteger)?;
                reply.array(0);
            }
            _ => return Err(CommandError::Syntax),
        },
        SessionOp::AclUsers => {
            reply.array(1);
            reply.bulk(USER.as_bytes());
        }
        _ => reply.bulk(USER.as_bytes()),
    }
    Ok(())
}
