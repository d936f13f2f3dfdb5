//! Identifiers and counters, each with its own type so that they can't be mixed up, and the mapping from keys to slots
//! and partitions.

use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($repr:ty), $format:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        pub struct $name(pub $repr);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    };
}

id! {
    /// Identifies one ringdove process. It is chosen at random at startup and never reused.
    ///
    /// A process loses its leases, its promises to other nodes and its in-memory replicas when it ends, so a restarted
    /// node is a new member. Its data directory keeps a [`VoterId`] across processes.
    NodeId(u64), "{:016x}"
}
id! {
    /// The identity under which a node takes part in Raft.
    ///
    /// It equals the node id of the process that first used it. A restarted node takes the id over from its data
    /// directory, provided that the directory still holds everything that was acknowledged under this id. A node
    /// without a data directory gets a new voter id at every start.
    VoterId(u64), "{:016x}"
}
id! {
    /// Identifies a client for the deduplication of its writes. The client chooses its id at random.
    ClientId(u64), "{:016x}"
}
id! {
    /// Identifies forwarded operations of one connection, of which a primary runs none after it has returned one.
    ChainId(u64), "{:016x}"
}
id! {
    /// One of [`SLOT_COUNT`] key slots, as in Redis Cluster.
    Slot(u16), "slot {}"
}
id! {
    /// A partition: a contiguous range of slots, with one primary and further replicas.
    PartitionId(u16), "p{}"
}
id! {
    /// The term of a partition's primary. It increases with every change of primary, and when a planned change (a
    /// handover) is cancelled.
    Epoch(u64), "e{}"
}
id! {
    /// Names a stretch of a partition's log, and thereby all records before that stretch. See
    /// [`Histories`](crate::table::Histories).
    HistoryId(u64), "h{}"
}
id! {
    /// The position of a record in its partition's log. The first record is 1.
    Sequence(u64), "s{}"
}
id! {
    /// The version of the partition table within an [`Incarnation`].
    TableVersion(u64), "t{}"
}
id! {
    /// A feature level. Its number is the version of the node-to-node protocol that introduced the features. A cluster
    /// uses only the features of its level: see [`level`](crate::level).
    Level(u16), "{}"
}
id! {
    /// The identity of a cluster, together with a generation. Surviving nodes that continue without a majority start a
    /// new incarnation.
    Incarnation(u64), "i{}"
}
id! {
    /// A map (namespace) by its number in the partition table. 0 is the unnamed map that RESP sees.
    MapId(u16), "m{}"
}
id! {
    /// The version of a value: a reading of the partition's hybrid logical clock
    /// ([`Hlc`](crate::hlc::Hlc)), unique and growing within a partition.
    Version(u64), "v{}"
}

/// The number of slots in the key space, as in Redis Cluster.
pub const SLOT_COUNT: u16 = 16_384;
/// Maximum number of partitions of a cluster: one per slot.
pub const PARTITION_COUNT_MAX: u16 = SLOT_COUNT;
/// The default number of partitions of a new cluster.
///
/// It is low enough that the hot data of all partitions stays in the CPU cache, and that writes sent together often
/// share a partition. It is high enough to balance data evenly over about thirty nodes.
pub const PARTITION_COUNT_DEFAULT: u16 = 256;

impl NodeId {
    /// The voter id that this process uses if it doesn't inherit one from its data directory.
    pub fn as_voter(self) -> VoterId {
        VoterId(self.0)
    }
}

impl From<u64> for VoterId {
    fn from(id: u64) -> VoterId {
        VoterId(id)
    }
}

impl VoterId {
    /// The node id of the process that first used this voter id.
    pub fn first_process(self) -> NodeId {
        NodeId(self.0)
    }
}

