//! Length-prefixed framing of messages on a byte stream.
//!
//! A frame is a length (u32, little-endian) followed by that many bytes. Each [`Class`] has its own stream and its own
//! size limit. A length above the limit ends the stream before anything is allocated. Beyond a small reservation,
//! buffers grow with the bytes received, not with the announced length.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// A class of messages between two nodes, with its own stream. Order is kept within a class only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// Forwarded commands, their replies, and published messages.
    Hot,
    /// Small messages that must not wait behind data: heartbeats, acknowledgements, partition tables, the Raft leader's
    /// orders to nodes, and the nodes' reports.
    Control,
    /// Snapshots and repairs.
    Bulk,
    /// The records that primaries replicate.
    Records,
}

/// The size in bytes of a frame's length prefix.
pub const FRAME_PREFIX_BYTES: usize = 4;

/// While frames keep arriving in parts, a driver reports that to its engine at this interval, for each stream.
pub const RECEIVING_REPORT_US: u64 = 200_000;

/// Frames up to this size are copied into one write; larger ones travel without a copy.
const COALESCE_BYTES_MAX: usize = 4 << 10;
/// Small frames are coalesced into one write until the write reaches this size.
const COALESCED_BYTES_MAX: usize = 64 << 10;
/// The most bytes that are reserved for an incomplete frame before they arrive. This is enough for a snapshot chunk.
const RESERVE_BYTES_MAX: usize = 128 << 10;

/// Empties a buffer for reuse. Frees its memory if a large value has made it grow beyond 1 MiB.
#[inline]
pub fn empty(buffer: &mut Vec<u8>) {
    const KEPT_BYTES_MAX: usize = 1 << 20;
    if buffer.capacity() > KEPT_BYTES_MAX {
        *buffer = Vec::new();
    }
    buffer.clear();
}

impl Class {
    /// All classes, in the order of [`Class::index`].
    pub const ALL: [Class; 4] = [Class::Hot, Class::Control, Class::Bulk, Class::Records];

    /// The largest frame of this class, in bytes, without the prefix: a value of 64 MiB with its
    /// key and headers fits, both as a write and in a snapshot.
    pub const fn frame_bytes_max(self) -> usize {
        match self {
            Class::Hot | Class::Control | Class::Bulk | Class::Records => 80 << 20,
        }
    }

    /// The priority of streams on the link: higher is sent first. Streams of equal priority take turns, packet by packet,
    /// so no kind of data can starve another.
    pub const fn priority(self) -> i32 {
        match self {
            Class::Control => 1,
            Class::Hot | Class::Bulk | Class::Records => 0,
        }
    }

    /// The byte that opens a stream of this class.
    pub const fn tag(self) -> u8 {
        match self {
            Class::Hot => 1,
            Class::Control => 2,
            Class::Bulk => 3,
            Class::Records => 4,
        }
    }

    /// The class of a stream opened by this byte.
    pub const fn from_tag(tag: u8) -> Option<Class> {
        match tag {
            1 => Some(Class::Hot),
            2 => Some(Class::Control),
            3 => Some(Class::Bulk),
            4 => Some(Class::Records),
            _ => None,
        }
    }

    /// The index of this class in per-class arrays.
    pub const fn index(self) -> usize {
        self as usize
    }
}

/// Why a stream of frames ends early. Frames decoded before the error are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The announced length is beyond the class's bound.
    #[error("a frame of {announced} bytes, at most {bound} are allowed")]
    TooLong {
        /// The length announced, in bytes.
        announced: usize,
        /// The bound, in bytes.
        bound: usize,
    },
}

/// Splits a byte stream into frames.
///
/// A frame that lies inside one chunk is returned as a slice of it, without a copy. The slice keeps
/// the whole chunk in memory: copy a frame that is kept for long.
///
/// ```
/// use bytes::Bytes;
/// use ringdove_core::frame::{Class, FrameDecoder};
/// let mut frames = Vec::new();
/// let mut decoder = FrameDecoder::new(Class::Hot.frame_bytes_max());
/// decoder.push(Bytes::from_static(b"\x02\0\0\0hi\x03\0"), &mut frames).unwrap();
/// decoder.push(Bytes::from_static(b"\0\0you"), &mut frames).unwrap();
/// assert_eq!(frames, ["hi", "you"]);
/// ```
#[derive(Debug)]
pub struct FrameDecoder {
    frame_bytes_max: usize,
    /// The beginning of an unfinished frame, its prefix included.
    partial: BytesMut,
}

impl FrameDecoder {
    /// A decoder for frames of at most `frame_bytes_max` bytes.
    pub fn new(frame_bytes_max: usize) -> FrameDecoder {
        FrameDecoder { frame_bytes_max, partial: BytesMut::new() }
    }

    /// Takes the next bytes of the stream and appends the frames that they complete.
    ///
    /// # Errors
    /// Returns [`FrameError::TooLong`] if a frame exceeds the limit. The stream cannot continue, but the frames
    /// appended so far are valid.
    pub fn push(&mut self, mut chunk: Bytes, frames: &mut Vec<Bytes>) -> Result<(), FrameError> {
        if !self.partial.is_empty() {
            match self.complete_partial(&mut chunk)? {
                Some(frame) => frames.push(frame),
                None => return Ok(()),
            }
        }
        while let Some(length) = self.announced(&chunk)? {
            let whole = FRAME_PREFIX_BYTES + length;
            if chunk.len() < whole {
                self.partial.reserve(whole.min(RESERVE_BYTES_MAX));
                break;
            }
            chunk.advance(FRAME_PREFIX_BYTES);
            frames.push(chunk.split_to(length));
        }
        self.partial.extend_from_slice(&chunk);
        Ok(())
    }

