//! Holds invalidations and lines of MONITOR until their connections can take them.

use crate::node::Output;
use crate::node::queues::WorkQueues;
use ringdove_core::clients::{ConnectionId, Pushes};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Above this size, a connection's invalidations are replaced by one invalidation of all keys.
const KEYS_BYTES_MAX: usize = 4 << 20;
/// Above this size of its lines of MONITOR, a connection is closed, like a subscriber that does not read.
const COMMANDS_BYTES_MAX: usize = 32 << 20;
/// The bytes that each key or line counts in addition to its text.
const OVERHEAD_BYTES: usize = 48;

#[derive(Default)]
struct Inbox {
    pushes: Pushes,
    keys_bytes: usize,
    commands_bytes: usize,
}

impl Inbox {
    /// A key or a line that several inboxes share counts in each of them.
    fn bytes(&self) -> usize {
        let keys: usize = if self.pushes.invalidates_all { 0 } else { self.keys_bytes };
        keys + if self.pushes.has_overflowed { 0 } else { self.commands_bytes }
    }
}

/// The inboxes that are not empty.
#[derive(Default)]
pub(super) struct Inboxes {
    by_connection: BTreeMap<ConnectionId, Inbox>,
    bytes: usize,
}

impl Inboxes {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes a connection's inbox, and wakes the connection if the inbox was empty.
    fn edit(&mut self, queues: &mut WorkQueues, connection: ConnectionId, change: impl FnOnce(&mut Inbox)) {
        let inbox: &mut Inbox = self.by_connection.entry(connection).or_insert_with(|| {
            queues.emit(Output::Wake(connection));
            Inbox::default()
        });
        self.bytes -= inbox.bytes();
        change(inbox);
        self.bytes += inbox.bytes();
    }

    /// Adds an invalidation. A `key` of `None` stands for all keys.
    pub fn add_invalidation(
        &mut self,
        queues: &mut WorkQueues,
        connection: ConnectionId,
        key: Option<Arc<[u8]>>,
    ) {
        self.edit(queues, connection, |Inbox { pushes, keys_bytes, .. }| {
            *keys_bytes += key.as_ref().map_or(0, |key| key.len() + OVERHEAD_BYTES);
            match key.filter(|_| !pushes.invalidates_all && *keys_bytes <= KEYS_BYTES_MAX) {
                // One operation may log many records of the same key.
                Some(key) if pushes.keys.last() == Some(&key) => {}
                Some(key) => pushes.keys.push(key),
                None => (pushes.invalidates_all, pushes.keys) = (true, Vec::new()),
            }
        });
    }

    pub fn add_broken_redirect(&mut self, queues: &mut WorkQueues, connection: ConnectionId) {
        self.edit(queues, connection, |inbox| inbox.pushes.is_redirect_broken = true);
    }

    pub fn add_command(&mut self, queues: &mut WorkQueues, connection: ConnectionId, line: Arc<[u8]>) {
        self.edit(queues, connection, |Inbox { pushes, commands_bytes, .. }| {
            *commands_bytes = commands_bytes.saturating_add(line.len() + OVERHEAD_BYTES);
            match *commands_bytes <= COMMANDS_BYTES_MAX {
                true => pushes.commands.push(line),
                false => (pushes.has_overflowed, pushes.commands) = (true, Vec::new()),
            }
        });
    }

    pub fn take(&mut self, connection: ConnectionId) -> Pushes {
        let inbox: Inbox = self.by_connection.remove(&connection).unwrap_or_default();
        self.bytes -= inbox.bytes();
        inbox.pushes
    }
}
