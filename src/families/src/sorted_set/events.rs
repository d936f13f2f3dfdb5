//! Keyspace events of the sorted set commands that need more than an event name in the command table.

use super::basic::AddOptions;
use ringdove_commands::command::{Events, Notifier};

/// With the option INCR, ZADD sends the event of ZINCRBY.
pub(super) fn zadd(n: &mut Notifier<'_, '_>) {
    let (options, _) = AddOptions::parse(&n.args[2..]);
    n.send_if_changed(if options.incr { "zincr" } else { "zadd" }, &n.keys[0]);
}

/// ZMPOP and BZMPOP send the event of ZPOPMIN or ZPOPMAX.
pub(super) fn zmpop(n: &mut Notifier<'_, '_>) {
    n.send_all(Events::Changed(if n.has_word_after_keys(b"MIN") { "zpopmin" } else { "zpopmax" }));
}