    /// Whether the stream may end here, because no frame is partly received.
    pub fn is_at_boundary(&self) -> bool {
        self.partial.is_empty()
    }

    /// Moves bytes from `chunk` to the incomplete frame, and returns the frame if it is now complete.
    fn complete_partial(&mut self, chunk: &mut Bytes) -> Result<Option<Bytes>, FrameError> {
        let prefix_missing = FRAME_PREFIX_BYTES.saturating_sub(self.partial.len());
        let taken = chunk.split_to(prefix_missing.min(chunk.len()));
        self.partial.extend_from_slice(&taken);
        let Some(length) = self.announced(&self.partial)? else {
            return Ok(None);
        };
        let missing = FRAME_PREFIX_BYTES + length - self.partial.len();
        let taken = chunk.split_to(missing.min(chunk.len()));
        self.partial.extend_from_slice(&taken);
        if taken.len() < missing {
            return Ok(None);
        }
        let mut frame = std::mem::take(&mut self.partial);
        frame.advance(FRAME_PREFIX_BYTES);
        Ok(Some(frame.freeze()))
    }

    /// Decodes the length prefix at the start of `bytes`. Returns `None` if the prefix is incomplete.
    fn announced(&self, bytes: &[u8]) -> Result<Option<usize>, FrameError> {
        let Some(prefix) = bytes.first_chunk::<FRAME_PREFIX_BYTES>() else {
            return Ok(None);
        };
        let announced = u32::from_le_bytes(*prefix) as usize;
        if announced > self.frame_bytes_max {
            return Err(FrameError::TooLong { announced, bound: self.frame_bytes_max });
        }
        Ok(Some(announced))
    }
}

/// Drains `frames`, prefixes each frame with its length, and appends the result to `chunks`, ready to be written.
///
/// Consecutive small frames share one chunk, so that a batch needs few writes. A large frame becomes a chunk of its own
/// and isn't copied. A frame must be at most `u32::MAX` bytes; the caller limits it to [`Class::frame_bytes_max`].
pub fn encode_frames(frames: &mut Vec<Bytes>, chunks: &mut Vec<Bytes>) {
    let mut coalesced = BytesMut::new();
    for frame in frames.drain(..) {
        debug_assert!(u32::try_from(frame.len()).is_ok());
        if coalesced.len() >= COALESCED_BYTES_MAX {
            chunks.push(coalesced.split().freeze());
        }
        coalesced.put_u32_le(frame.len() as u32);
        if frame.len() <= COALESCE_BYTES_MAX {
            coalesced.extend_from_slice(&frame);
        } else {
            chunks.push(coalesced.split().freeze());
            chunks.push(frame);
        }
    }
    if !coalesced.is_empty() {
        chunks.push(coalesced.freeze());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn tags_round_trip() {
        for class in Class::ALL {
            assert_eq!(Class::from_tag(class.tag()), Some(class));
            assert_eq!(Class::ALL[class.index()], class);
        }
        assert_eq!(Class::from_tag(0), None);
    }

    #[test]
    fn a_length_beyond_the_bound_is_refused_before_its_bytes() {
        let mut decoder = FrameDecoder::new(10);
        let mut frames = Vec::new();
        let error = decoder.push(Bytes::from_static(b"\x01\0\0\0x\x0b\0\0\0"), &mut frames);
        assert_eq!(error, Err(FrameError::TooLong { announced: 11, bound: 10 }));
        assert_eq!(frames, ["x"]);
    }

    #[test]
    fn an_announced_length_reserves_little() {
        let mut decoder = FrameDecoder::new(Class::Hot.frame_bytes_max());
        let announced = (Class::Hot.frame_bytes_max() as u32).to_le_bytes();
        decoder.push(Bytes::copy_from_slice(&announced), &mut Vec::new()).unwrap();
        assert!(decoder.partial.capacity() <= 2 * RESERVE_BYTES_MAX);
        assert!(!decoder.is_at_boundary());
    }

    #[test]
    fn a_frame_inside_a_chunk_is_not_copied() {
        let chunk = Bytes::from(b"\x03\0\0\0abc".to_vec());
        let mut frames = Vec::new();
        FrameDecoder::new(10).push(chunk.clone(), &mut frames).unwrap();
        assert_eq!(frames[0].as_ptr(), chunk[4..].as_ptr());
    }

    proptest! {
        #[test]
        fn frames_survive_any_cutting(
            sizes in prop::collection::vec(prop_oneof![0usize..50, 3_000usize..6_000], 0..30),
            cuts in prop::collection::vec(1usize..5_000, 1..50),
        ) {
            let sent: Vec<Bytes> =
                sizes.iter().enumerate().map(|(i, &n)| Bytes::from(vec![i as u8; n])).collect();
            let mut chunks = Vec::new();
            encode_frames(&mut sent.clone(), &mut chunks);
            let mut stream = Bytes::from(chunks.concat());
            let mut decoder = FrameDecoder::new(6_000);
            let mut received = Vec::new();
            for cut in cuts.iter().cycle() {
                if stream.is_empty() {
                    break;
                }
                let chunk = stream.split_to((*cut).min(stream.len()));
                decoder.push(chunk, &mut received).unwrap();
            }
            prop_assert_eq!(received, sent);
            prop_assert!(decoder.is_at_boundary());
        }
    }
}
