//! Levels: the features that all members of a cluster support, though their builds differ.
//!
//! A build states in its hello which levels it supports. A node sends each peer only messages that the peer can read.
//! The partition table, the Raft log and the partitions follow the level of the cluster, which the partition table
//! holds. The Raft leader raises it once every member supports the next one (`node/raising.rs`). It never falls.

use crate::ids::Level;

impl Level {
    /// The level of the first released build, and the oldest that this one supports.
    pub const FIRST: Level = Level(2);
    /// The newest level that this build supports. Raise it when the messages between nodes first change after a
    /// release; a test detects such changes.
    pub const NEWEST: Level = Level(4);
    /// From this level on, nodes ask each other for the time.
    pub const TIME: Level = Level(3);
    /// From this level on, databases other than 0 exist.
    pub const DATABASES: Level = Level(3);
    /// From this level on, nodes answer Olric's clients.
    pub const OLRIC: Level = Level(3);
    /// From this level on, voters with a data directory keep their Raft log on disk.
    pub const DURABLE: Level = Level(4);
    /// From this level on, a learner that is attached again keeps its records, or asks for its snapshot at once.
    pub const STAND_INS: Level = Level(4);

    /// The next level.
    pub fn next(self) -> Level {
        Level(self.0 + 1)
    }

    /// The error message, with the remedy, for a build that only supports levels up to `level_max` and so can't join a
    /// cluster at level `self`.
    pub fn outdates(self, level_max: Level) -> String {
        let version = |level: Level| match level.0 {
            ..=2 => "0.1.0",
            3 => "0.1.1 or later",
            4 => "0.2.0 or later",
            _ => "a later version",
        };
        format!(
            "the cluster is at level {self} (ringdove {}), one of its nodes supports level {level_max} at most (ringdove \
             {}): install the others' version there",
            version(self),
            version(level_max),
        )
    }
}
