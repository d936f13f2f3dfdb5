//! Snapshots, from which a learner builds its replica.
//!
//! The primary first attaches the learner, which receives every record from then on. The primary then sends the
//! existing entries in chunks, in hash order, with a limit on the unacknowledged bytes per peer. Finally, the learner
//! compares its entry count and digest with the primary's at the same sequence.
//!
//! The learner keeps any entry that is newer than the one in a chunk. Until the snapshot ends, it also remembers
//! deletes and expiry changes of keys that it does not have yet, so that no chunk restores old data. If a chunk arrives
//! before the records of the writes that it contains, the chunk waits for those records. Otherwise an outdated replica
//! that is brought up to date from this learner could receive writes without their exactly-once replies.
//!
//! - [`source`]: reads a replica as records.
//! - [`base`]: incremental snapshots for learners that have an old replica.
//! - [`sender`]: the primary's side, for each learner.
//! - [`staging`]: the learner's side.

pub mod base;
mod overridden;
pub mod sender;
pub mod source;
pub mod staging;

pub use base::{Fingerprint, Manifest};
pub use sender::SnapshotSender;
pub(super) use source::Reader;
pub use staging::Staging;
