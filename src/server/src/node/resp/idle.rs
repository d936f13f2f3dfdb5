//! Finds the connections that have been idle for longer than the `timeout` parameter.
//!
//! Commands do not update the queue. A connection is visited when its timeout could have passed, and is queued again if it
//! has been active meanwhile. As in Redis, subscribers and blocked clients are not idle. They leave the queue until their
//! state changes.

use super::sink::Client;
use ringdove_session::ClientState;
use std::cell::RefCell;
use std::collections::BTreeSet;

/// The connections of one thread, as pairs of `Client::listed_us` and the connection's number.
#[derive(Default)]
pub(super) struct IdleQueue(RefCell<BTreeSet<(u64, u64)>>);

impl IdleQueue {
    /// Queues a connection that is not queued, and that was not idle before `active_us`.
    #[cold]
    pub(super) fn insert(&self, client: &Client, active_us: u64) {
        client.listed_us.set(Some(active_us));
        self.0.borrow_mut().insert((active_us, client.number));
    }

    pub(super) fn remove(&self, client: &Client) {
        if let Some(listed_us) = client.listed_us.take() {
            self.0.borrow_mut().remove(&(listed_us, client.number));
        }
    }

    /// The numbers of the connections that may have been idle since before `limit_us`.
    pub(super) fn due(&self, limit_us: u64) -> Vec<u64> {
        self.0.borrow().range(..(limit_us, 0)).map(|&(_, number)| number).collect()
    }

    /// Returns whether a connection has been idle since before `limit_us`, and queues an active connection again.
    pub(super) fn take_if_idle(&self, client: &Client, now_us: u64, limit_us: u64) -> bool {
        self.remove(client);
        let states = client.counted.get();
        if states.has(ClientState::Waiting) || states.has(ClientState::Subscribed) {
            return false;
        }
        let active_us: u64 =
            client.connection.borrow().idle_since_us().unwrap_or(now_us).max(client.busy_at_us.get());
        if active_us >= limit_us {
            self.insert(client, active_us);
        }
        active_us < limit_us
    }
}
