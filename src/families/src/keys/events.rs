//! Keyspace events of the generic commands that need more than an event name in the command table.

use ringdove_commands::command::Notifier;
use ringdove_core::notifications::Classes;

/// Sends the events of EXPIRE, its variants and GETEX. An expiry in the past deletes the key.
pub(crate) fn expiry_change(n: &mut Notifier<'_, '_>) {
    let observed = &n.keys[0];
    match observed.after {
        Some(after) if observed.has_changed() => {
            n.send_as(Classes::GENERIC, if after.expires { "expire" } else { "persist" }, observed.key);
        }
        _ => n.send_if_deleted(observed),
    }
}

/// RESTORE first deletes any value that it replaces, so the key always counts as new. An expiry in the past only
/// deletes the key.
pub(super) fn restore(n: &mut Notifier<'_, '_>) {
    let observed = &n.keys[0];
    if observed.after.is_some() {
        n.send_new(observed.key);
        n.send("restore", observed.key);
    } else {
        n.send_if_deleted(observed);
    }
}

/// Sends the events of RENAME and RENAMENX.
pub(super) fn rename(n: &mut Notifier<'_, '_>) {
    let (from, to) = (&n.keys[0], &n.keys[1]);
    if from.has_changed() {
        n.send_new(to.key);
        n.send("rename_from", from.key);
        n.send("rename_to", to.key);
    }
}

/// MOVE sends events in both databases.
pub(super) fn move_key(n: &mut Notifier<'_, '_>) {
    let from = &n.keys[0];
    if from.has_changed() {
        let to = n.in_database(2, from.key);
        n.send_new(to);
        n.send("move_from", from.key);
        n.send("move_to", to);
    }
}

/// Sends the events of COPY. The destination may be in another database, so only the reply shows whether it changed.
pub(super) fn copy(n: &mut Notifier<'_, '_>) {
    if n.reply == b":1\r\n" {
        let option = n.args.iter().skip(3).position(|arg| arg.eq_ignore_ascii_case(b"DB"));
        let to = option.map_or(n.keys[1].key, |at| n.in_database(at + 4, n.keys[1].key));
        n.send_new(to);
        n.send("copy_to", to);
    }
}