impl Slot {
    /// The slot of a key: CRC16 (XMODEM) of the key, or of its `{hash tag}`, modulo 16,384.
    ///
    /// The tag is the text between the first `{` and the first `}` after it, if that is not empty (Redis Cluster
    /// specification, "Hash tags"). A cluster stores the keys of its key groups, and those of the databases 1 to 15, in other slots.
    ///
    /// ```
    /// use ringdove_core::ids::Slot;
    /// assert_eq!(Slot::of(b"foo"), Slot(12182));
    /// assert_eq!(Slot::of(b"{user1}.a"), Slot::of(b"{user1}.b"));
    /// ```
    #[inline(never)]
    pub fn of(key: &[u8]) -> Slot {
        Slot::of_plain(key).map_or_else(|| Slot::of_text(hashed_text(key)), |(slot, _)| slot)
    }

    /// The slot of a key without a `{`, and the position of its first colon. Without a colon, that position is not inside the key.
    #[inline(always)]
    pub(crate) fn of_plain(key: &[u8]) -> Option<(Slot, usize)> {
        let Scan { crc, has_brace, colon } = scan(key);
        if has_brace { None } else { Some((Slot(crc % SLOT_COUNT), colon)) }
    }

    /// The slot of a text in which braces have no meaning.
    #[inline(never)]
    pub(crate) fn of_text(text: &[u8]) -> Slot {
        Slot(crc16(text) % SLOT_COUNT)
    }

    /// The partition that holds this slot when there are `count` partitions (a power of two).
    pub fn partition(self, count: u16) -> PartitionId {
        debug_assert!(count.is_power_of_two() && count <= PARTITION_COUNT_MAX);
        PartitionId(self.0 >> (SLOT_COUNT.trailing_zeros() - count.trailing_zeros()))
    }
}

impl PartitionId {
    /// The slots of this partition, first and last, when there are `count` partitions.
    pub fn slots(self, count: u16) -> (Slot, Slot) {
        let width = SLOT_COUNT / count;
        (Slot(self.0 * width), Slot(self.0 * width + (width - 1)))
    }

    /// The index of this partition in per-partition arrays.
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

impl Incarnation {
    /// The first incarnation of a new cluster. The upper 32 bits are the cluster id (29 of them random), and the next
    /// 16 are the generation. The last 16 distinguish equal generations that different survivors started. The value is
    /// below 2⁶³, so that it fits a signed integer in replies, and leaves room for the higher ids of
    /// [clusters that split off](Incarnation::offshoot).
    pub fn first(entropy: u64) -> Incarnation {
        Incarnation((entropy >> 1 | 1 << 62) & !(1 << 61) & !0xFFFF_FFFF)
    }

    /// The next generation of the same cluster, started by `survivor`. Another survivor that is cut off may also start
    /// a generation at the same time; the two incarnations then differ, except in 1 of 65,536 cases.
    pub fn successor(self, survivor: NodeId) -> Incarnation {
        let by = survivor.0.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 48;
        Incarnation((((self.0 >> 16) + 1) << 16) | by)
    }

    /// Whether `node` started this generation, judging by the 16-bit hash of the node id in the incarnation.
    pub fn is_begun_by(self, node: NodeId) -> bool {
        self.0 as u16 == self.successor(node).0 as u16
    }

    /// The incarnation that `survivor` starts on an operator's command. It skips 64 generations, so that it outranks
    /// any incarnations that other nodes may have started automatically in the meantime.
    pub fn decided_by(self, survivor: NodeId) -> Incarnation {
        const GENERATIONS: u64 = 64;
        Incarnation(self.0 + (GENERATIONS << 16)).successor(survivor)
    }

    /// Whether there was another incarnation between `former` and this one.
    pub fn skips_from(self, former: Incarnation) -> bool {
        self.0 >> 16 > (former.0 >> 16) + 1
    }

