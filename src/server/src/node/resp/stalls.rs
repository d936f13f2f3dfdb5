//! Wakes the connections whose [notice of a stall](ringdove_session::Connection::notice_due_us) is due.
//!
//! Nearly all waits end long before that, so they get no timers. A connection is listed when it begins to wait, and one timer
//! for each thread runs while any connection is listed.

use super::RespThread;
use super::sink::Client;
use crate::scheduler;
use std::rc::Rc;
use std::time::Duration;

/// How often the listed connections are checked.
const PERIOD: Duration = Duration::from_millis(50);

impl RespThread {
    /// Lists a connection whose notice may become due, unless it is listed.
    #[inline]
    pub(super) fn watch_for_stall(&self, client: &Client) {
        if !client.is_stall_listed.replace(true) {
            let mut list = self.stall_list.borrow_mut();
            list.push(client.number);
            if list.len() == 1 {
                self.stall_listed.notify();
            }
        }
    }

    /// Checks the listed connections until the thread ends.
    pub(super) async fn wake_stalled(self: Rc<Self>) {
        loop {
            while self.stall_list.borrow().is_empty() {
                self.stall_listed.notified().await;
            }
            tokio::time::sleep(PERIOD).await;
            let now_us: u64 = self.server.core.mono_us();
            for number in self.stall_list.take() {
                if let Some(client) = self.clients.borrow().get(&number) {
                    client.is_stall_listed.set(false);
                    match client.connection.borrow().notice_due_us() {
                        // The connection's turn lists it again.
                        Some(due_us) if due_us <= now_us => client.sink.wake.notify(),
                        Some(_) => self.watch_for_stall(client),
                        None => {}
                    }
                }
                scheduler::yield_if_due().await;
            }
        }
    }
}
