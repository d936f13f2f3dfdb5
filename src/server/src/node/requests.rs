//! Read-ahead and memory accounting for Redis clients that are slow to read their replies.
//!
//! Some clients send a whole pipeline before they read the first reply. While such a client's replies can't be written,
//! the node keeps reading its requests and queues them without running them. Requests are usually smaller than their
//! replies, so this takes less memory than queueing the replies.

use bytes::{Buf, BufMut, BytesMut};
use std::cell::Cell;
use std::collections::VecDeque;
use std::io::Result;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

/// Maximum bytes of unread replies and queued requests, across all clients of a node. Beyond this limit, clients that
/// read nothing are disconnected.
pub const UNREAD_BYTES_MAX: usize = 128 << 20;
/// Read-ahead stops at this total, so that clients that only send can't cause other clients to be disconnected.
const AHEAD_BYTES_MAX: usize = UNREAD_BYTES_MAX / 2;
/// Minimum and maximum size of a read-ahead buffer. Within these bounds, each new buffer doubles the total size.
const CHUNK_BYTES: (usize, usize) = (4 << 10, 64 << 10);

/// One connection's contribution to a node-wide counter. Dropping it subtracts the contribution.
pub struct Share<'a> {
    all: &'a Cell<usize>,
    own: usize,
}

impl<'a> Share<'a> {
    pub fn new(all: &'a Cell<usize>, own: usize) -> Share<'a> {
        all.set(all.get() + own);
        Share { all, own }
    }

    pub fn set(&mut self, own: usize) {
        self.all.set(self.all.get() - self.own + own);
        self.own = own;
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// A client's requests, which may be read before they can be run.
pub struct Requests<'a, R> {
    socket: R,
    /// Buffers that were read ahead. They are consumed before the socket is read again.
    ahead: VecDeque<BytesMut>,
    ahead_bytes: Share<'a>,
    has_ended: bool,
}

impl<'a, R: AsyncRead + Unpin> Requests<'a, R> {
    /// The requests that arrive at a socket. `unread_bytes` counts the unread replies and queued requests of all
    /// clients.
    pub fn new(socket: R, unread_bytes: &'a Cell<usize>) -> Requests<'a, R> {
        let ahead_bytes = Share::new(unread_bytes, 0);
        Requests { socket, ahead: VecDeque::new(), ahead_bytes, has_ended: false }
    }

    /// Reads ahead once, if input is available and the limit allows it, and wakes the task to read more. Returns
    /// whether the client has closed its side of the connection.
    pub fn read_ahead(&mut self, context: &mut Context<'_>) -> bool {
        if self.has_ended || self.ahead_bytes.all.get() >= AHEAD_BYTES_MAX {
            return self.has_ended;
        }
        let so_far = self.ahead_bytes.own;
        if self.ahead.back().is_none_or(|chunk| chunk.len() == chunk.capacity()) {
            let (least, most) = CHUNK_BYTES;
            self.ahead.push_back(BytesMut::with_capacity(so_far.clamp(least, most)));
        }
        let Some(chunk) = self.ahead.back_mut() else { return false };
        let free_bytes = chunk.capacity() - chunk.len();
        match pin!(self.socket.read_buf(&mut chunk.limit(free_bytes))).poll(context) {
            Poll::Pending => {}
            Poll::Ready(Ok(count)) if count > 0 => {
                self.ahead_bytes.set(so_far + count);
                // Wake the task instead of looping, so that other connections can run between reads.
                context.waker().wake_by_ref();
            }
            // End of input, or an error. The first socket read after the buffered data will report it.
            Poll::Ready(_) => self.has_ended = true,
        }
        self.has_ended
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Requests<'_, R> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        let Requests { socket, ahead, ahead_bytes, .. } = self.get_mut();
        while let Some(chunk) = ahead.front_mut() {
            let count = chunk.len().min(buffer.remaining());
            buffer.put_slice(&chunk[..count]);
            chunk.advance(count);
            ahead_bytes.set(ahead_bytes.own - count);
            if chunk.is_empty() {
                ahead.pop_front();
            }
            if count > 0 {
                return Poll::Ready(Ok(()));
            }
        }
        Pin::new(socket).poll_read(context, buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::task::Waker;
    use tokio::io::{AsyncWriteExt, duplex};

    #[test]
    fn requests_read_ahead_come_first_and_in_order() {
        let unread_bytes = Cell::new(0);
        let (ours, mut theirs) = duplex(1 << 20);
        let mut requests = Requests::new(ours, &unread_bytes);
        let sent: Vec<u8> = (0..200_000u32).map(|number| (number % 251) as u8).collect();
        let (early, late) = sent.split_at(150_000);
        let mut context = Context::from_waker(Waker::noop());
        theirs.write_all(early).now_or_never().expect("room").expect("a pipe");
        for _ in 0..100 {
            requests.read_ahead(&mut context);
        }
        assert_eq!(unread_bytes.get(), early.len());
        theirs.write_all(late).now_or_never().expect("room").expect("a pipe");
        drop(theirs);
        let mut got = Vec::new();
        requests.read_to_end(&mut got).now_or_never().expect("all is there").expect("a pipe");
        assert!(got == sent);
        assert_eq!(unread_bytes.get(), 0);
    }

    #[test]
    fn read_ahead_stops_at_the_memory_limit() {
        let unread_bytes = Cell::new(AHEAD_BYTES_MAX);
        let (ours, mut theirs) = duplex(16);
        let mut requests = Requests::new(ours, &unread_bytes);
        theirs.write_all(b"request").now_or_never().expect("room").expect("a pipe");
        requests.read_ahead(&mut Context::from_waker(Waker::noop()));
        assert_eq!(unread_bytes.get(), AHEAD_BYTES_MAX);
        // The client's request can still be read.
        let mut got = [0; 7];
        requests.read_exact(&mut got).now_or_never().expect("it is there").expect("a pipe");
        assert_eq!(&got, b"request");
    }
}
