//! Lists the connections, and counts them by state, so that statistics and timers need not visit them.
//!
//! **Invariant:** a thread's counters are the sum of the states that its clients have in `Client::counted`, plus its QUIC clients
//! as connected. Only this module changes either side, and a [`Registration`] does so however the connection's task ends.

use super::RespThread;
use super::sink::{Client, RespSink};
use crate::scheduler;
use ringdove_session::{ClientCounts, ClientState, ClientStates, Connection};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Keeps a connection listed and counted until it is dropped.
pub(super) struct Registration<'a> {
    thread: &'a RespThread,
    client: Rc<Client>,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let Registration { thread, client } = self;
        thread.count_as(client, ClientStates::default());
        thread.idle.remove(client);
        thread.clients.borrow_mut().remove(&client.number);
        thread.server.sinks.lock().remove(&client.number);
        thread.server.sink_closed.notify();
    }
}

impl RespThread {
    /// Lists and counts a new connection.
    pub(super) fn register(&self, client: &Rc<Client>) -> Registration<'_> {
        self.clients.borrow_mut().insert(client.number, client.clone());
        self.server.sinks.lock().insert(client.number, client.sink.clone());
        self.count_as(client, ClientStates::of(client.connection.borrow().session(), false));
        Registration { thread: self, client: client.clone() }
    }

    /// Lists and counts a new QUIC client.
    pub(super) fn register_caller(&self, number: u64, listing: &Arc<RespSink>) {
        self.callers.borrow_mut().insert(number, listing.clone());
        self.server.sinks.lock().insert(number, listing.clone());
        self.stats().clients[ClientState::Connected as usize].fetch_add(1, Relaxed);
    }

    /// Undoes [`RespThread::register_caller`], unless that has been done.
    pub(super) fn remove_caller(&self, number: u64) {
        if self.callers.borrow_mut().remove(&number).is_some() {
            self.stats().clients[ClientState::Connected as usize].fetch_sub(1, Relaxed);
            self.server.sinks.lock().remove(&number);
            self.server.sink_closed.notify();
        }
    }

    /// Calls `visit` for this thread's current connections with these numbers, and lets other work run in between.
    pub(super) async fn visit_clients(&self, numbers: RangeInclusive<u64>, visit: &mut dyn FnMut(&Client)) {
        let numbers: Vec<u64> = self.clients.borrow().range(numbers).map(|(&number, _)| number).collect();
        for number in numbers {
            if let Some(client) = self.clients.borrow().get(&number) {
                visit(client);
            }
            scheduler::yield_if_due().await;
        }
    }

    /// Updates the counters after a turn of a connection, unless its registration has ended.
    #[inline]
    pub(super) fn recount(&self, client: &Client, connection: &Connection) {
        let states = ClientStates::of(connection.session(), connection.is_waiting());
        if states != client.counted.get() && client.counted.get().has(ClientState::Connected) {
            self.count_as(client, states);
        }
    }

    fn count_as(&self, client: &Client, states: ClientStates) {
        // Only this thread writes its counters.
        let counts = &self.stats().clients;
        client.counted.replace(states).changes_to(states, |index, change| {
            counts[index].store(counts[index].load(Relaxed).wrapping_add_signed(change), Relaxed);
        });
        if client.listed_us.get().is_none() {
            self.idle.insert(client, self.server.core.mono_us());
        }
    }

    /// The counts of all threads, without this thread's connection `number`.
    pub(super) fn count_others(&self, number: u64) -> ClientCounts {
        let mut counts: ClientCounts = std::array::from_fn(|index| {
            self.server.stats.each().map(|thread| thread.clients[index].load(Relaxed)).sum()
        });
        if let Some(own) = self.clients.borrow().get(&number) {
            own.counted.get().changes_to(ClientStates::default(), |index, _| counts[index] -= 1);
        }
        counts
    }
}