    /// The first incarnation of the new cluster that `survivor` starts when a majority of the members is lost. Its
    /// cluster id differs from the old one, in case the lost members are still alive, and from the ids that unreachable
    /// survivors choose. These clusters never merge.
    pub fn offshoot(self, survivor: NodeId) -> Incarnation {
        const LINEAGE_MAX: u64 = (1 << 31) - 1;
        let by = self.successor(survivor).0 & 0xFFFF;
        // Clusters formed by 0.1.0 may have ids close to the maximum. The new cluster id must still be higher than the
        // old one.
        let room = (LINEAGE_MAX - (self.0 >> 32)).max(1);
        let lineage = (self.0 >> 32) + 1 + by % room;
        Incarnation(lineage << 32).successor(survivor)
    }

    /// Whether both incarnations have the same cluster id. A node never accepts a table from another cluster.
    pub fn same_lineage(self, other: Incarnation) -> bool {
        self.0 >> 32 == other.0 >> 32
    }
}

impl Epoch {
    /// The epoch after this one.
    pub fn next(self) -> Epoch {
        Epoch(self.0 + 1)
    }
}

impl TableVersion {
    /// The version that the table has after one more Raft entry.
    pub fn next(self) -> TableVersion {
        TableVersion(self.0 + 1)
    }
}

impl Sequence {
    /// A sequence number that is higher than that of any record.
    pub const MAX: Sequence = Sequence(u64::MAX);

    /// The next position.
    pub fn next(self) -> Sequence {
        Sequence(self.0 + 1)
    }
}

/// The part of a key that determines its slot: the text between its first `{` and the next `}`, or the whole key if
/// there is none.
#[inline(never)]
pub fn hashed_text(key: &[u8]) -> &[u8] {
    let tag = key.iter().position(|&byte| byte == b'{').and_then(|open| {
        let rest = &key[open + 1..];
        rest.iter().position(|&byte| byte == b'}').map(|close| &rest[..close])
    });
    tag.filter(|tag| !tag.is_empty()).unwrap_or(key)
}

/// The number of bytes that [`crc16`] processes in one step.
const CRC16_STEP: usize = 8;

/// `CRC16_TABLES[n][b]` is the CRC of the byte `b` with `n` zero bytes after it. Above the CRC, the bit `7 - n` of the third byte says
/// whether `b` is a `{`, and that of the fourth byte whether `b` is a colon.
static CRC16_TABLES: [[u32; 256]; CRC16_STEP] = {
    let mut tables = [[0u32; 256]; CRC16_STEP];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 8 * CRC16_STEP {
            crc = if crc & 0x8000 != 0 { (crc << 1) ^ 0x1021 } else { crc << 1 };
            bit += 1;
            if bit % 8 == 0 {
                let mark: u32 = match byte as u8 {
                    b'{' => 1 << 16,
                    b':' => 1 << 24,
                    _ => 0,
                };
                tables[bit / 8 - 1][byte] = crc as u32 | mark << (CRC16_STEP - bit / 8);
            }
        }
        byte += 1;
    }
    tables
};

/// CRC-16/XMODEM: polynomial 0x1021, initial value 0, no reflection.
fn crc16(bytes: &[u8]) -> u16 {
    scan(bytes).crc
}

/// What one pass over a key finds. Separate searches for the brace and the colon would cost more than the CRC.
struct Scan {
    crc: u16,
    has_brace: bool,
    /// The position of the first colon, or a position after the key.
    colon: usize,
}

