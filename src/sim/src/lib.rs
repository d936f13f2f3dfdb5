//! A deterministic simulator. It runs whole clusters of the production engine in virtual time, and one seed determines
//! everything that happens in a run.
//!
//! The modules, from the bottom up:
//! - [`random`] is the only source of randomness. [`network`] simulates links, delay, loss and cuts.
//!   [`clock`] and [`disk`] simulate the clocks and the disk of each machine. [`raft_log`] models the Raft log
//!   (openraft in production), and [`raft_voter`] holds the Raft state of each voter.
//! - [`cluster`] runs the engines, the event queue and virtual time.
//! - [`scenario`] performs one run from a seed, with its parameters ([`terms`]), [`faults`], clients ([`workload`])
//!   and, optionally, a [`rogue`] member that sends invalid messages. [`operations`] simulates supervisors, name
//!   servers and operators. [`branches`] tracks which acknowledged operations each side of a split cluster must keep.
//! - [`capacity`] simulates routine work on clusters that are nearly full.
//! - [`import`] makes a second cluster the standby of the first, and checks its cuts.
//! - [`testing`] has helpers for tests, and [`tally`] counts their work.
//! - [`campaign`] runs many seeds on all cores. [`fleet`] simulates a thousand nodes without data. [`trace`] adds the
//!   virtual time to log lines.
//! - [`checks`] verifies the invariants. [`linearizability`] checks whether the history of a key is linearizable, and
//!   [`serializability`] whether a history of transactions is strictly serializable. [`evictions`] tells
//!   the checkers which keys a cache has deleted, and [`cases`] counts what each checker has judged.
//! - [`lone_node`] runs engines outside a simulation, to measure the cost of a command.
//!
//! Start with [`cluster`]. The directed tests in `tests/directed` show how to use it.
#![forbid(unsafe_code)]
#![deny(missing_docs)]

pub mod branches;
pub mod campaign;
pub mod capacity;
pub mod cases;
pub mod checks;
pub mod clock;
pub mod cluster;
pub mod disk;
pub mod evictions;
pub mod faults;
pub mod fleet;
pub mod import;
pub mod linearizability;
pub mod lone_node;
pub mod network;
pub mod operations;
pub mod raft_log;
pub mod raft_voter;
pub mod random;
pub mod rogue;
pub mod scenario;
pub mod serializability;
pub mod tally;
pub mod terms;
pub mod testing;
pub mod trace;
pub mod workload;
