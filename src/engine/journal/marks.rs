//! Marks: how far the history of a data directory reaches.
//!
//! A directory can't tell by itself whether it was set back to a backup. So each node tells the others how far its journal has
//! come ([`Progress`]), together with the records and acknowledgements that it sends, and they write that to their own
//! journals ([`PeerNote`]). A node that starts again announces what its directory has ([`Standing`]). If that is less than any
//! peer has noted, the directory is *stale*: neither its vote nor its replicas count.

use super::Position;
use crate::engine::ids::{NodeId, VoterId};
use serde::{Deserialize, Serialize};

/// A point in the history of a data directory. Later points compare as greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mark {
    /// The number of the process, counted by the directory. Positions alone would repeat after a power cut.
    pub run: u32,
    /// A position in the journal.
    pub position: u64,
}

impl Mark {
    /// The point that a process has reached at a position of its journal.
    pub fn at(run: u32, position: Position) -> Mark {
        Mark { run, position: position.0 }
    }
}

/// How far the journal of a running node has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The journal has everything before this mark as long as the machine keeps running.
    pub written: Mark,
    /// The journal has everything before this mark after a power cut, too.
    pub synced: Mark,
}

/// What a data directory had when its node was last in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// The end of its journal.
    pub mark: Mark,
    /// Whether it claims to have everything that was written; after a power cut it only has what was synced.
    pub is_whole: bool,
}

impl Standing {
    /// Whether the directory lacks something that it had reported.
    pub fn lacks(&self, reported: &Progress) -> bool {
        self.mark < if self.is_whole { reported.written } else { reported.synced }
    }
}

/// What a node writes to its journal about its own directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnNote {
    /// The voter id of the directory.
    pub voter: VoterId,
    /// The number of the process that writes.
    pub run: u32,
    /// How many changes the Raft log of this voter id has synced. A log file with fewer is older than the journal.
    pub log_writes: u64,
    /// The standing that the process started with, until it is in its cluster and a peer has checked the directory. So the
    /// directory keeps its standing, however often the node is started without a peer.
    pub waits_with: Option<Standing>,
    /// Whether a peer has found the directory stale.
    pub is_stale: bool,
}

/// What a node writes to its journal about another node's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerNote {
    /// The voter id of the directory.
    pub voter: VoterId,
    /// The process that has reported.
    pub process: NodeId,
    /// Its latest report.
    pub progress: Progress,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_power_cut_excuses_only_what_was_not_synced() {
        let mark = |run, position| Mark { run, position };
        let reported = Progress { written: mark(3, 900), synced: mark(3, 500) };
        for (has, is_whole, lacks) in [
            (mark(3, 900), true, false),
            (mark(3, 899), true, true),
            (mark(3, 500), false, false),
            (mark(3, 499), false, true),
            (mark(2, 5_000), false, true),
            (mark(4, 600), true, false),
        ] {
            assert_eq!(Standing { mark: has, is_whole }.lacks(&reported), lacks, "{has:?} {is_whole}");
        }
    }
}
