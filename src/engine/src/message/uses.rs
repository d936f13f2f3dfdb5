//! The contents of [`Message::Uses`](super::Message::Uses).

use ringdove_core::ids::PartitionId;

/// The size of an encoded [`Use`]: the partition and the prefix, both little-endian.
pub(crate) const USE_BYTES: usize = 6;
/// The most uses in one message.
pub(crate) const USES_MAX: usize = 1_024;

/// A read of a key at a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Use {
    pub partition: PartitionId,
    /// The first 32 bits of the key's hash.
    pub prefix: u32,
}

impl Use {
    #[inline]
    pub(crate) fn encode(self) -> [u8; USE_BYTES] {
        let ([a, b], [c, d, e, f]) = (self.partition.0.to_le_bytes(), self.prefix.to_le_bytes());
        [a, b, c, d, e, f]
    }

    pub(crate) fn decode_all(bytes: &[u8]) -> impl Iterator<Item = Use> + '_ {
        bytes.as_chunks::<USE_BYTES>().0.iter().map(|&[a, b, c, d, e, f]| Use {
            partition: PartitionId(u16::from_le_bytes([a, b])),
            prefix: u32::from_le_bytes([c, d, e, f]),
        })
    }
}
