//! What a node appends to an [operation](crate::op) when it forwards that operation.

use ringdove_core::ids::{ChainId, Epoch, NodeId};

/// Stands for the connection of an operation. Two connections rarely have the same origin, which then only adds order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin(pub u64);

impl Origin {
    /// The origin of the connection `sink` of a node.
    #[inline]
    pub fn new(node: NodeId, sink: u64) -> Origin {
        Origin(!node.0.rotate_left(u32::BITS) ^ sink)
    }
}

/// The end of an encoded operation: `[epoch u64, origin u64, [chain u64, [needed request u64]…]]`, in little-endian. It is empty unless the
/// operation has been forwarded.
#[derive(Clone, Copy, Debug, Default)]
pub struct Trailer<'a>(&'a [[u8; 8]]);

impl<'a> Trailer<'a> {
    /// Returns `None` if `bytes` is not a trailer.
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Trailer<'a>> {
        let (numbers, rest) = bytes.as_chunks();
        rest.is_empty().then_some(Trailer(numbers))
    }

    pub(crate) fn bytes(self) -> &'a [u8] {
        self.0.as_flattened()
    }

    /// Appends a trailer. `needs` must be empty without a `chain`.
    pub(crate) fn encode(
        out: &mut Vec<u8>,
        epoch: Epoch,
        origin: Origin,
        chain: Option<ChainId>,
        needs: &[u64],
    ) {
        out.extend_from_slice(&epoch.0.to_le_bytes());
        out.extend_from_slice(&origin.0.to_le_bytes());
        if let Some(chain) = chain {
            [chain.0].iter().chain(needs).for_each(|number| out.extend_from_slice(&number.to_le_bytes()));
        }
    }

    /// The epoch of the partition to which the operation was routed.
    #[inline]
    pub fn epoch(self) -> Option<Epoch> {
        self.0.first().map(|bytes| Epoch(u64::from_le_bytes(*bytes)))
    }

    /// The connection that has sent the operation.
    pub fn origin(self) -> Option<Origin> {
        self.0.get(1).map(|bytes| Origin(u64::from_le_bytes(*bytes)))
    }

    /// The chain of the operation, if it belongs to one.
    #[inline]
    pub fn chain(self) -> Option<ChainId> {
        self.0.get(2).map(|bytes| ChainId(u64::from_le_bytes(*bytes)))
    }

    /// The numbers of the node's earlier requests whose replies the primary must have before it runs the operation.
    pub fn needs(self) -> impl Iterator<Item = u64> + 'a {
        self.0.iter().skip(3).map(|bytes| u64::from_le_bytes(*bytes))
    }
}
