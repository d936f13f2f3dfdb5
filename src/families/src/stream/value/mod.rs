//! Streams. A stream is one collection that is ordered by name, and all its state is elements. Replication, snapshots
//! and the journal therefore treat a stream like any other collection.
//!
//! | name (bytes in hexadecimal) | value |
//! |---|---|
//! | `00` | the [`Header`], which also keeps an empty stream alive |
//! | `01` number | a list of field names that entries share |
//! | `02` group name | a [`Group`] |
//! | `03` group | empty: reserves the group's number |
//! | `03` group `00` consumer name | a [`Consumer`] |
//! | `03` group `01` ID | a [`Pending`] entry |
//! | `03` group `02` consumer ID | empty: the index of pending entries by consumer |
//! | `03` group `03` time ID | empty: the index of pending entries by delivery time |
//! | `03` group `04` consumer | the consumer's name |
//! | ID, whose first byte is `10` to `18` | an [`Entry`] |
//!
//! In this table, "group" and "consumer" are numbers of four bytes. Entries come last, where appending fills each leaf
//! completely. [`Stream`] reads a stream, [`Update`] encodes changes to a stream, and [`load_parts`] restores a stream.
//!
//! Recovery from a delta merges two replicas element by element, which may leave parts of a write that was never
//! acknowledged. Readers therefore assume nothing about how elements relate: a pending entry overrules both indexes,
//! and decoding accepts any bytes.

mod block;
mod entry;
mod id;
mod names;
mod rdb;
mod read;
mod state;
#[cfg(test)]
mod tests;
mod update;
mod varint;

pub use block::LastBlock;
pub use entry::Entry;
pub use id::StreamId;
pub(super) use rdb::RDB;
pub use rdb::load_parts;
pub use read::Stream;
pub use state::{Consumer, ConsumerId, Group, GroupId, Header, Pending};
pub use update::Update;
