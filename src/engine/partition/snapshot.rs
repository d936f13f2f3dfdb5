//! Snapshots: how a learner receives its copy.
//!
//! The primary attaches the learner, which receives every record from then on. Then it sends the
//! entries in the order of their hashes, in chunks, with a limit of unacknowledged bytes per peer. At
//! the end the learner compares count and digest at one sequence.
//!
//! The learner keeps what is newer than a chunk's entry. Until the snapshot ends it remembers deletes
//! and expiry changes of keys that it doesn't have yet, so that no chunk brings old data back. A chunk
//! that arrives before the records of its writes waits for them: otherwise an eligible replica that is
//! completed from this learner could get writes without their exactly-once replies.
//!
//! - [`source`]: reads a copy as records.
//! - [`base`]: for learners that have an old copy.
//! - [`sending`]: the primary's side, for each learner.
//! - [`staging`]: the learner's side.

pub mod base;
mod overridden;
pub mod sending;
pub mod source;
pub mod staging;

pub use sending::Sending;
pub(super) use source::Reader;
pub use staging::Staging;
