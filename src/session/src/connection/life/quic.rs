//! Decides what the driver of a QUIC connection does next.
//!
//! A QUIC client has no half-closed state and no order of replies. The connection therefore ends as soon as the client leaves, and
//! output is never held back.

use super::Ending;
use crate::Calls;
use ringdove_core::client_wire::ClientSession;
use ringdove_core::table::Table;
use std::sync::Arc;

/// How long a stopping node waits for a client to acknowledge its last replies. The client may be dead.
const RECEIPT_US: u64 = 1_000_000;

/// What a driver knows about its connection, apart from the bytes.
pub trait Driver {
    /// Whether the client has been killed, or has too many unread messages.
    fn is_killed(&self) -> bool;
    /// Whether messages have arrived that the session has not taken.
    fn has_messages(&self) -> bool;
    /// Whether the client has subscribed to a channel or a pattern.
    fn has_subscriptions(&self) -> bool;
    /// Whether the client has been told that the node has left its cluster. Such a client ends its connection itself.
    fn knows_of_leave(&self) -> bool;
}

/// What a driver has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Pass the replies, the messages and the input that have arrived to the session.
    Process,
    /// Write the whole output, which may be empty.
    Write,
    /// Let other connections run if that is due, and wait for an event.
    Wait {
        /// Whether to read input. Otherwise the driver only looks for the end of the connection.
        reads: bool,
        /// Whether the session has work already. The driver then reports [`Event::Woken`] unless it has another event.
        has_work: bool,
    },
    /// [Close the calls](Calls::close), and report [`Event::Woken`].
    WindDown,
    /// Give the session the view of [the new table](Life::table), and answer the requests for its maps.
    Announce,
    /// End the stream, wait for at most this many microseconds until the client has received it, and close the connection.
    /// Closing at once would discard the replies that are on their way.
    Finish(u64),
    /// Close the connection.
    Close(Ending),
}

/// The result of an [`Action`].
#[derive(Clone, Debug)]
pub enum Event {
    /// The connection is new, or the action has no particular result.
    Done,
    /// The output has been written.
    Written,
    /// Input, a reply, a message or a turn in the budget has ended the wait.
    Woken,
    /// The node has begun to stop.
    Stopping,
    /// The node has a new partition table.
    NewTable(Arc<Table>),
    /// [`Action::Announce`] has been carried out.
    Announced,
    /// The client's [silence](super::Silence::ending) has ended a write.
    Unread(Ending),
    /// The client has gone or has lost its access, or the node can no longer serve it.
    Lost,
}

/// The state of one connection's driver.
#[derive(Debug)]
pub struct Life {
    /// The client takes the ids of its maps from this table's cluster.
    announced: Arc<Table>,
}

impl Life {
    /// The life of a connection whose first output is the view of `table`.
    pub fn new(table: Arc<Table>) -> Life {
        Life { announced: table }
    }

    /// The latest table that is announced to the client.
    pub fn table(&self) -> &Table {
        &self.announced
    }

    /// Whether the client's requests may run under `table`. If not, requests that are on their way would reach other maps, and the
    /// connection is [lost](Event::Lost). On a new connection, the client translates their ids.
    #[inline]
    pub fn may_run_under(&self, table: &Table) -> bool {
        !renumbers_maps(&self.announced, table)
    }

    /// The action that follows an event.
    #[inline(always)]
    pub fn next(
        &mut self,
        event: Event,
        session: &mut ClientSession,
        calls: &Calls,
        driver: &impl Driver,
    ) -> Action {
        match event {
            // A new table may change the permissions of a user.
            Event::Announced if calls.has_user() => process(session, calls),
            Event::Woken => process(session, calls),
            Event::Done | Event::Announced if driver.is_killed() => Action::Close(Ending::Finished),
            Event::Done | Event::Announced => Action::Write,
            Event::Written => close_or_wait(session, calls, driver),
            Event::Stopping => Action::WindDown,
            Event::NewTable(table) => self.follow(table, driver),
            Event::Unread(ending) => Action::Close(ending),
            Event::Lost => Action::Close(Ending::Finished),
        }
    }

    #[cold]
    fn follow(&mut self, table: Arc<Table>, driver: &impl Driver) -> Action {
        // A subscriber of a cluster that is out of service subscribes again, and is told why that fails.
        if !self.may_run_under(&table)
            || (table.catalog.out_of_service().is_some() && driver.has_subscriptions())
        {
            return Action::Close(Ending::Finished);
        }
        self.announced = table;
        Action::Announce
    }
}

#[inline(always)]
fn process(session: &mut ClientSession, calls: &Calls) -> Action {
    // The writes that fill the budget may be waiting for an observer to end its pause.
    if calls.is_observer() || calls.is_closing() {
        session.meter().exempt();
    }
    Action::Process
}

/// The action for a connection that has nothing to write.
#[inline(always)]
fn close_or_wait(session: &mut ClientSession, calls: &Calls, driver: &impl Driver) -> Action {
    let reads: bool = session.wants_input();
    if reads && session.meter().is_obstructive() {
        Action::Close(Ending::Obstructive)
    } else if calls.is_closing() && session.in_flight() == 0 && !driver.knows_of_leave() {
        Action::Finish(RECEIPT_US)
    } else {
        Action::Wait {
            reads,
            has_work: session.is_behind() || (driver.has_messages() && session.takes_messages()),
        }
    }
}

/// Whether `after` belongs to another incarnation than `before`, in which the id of a map may stand for another map.
#[inline]
pub fn renumbers_maps(before: &Table, after: &Table) -> bool {
    before.incarnation != after.incarnation && !after.maps.starts_with(&before.maps)
}
