//! Olric's binary entry format, in which its clients receive a key with its value and metadata.
//!
//! | bytes | 1 | key length | 8 | 8 | 8 | 4 | value length |
//! |---|---|---|---|---|---|---|---|
//! | what | key length | key | expiry, Unix ms, 0 for never | written, Unix ns | last access, Unix ns | value length | value |

use super::work::FOREVER_MS;

/// A key's value, version and expiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub value: Vec<u8>,
    /// The version of the value, which is a reading of the partition's clock.
    pub version: i64,
    /// When the key expires, in Unix milliseconds; negative for never.
    pub expire_at_ms: i64,
}

impl Entry {
    /// Encodes the entry with big-endian numbers. The last access is always 0.
    ///
    /// `key` has at most 255 bytes, and the value fewer than 4 GiB.
    pub fn encode(&self, key: &[u8]) -> Vec<u8> {
        const AROUND: usize = 1 + 3 * 8 + 4;
        let mut bytes = Vec::with_capacity(AROUND + key.len() + self.value.len());
        bytes.push(key.len() as u8);
        bytes.extend_from_slice(key);
        let expires = (0..FOREVER_MS).contains(&self.expire_at_ms);
        bytes.extend_from_slice(&if expires { self.expire_at_ms } else { 0 }.to_be_bytes());
        // The version consists of milliseconds and a 16-bit counter. The counter is added as nanoseconds, to keep the
        // versions of one millisecond distinct.
        let written_ns = (self.version >> 16) * 1_000_000 + (self.version & 0xffff);
        bytes.extend_from_slice(&written_ns.to_be_bytes());
        bytes.extend_from_slice(&0i64.to_be_bytes());
        bytes.extend_from_slice(&(self.value.len() as u32).to_be_bytes());
        bytes.extend_from_slice(&self.value);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_laid_out_as_olric_reads_them() {
        let entry = Entry {
            value: b"v".to_vec(),
            version: 1_797_541_246_182 << 16 | 7,
            expire_at_ms: 1_797_541_246_730,
        };
        let mut expected = b"\x01k".to_vec();
        expected.extend_from_slice(&[0, 0, 0x01, 0xa2, 0x85, 0xce, 0xb7, 0x0a]);
        expected.extend_from_slice(&1_797_541_246_182_000_007i64.to_be_bytes());
        expected.extend_from_slice(&[0; 8]);
        expected.extend_from_slice(b"\0\0\0\x01v");
        assert_eq!(entry.encode(b"k"), expected);
        for never in [-1, FOREVER_MS + 1] {
            let entry = Entry { expire_at_ms: never, ..entry.clone() };
            assert_eq!(entry.encode(b"k")[2..10], [0; 8]);
        }
    }
}
