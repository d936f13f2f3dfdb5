//! The frames that are in transit on reliable streams.
//!
//! **Invariant:** the receiver gets a prefix of the frames that were sent on a stream. Frames leave a stream only at its front,
//! and a stream that drops a frame drops all later ones. The events of the simulation merely say when the next frame is due.

use bytes::Bytes;
use ringdove_core::frame::Class;
use ringdove_core::ids::NodeId;
use std::collections::{BTreeMap, VecDeque};

/// One direction of a connection, for one class of frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StreamId {
    pub from: NodeId,
    pub to: NodeId,
    class: usize,
    /// Tells the connections of the same two nodes apart.
    connection: u64,
}

impl StreamId {
    pub(super) fn new(from: NodeId, to: NodeId, class: Class, connection: u64) -> StreamId {
        StreamId { from, to, class: class.index(), connection }
    }

    pub(super) fn connection(self) -> u64 {
        self.connection
    }
}

#[derive(Debug, Default)]
struct Stream {
    frames: VecDeque<Bytes>,
    /// The number of frames that were due during a cut, and wait for their retransmission.
    overdue: usize,
}

/// The streams that have frames in transit.
#[derive(Debug, Default)]
pub(super) struct Streams(BTreeMap<StreamId, Stream>);

impl Streams {
    pub fn push(&mut self, id: StreamId, frame: Bytes) {
        self.0.entry(id).or_default().frames.push_back(frame);
    }

    /// Takes the frame that is due, unless the stream is cut or waits for a retransmission.
    pub fn pop(&mut self, id: StreamId, is_cut: bool) -> Option<Bytes> {
        let stream: &mut Stream = self.0.get_mut(&id)?;
        if is_cut || stream.overdue > 0 {
            stream.overdue += 1;
            return None;
        }
        stream.frames.pop_front()
    }

    /// Returns a stream once for each of its overdue frames, if the stream `can_resume`.
    pub fn resume(&mut self, can_resume: impl Fn(StreamId) -> bool) -> Vec<StreamId> {
        let resumed = self.0.iter_mut().filter(|(id, stream)| stream.overdue > 0 && can_resume(**id));
        resumed
            .flat_map(|(&id, stream)| std::iter::repeat_n(id, std::mem::take(&mut stream.overdue)))
            .collect()
    }

    /// Drops the streams between two nodes.
    pub fn end(&mut self, a: NodeId, b: NodeId) {
        self.0.retain(|id, _| (id.from, id.to) != (a, b) && (id.from, id.to) != (b, a));
    }
}
