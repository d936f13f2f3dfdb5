//! Bounds the memory in the stream of a QUIC client: the buffers of QUIC's flow control, and the replies that the client does not
//! read.

use super::budget::{Account, Budget};
use super::reply_queue::ReplyQueue;
use quinn::{Connection, SendStream};
use ringdove_client::quic::transport::widen_for_client;
use ringdove_core::client_wire::ClientSession;
use ringdove_core::flow::{Holdings, SILENT_US_MAX};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::time::Instant;

/// The windows are fitted to the round trip each time that a client has moved this many bytes.
const FIT_BYTES: usize = 512 << 10;
/// How often the budget hears of a client that does not read.
const REPORT_PERIOD: Duration = Duration::from_millis(250);

/// Widens the windows of a client that is both busy and distant.
pub(super) struct ClientWindows {
    connection: Connection,
    budget: Arc<Budget>,
    moved_bytes: usize,
}

impl ClientWindows {
    pub fn new(connection: Connection, budget: Arc<Budget>) -> ClientWindows {
        ClientWindows { connection, budget, moved_bytes: 0 }
    }

    /// Notes bytes in either direction. An overloaded node mistakes its own delays for distance, so it widens only the windows of
    /// observers, which are few.
    pub fn note(&mut self, bytes: usize, is_observer: bool) {
        self.moved_bytes += bytes;
        if self.moved_bytes >= FIT_BYTES {
            self.moved_bytes = 0;
            if is_observer || self.budget.usage().slowed_clients == 0 {
                widen_for_client(&self.connection);
            }
        }
    }
}

/// Why output has not been sent.
pub(super) enum Unsent {
    /// The connection has ended.
    Lost,
    /// The client has too many unread messages.
    Overflow,
    /// The client has stopped reading, and slow clients hold too much memory.
    Stalled,
}

/// Sends the output of a session. The budget counts the output as unread while the stream is full.
pub(super) async fn send_all(
    stream: &mut SendStream,
    mut rest: &[u8],
    sink: &ReplyQueue,
    session: &mut ClientSession,
    account: &Account,
) -> Result<(), Unsent> {
    if let Poll::Ready(written) =
        poll_fn(|context| Poll::Ready(Pin::new(&mut *stream).poll_write(context, rest))).await
    {
        rest = &rest[written.map_err(|_| Unsent::Lost)?..];
    }
    let mut stalled_at: Option<Instant> = None;
    while !rest.is_empty() {
        let silence: Duration = stalled_at.get_or_insert_with(Instant::now).elapsed();
        let own =
            Holdings { output: rest.len(), is_answered: silence >= REPORT_PERIOD, ..session.holdings() };
        let holdings: Holdings = sink.replies.unread_with(own, session.running());
        account.settle(session.meter(), holdings);
        if silence >= Duration::from_micros(SILENT_US_MAX)
            && (session.meter().is_excessive() || sink.messages().holds_scarce_memory())
        {
            return Err(Unsent::Stalled);
        }
        tokio::select! {
            written = stream.write(rest) => (rest, stalled_at) = (&rest[written.map_err(|_| Unsent::Lost)?..], None),
            () = sink.overflow() => return Err(Unsent::Overflow),
            () = tokio::time::sleep(REPORT_PERIOD) => {}
        }
    }
    Ok(())
}
