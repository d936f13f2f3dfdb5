//! Keyspace events of the string commands that need more than an event name in the command table.

use super::options::{Grammar, SetOptions};
use ringdove_commands::command::Notifier;
use ringdove_core::notifications::Classes;

/// Sends the events of SET, which sets an expiry only if it has an option such as EX.
pub(super) fn set(n: &mut Notifier<'_, '_>) {
    send_set(n, options_of_set(n.args).expiry.is_some());
}

/// Sends the events of SETEX and PSETEX.
pub(super) fn setex(n: &mut Notifier<'_, '_>) {
    send_set(n, true);
}

fn send_set(n: &mut Notifier<'_, '_>, sets_expiry: bool) {
    let string = &n.keys[0];
    // An expiry in the past deletes the key at once.
    let has_expired = string.after.is_none() && sets_expiry && !n.replied_null();
    if !string.has_changed() && !has_expired {
        return;
    }
    if string.before.is_none() {
        n.send_new(string.key);
    }
    n.send("set", string.key);
    if sets_expiry {
        n.send_as(Classes::GENERIC, "expire", string.key);
    }
    if has_expired {
        n.send_as(Classes::EXPIRED, "expired", string.key);
    }
}

/// Whether SET has the option GET, with which it reads the old value.
pub(super) fn has_get_option(args: &[&[u8]]) -> bool {
    options_of_set(args).get
}

/// The options of SET. They must be parsed, because the operand of an option may itself look like an option.
fn options_of_set<'a>(args: &[&'a [u8]]) -> SetOptions<'a> {
    SetOptions::parse(args.get(3..).unwrap_or_default(), Grammar::Set).unwrap_or_default()
}

/// MSETEX sends `expire` before `set`, unlike SET. An expiry in the past deletes the keys at once.
pub(super) fn msetex(n: &mut Notifier<'_, '_>) {
    if n.reply != b":1\r\n" {
        return;
    }
    let options = SetOptions::parse(&n.args[2 + 2 * n.keys.len()..], Grammar::WriteOnly).unwrap_or_default();
    for string in n.keys {
        n.send_if_created(string);
        if options.expiry.is_some() {
            n.send_as(Classes::GENERIC, "expire", string.key);
        }
        n.send("set", string.key);
        if string.after.is_none() {
            n.send_as(Classes::EXPIRED, "expired", string.key);
        }
    }
}

/// MSET and MSETNX send one event per pair, even if a key occurs twice.
pub(super) fn mset(n: &mut Notifier<'_, '_>) {
    for key in n.keys {
        n.send_if_changed("set", key);
    }
}

/// APPEND sends its event even if it appends an empty string.
pub(super) fn append(n: &mut Notifier<'_, '_>) {
    n.send_if_created(&n.keys[0]);
    n.send("append", n.keys[0].key);
}

/// BITFIELD sends no event if all of its writes failed, although the string may have grown. A failed write replies
/// with null.
pub(super) fn bitfield(n: &mut Notifier<'_, '_>) {
    let is_write = |arg: &&&[u8]| arg.eq_ignore_ascii_case(b"SET") || arg.eq_ignore_ascii_case(b"INCRBY");
    let nulls = n.reply.split(|&byte| byte == b'\n').filter(|line| matches!(*line, b"$-1\r" | b"_\r"));
    if nulls.count() != n.args.iter().skip(2).filter(is_write).count() {
        n.send_if_changed("setbit", &n.keys[0]);
    }
}
