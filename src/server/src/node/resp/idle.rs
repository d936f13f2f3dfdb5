//! Finds the connections that have been idle for longer than the `timeout` parameter.
//!
//! Commands do not update the queue. A connection is visited when its timeout could have passed, and is queued again if it
//! has been active meanwhile. As in Redis, subscribers and blocked clients are not idle. They leave the queue until their
//! state changes.

use super::sink::Client;
use ringdove_session::ClientState;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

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

    /// Takes the connections that have been idle for longer than `timeout_us`.
    pub(super) fn take_idle(
        &self,
        clients: &BTreeMap<u64, Rc<Client>>,
        now_us: u64,
        timeout_us: u64,
    ) -> Vec<Rc<Client>> {
        let limit_us: u64 = now_us.saturating_sub(timeout_us);
        let due: Vec<u64> = self.0.borrow().range(..(limit_us, 0)).map(|&(_, number)| number).collect();
        let mut idle: Vec<Rc<Client>> = Vec::new();
        for client in due.iter().filter_map(|number| clients.get(number)) {
            self.remove(client);
            let states = client.counted.get();
            if states.has(ClientState::Waiting) || states.has(ClientState::Subscribed) {
                continue;
            }
            let since_us: Option<u64> = client.connection.borrow().idle_since_us();
            match since_us.unwrap_or(now_us).max(client.busy_at_us.get()) {
                active_us if active_us < limit_us => idle.push(client.clone()),
                active_us => self.insert(client, active_us),
            }
        }
        idle
    }
}
