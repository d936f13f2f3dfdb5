//! Decides whether a user may run a command.
//!
//! - `categories.rs` and `key_flags.rs` state what each command needs. Both derive their answer from the command's row,
//!   and list only the commands for which Redis says otherwise. A new command therefore gets the strictest
//!   requirements that fit its row.
//! - `rules.rs` parses the rules of ACL SETUSER, and `file.rs` the lines of an ACL file.
//!
//! A connection checks its own commands (`session/acl/`). The commands that a script calls are checked at the primary.

mod categories;
mod file;
mod foreign;
mod key_flags;
mod rules;

pub use key_flags::KeyUse;
pub(super) use key_flags::unnamed_keys;

pub use categories::categories_of;
pub use file::{AclFileError, format_acl_file, parse_acl_file};
pub use key_flags::{KeyFlags, flags_of_key, keys_with_flags};
pub use rules::{hash_password, parse_rules, parse_user_name};

use super::error::CommandError;
use super::spec::{CommandSpec, Flags, Route, SessionOp};
use super::table::resolve;
use super::transaction::{next_command, split};
use ringdove_core::acl::{KeyAccess, Selector, User};
use ringdove_core::pubsub::Kind;

/// The maximum number of bytes of a key or channel that a denial keeps.
const OBJECT_BYTES_MAX: usize = 1_024;

/// What a user lacks. If several selectors deny a command, the greatest reason is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lack {
    /// The permission to run the command.
    Command,
    /// Access to a key.
    Key,
    /// Access to all keys, which this option of SORT needs.
    KeysOfSort(&'static str),
    /// Access to a channel.
    Channel,
}

/// Why a user may not run a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    /// The kind of permission that is missing.
    pub lack: Lack,
    /// The name of the command, key or channel.
    pub object: Vec<u8>,
}

impl Denial {
    fn new(lack: Lack, object: &[u8]) -> Denial {
        Denial { lack, object: object[..object.len().min(OBJECT_BYTES_MAX)].to_vec() }
    }

    /// The explanation for ACL DRYRUN, which names the key or channel.
    pub fn detailed(&self, user: &str) -> String {
        let object = String::from_utf8_lossy(&self.object);
        match self.lack {
            Lack::Command => format!("User {user} has no permissions to run the '{object}' command"),
            Lack::Key => format!("User {user} has no permissions to access the '{object}' key"),
            Lack::KeysOfSort(option) => {
                format!("{option} option of SORT denied due to insufficient ACL permissions.")
            }
            Lack::Channel => format!("User {user} has no permissions to access the '{object}' channel"),
        }
    }

    /// The explanation for the denied client. It names no key or channel, because a script may have chosen the name.
    pub fn brief(&self, user: &str) -> String {
        match self.lack {
            Lack::Command | Lack::KeysOfSort(_) => self.detailed(user),
            Lack::Key => "No permissions to access a key".to_owned(),
            Lack::Channel => "No permissions to access a channel".to_owned(),
        }
    }

    /// The error reply.
    pub fn error(&self, user: &str) -> CommandError {
        match self.lack {
            Lack::KeysOfSort(_) => CommandError::err(self.brief(user)),
            _ => CommandError::Text(format!("NOPERM {}", self.brief(user))),
        }
    }
}

/// Checks a command with its keys and channels. For `RD.EXEC`, also checks the watched keys and the commands inside.
pub fn check_permission(user: &User, spec: &CommandSpec, args: &[&[u8]]) -> Result<(), Denial> {
    check_outer(user, spec, args)?;
    if !spec.flags.has(Flags::TRANSACTION) {
        return Ok(());
    }
    // The primary may run a later build, which could understand what this node cannot check.
    let unchecked = || Denial::new(Lack::Command, spec.name.as_bytes());
    let (watched, mut commands) = split(args.get(3..).unwrap_or_default()).map_err(|_| unchecked())?;
    watched.iter().step_by(2).try_for_each(|key| check_watched_key(user, key))?;
    while let Some(args) = next_command(&mut commands).map_err(|_| unchecked())? {
        let inner = resolve(args).ok().filter(|inner| !inner.flags.has(Flags::TRANSACTION));
        check_outer(user, inner.ok_or_else(unchecked)?, args)?;
    }
    Ok(())
}

/// Checks that a user may select the database with this name. Database 0 and the named maps need no `SELECT`.
///
/// # Errors
/// If the user may not run that `SELECT`.
pub fn check_database(user: &User, name: ringdove_core::ids::MapId) -> Result<(), Denial> {
    let Some(number) = name.database().filter(|&number| number != 0) else { return Ok(()) };
    let number: String = number.to_string();
    let args: [&[u8]; 2] = [b"select", number.as_bytes()];
    resolve(&args).map_or(Ok(()), |spec| check_outer(user, spec, &args))
}

/// Checks a key whose version a transaction compares.
pub(super) fn check_watched_key(user: &User, key: &[u8]) -> Result<(), Denial> {
    let is_allowed: bool = user.permissions().any(|selector| selector.allows_key(key, KeyAccess::METADATA));
    if is_allowed { Ok(()) } else { Err(Denial::new(Lack::Key, key)) }
}

/// Whether every user may run a command. Libraries ask for the notices of a stall by themselves, and ignore a denial.
pub fn needs_no_permission(spec: &CommandSpec) -> bool {
    spec.flags.has(Flags::NO_AUTH)
        || matches!(spec.route, Route::Session(SessionOp::ClientMaintNotifications))
}

/// Checks a command without the commands that it may contain.
pub fn check_outer(user: &User, spec: &CommandSpec, args: &[&[u8]]) -> Result<(), Denial> {
    if needs_no_permission(spec) {
        return Ok(());
    }
    let categories = categories_of(spec);
    let mut greatest: Option<Denial> = None;
    for selector in user.permissions() {
        if selector.allows_command(spec.name, categories, args.get(1).copied()) {
            match check_arguments(selector, spec, args) {
                Ok(()) => return Ok(()),
                Err(denial) if greatest.as_ref().is_some_and(|known| known.lack >= denial.lack) => {}
                Err(denial) => greatest = Some(denial),
            }
        }
    }
    Err(greatest.unwrap_or_else(|| Denial::new(Lack::Command, spec.name.as_bytes())))
}

fn check_arguments(selector: &Selector, spec: &CommandSpec, args: &[&[u8]]) -> Result<(), Denial> {
    if let Some((key, _)) =
        keys_with_flags(spec, args).find(|(key, flags)| !selector.allows_key(key, flags.needs()))
    {
        return Err(Denial::new(Lack::Key, key));
    }
    if let Some((lack, needed)) = key_flags::unnamed_keys(spec, args)
        && !selector.allows_all_keys(needed)
    {
        return Err(Denial::new(lack, b"*"));
    }
    let (channels, kind) = match spec.route {
        Route::Session(SessionOp::Publish(kind)) => (&args[1..2], kind),
        Route::Session(SessionOp::Subscribe(kind)) => (&args[1..], kind),
        _ => return Ok(()),
    };
    match channels.iter().find(|channel| !selector.allows_channel(channel, kind == Kind::Pattern)) {
        Some(channel) => Err(Denial::new(Lack::Channel, channel)),
        None => Ok(()),
    }
}
