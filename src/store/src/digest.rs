//! Digests: checksums of a replica's entries. Replicas compare their digests to detect that they have diverged.

use ringdove_core::ids::Version;

/// The digest of a replica: the wrapping sum of its entries' hashes. Equal contents have equal digests, whatever the
/// history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Digest(u64);

impl Digest {
    pub(crate) fn value(self) -> u64 {
        self.0
    }

    #[inline]
    pub(crate) fn add(&mut self, entry_hash: u64) {
        self.0 = self.0.wrapping_add(entry_hash);
    }

    #[inline]
    pub(crate) fn remove(&mut self, entry_hash: u64) {
        self.0 = self.0.wrapping_sub(entry_hash);
    }
}

/// Hashes an entry by combining its key hash, kind, version, expiry and value hash.
#[inline]
pub(crate) fn entry_hash(
    key_hash: u64,
    kind: u8,
    version: Version,
    expire_at_ms: u64,
    value_hash: u64,
) -> u64 {
    // Odd constants of high entropy: the fractional part of the golden ratio and of square roots.
    let identity = fold(key_hash ^ 0x9E37_79B9_7F4A_7C15, version.0 ^ 0x6A09_E667_F3BC_C909);
    let content = fold(value_hash ^ 0xBB67_AE85_84CA_A73B, expire_at_ms ^ 0x3C6E_F372_FE94_F82B);
    fold(identity ^ 0xA54F_F53A_5F1D_36F1, content.rotate_left(23) ^ u64::from(kind) ^ 0x510E_527F_ADE6_82D1)
}

/// The two halves of the 128-bit product, folded: every input bit reaches every output bit.
#[inline]
fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    (product as u64) ^ ((product >> 64) as u64)
}
