//! The logic of a ringdove node: replication, failover, membership and recovery, as a state machine without I/O.
//!
//! Start with [`interface`]. Its [`Engine`](interface::Engine) receives every event through a method call, and returns
//! the resulting work as [`Output`](node::Output) values. The server and the simulator both drive this one type.
//!
//! Each module uses only the modules that precede it in this table, and the test `tidy` checks that.
//!
//! | module | contents |
//! |---|---|
//! | [`stats`] | Counters |
//! | [`journal`] | The format of the data directory |
//! | [`config`] | Limits and timeouts |
//! | [`membership`] | Gossip |
//! | [`controller`] | The decisions of the Raft leader |
//! | [`waiting`] | The operations that have not run yet, and the receivers of replies |
//! | [`message`] | The messages between nodes |
//! | [`peers`] | Links, batches and leases |
//! | [`context`] | What a partition knows of its node, and the outbox through which it answers |
//! | [`partition`] | Executing and replicating operations |
//! | [`lane`] | Groups of partitions, with their expiry and eviction |
//! | [`persistence`] | The compaction and the replay of the journal |
//! | [`router`] | Forwarded operations |
//! | [`node`] | Everything that concerns the whole process |
//! | [`interface`] | The engine, which passes each input to the node or to a lane |
//!
//! **Architecture Invariant:** this crate uses no Tokio, sockets, clocks, threads, locks or global random number
//! generators. It receives time and entropy as arguments, and returns its results as values.
#![forbid(unsafe_code)]
#![deny(missing_docs)]

pub mod config;
pub mod context;
pub mod controller;
pub mod interface;
pub mod journal;
pub mod lane;
pub mod membership;
pub mod message;
pub mod node;
pub mod partition;
pub mod peers;
pub mod persistence;
pub mod router;
pub mod stats;
pub mod waiting;