/// Eight bytes per step, with table reads that don't depend on each other ("slicing"; Kounavis and Berry, 2005).
#[inline(always)]
fn scan(bytes: &[u8]) -> Scan {
    let tables = &CRC16_TABLES;
    let at = |table: usize, byte: u8| tables[table][usize::from(byte)];
    // Leading zeros do not change the CRC, so the first step is the incomplete one.
    let (mut marks, mut rest): (u32, &[u8]) = (0, bytes);
    while !rest.len().is_multiple_of(CRC16_STEP)
        && let &[byte, ref after @ ..] = rest
    {
        (marks, rest) = (marks ^ at(after.len() % CRC16_STEP, byte), after);
    }
    let mut crc: u16 = marks as u16;
    // The colons of the first step that has any, and the number of bytes from that step on.
    let (mut colons, mut left): (u32, usize) = (marks >> 24, rest.len().wrapping_add(CRC16_STEP));
    while let Some((step, after)) = rest.split_first_chunk::<CRC16_STEP>() {
        let own: u32 = at(7, step[0])
            ^ at(6, step[1])
            ^ at(5, step[2])
            ^ at(4, step[3])
            ^ at(3, step[4])
            ^ at(2, step[5])
            ^ at(1, step[6])
            ^ at(0, step[7]);
        if colons == 0 {
            (colons, left) = (own >> 24, rest.len());
        }
        (crc, marks, rest) = ((own ^ at(7, (crc >> 8) as u8) ^ at(6, crc as u8)) as u16, marks | own, after);
    }
    let colon: usize = bytes.len().wrapping_sub(left).wrapping_add(colons.trailing_zeros() as usize);
    Scan { crc, has_brace: marks & (0xFF << 16) != 0, colon }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc16_matches_the_specification() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
        let bitwise = |bytes: &[u8]| {
            bytes.iter().fold(0u16, |crc, &byte| {
                (0..8).fold(crc ^ u16::from(byte) << 8, |crc, _| {
                    if crc & 0x8000 != 0 { (crc << 1) ^ 0x1021 } else { crc << 1 }
                })
            })
        };
        let bytes: Vec<u8> = (0..100u32).map(|n| (n * n * 31 + 7) as u8).collect();
        for len in 0..bytes.len() {
            assert_eq!(crc16(&bytes[..len]), bitwise(&bytes[..len]), "of {len} bytes");
        }
    }

    #[test]
    fn hash_tags_follow_redis() {
        assert_eq!(Slot::of(b"foo{}{bar}"), Slot(crc16(b"foo{}{bar}") % SLOT_COUNT));
        assert_eq!(Slot::of(b"foo{{bar}}zap"), Slot(crc16(b"{bar") % SLOT_COUNT));
        assert_eq!(Slot::of(b"foo{bar}{zap}"), Slot::of(b"bar"));
    }

    #[test]
    fn incarnations_increase_and_identify_their_founder() {
        let first = Incarnation::first(u64::MAX);
        let (one, other) = (first.successor(NodeId(7)), first.successor(NodeId(8)));
        assert!(first < one && first < other && one != other);
        assert!(one.max(other) < one.min(other).successor(NodeId(9)));
        assert!(one.is_begun_by(NodeId(7)) && !one.is_begun_by(NodeId(8)));
        assert!(first.same_lineage(one.successor(NodeId(8))) && !first.same_lineage(Incarnation::first(3)));
        // A cluster that splits off must get a higher incarnation than the original cluster, even near the maximum.
        // Otherwise no node would accept its partition table.
        let lives =
            [Incarnation::first(7 << 40), Incarnation::first(u64::MAX), Incarnation(0x7FFF_FFF0 << 32)];
        for life in lives {
            let offshoot = life.offshoot(NodeId(7));
            assert!(offshoot > life);
            assert!(offshoot.same_lineage(life.successor(NodeId(8)).offshoot(NodeId(7))));
            assert!(!offshoot.same_lineage(life) && !offshoot.same_lineage(life.offshoot(NodeId(8))));
            assert_eq!(offshoot.0 >> 62, 1);
        }
    }

    #[test]
    fn partitions_cover_all_slots() {
        for bits in 0..=14 {
            let count = 1u16 << bits;
            let mut next = 0;
            for p in 0..count {
                let (first, last) = PartitionId(p).slots(count);
                assert_eq!(first.0, next);
                assert_eq!(first.partition(count), PartitionId(p));
                assert_eq!(last.partition(count), PartitionId(p));
                next = last.0 + 1;
            }
            assert_eq!(next, SLOT_COUNT);
        }
    }
}
