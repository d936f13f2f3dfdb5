//! Keyspace events of the set commands that need more than an event name in the command table.

use ringdove_commands::command::Notifier;

/// SMOVE sends `srem` for the source. It sends `sadd` only if the destination did not have the member yet.
pub(super) fn smove(n: &mut Notifier<'_, '_>) {
    let (from, to) = (&n.keys[0], &n.keys[1]);
    n.send_if_changed("srem", from);
    if to.growth() > 0 {
        n.send_if_changed("sadd", to);
    }
}
