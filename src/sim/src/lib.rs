//! A deterministic simulator. It runs whole clusters of the production engine in virtual time, and one seed determines
//! everything that happens in a run.
//!
//! The modules, from the bottom up:
//! - [`random`] is the only source of randomness. [`network`] simulates links, delay, loss, duplicates and cuts.
//!   [`clock`] and [`disk`] simulate the clocks and the disk of each machine. [`agreed_log`] models the Raft log
//!   (openraft in production), and [`seat`] holds the Raft state of each voter.
//! - [`cluster`] runs the engines, the event queue and virtual time.
//! - [`scenario`] performs one run from a seed, with its parameters ([`terms`]), [`faults`], clients ([`workload`])
//!   and, optionally, a [`rogue`] member that sends invalid messages. [`operations`] simulates supervisors, name
//!   servers and operators. [`branches`] tracks which acknowledged operations each side of a split cluster must keep.
//! - [`partial`] simulates lasting faults that affect only a part of the cluster. [`testing`] has helpers for tests.
//! - [`campaign`] runs many seeds on all cores. [`fleet`] simulates a thousand nodes without data.
//! - [`checks`] verifies the invariants. [`linearizability`] checks whether the history of a key is linearizable.

pub mod agreed_log;
#[cfg(test)]
mod blocking_tests;
pub mod branches;
pub mod campaign;
pub mod checks;
pub mod clock;
pub mod cluster;
#[cfg(test)]
mod collection_tests;
#[cfg(test)]
mod continuing_tests;
#[cfg(test)]
mod copy_count_tests;
mod counts;
#[cfg(test)]
mod database_tests;
pub mod disk;
#[cfg(test)]
mod disk_tests;
#[cfg(test)]
mod eviction_tests;
#[cfg(test)]
mod expiring_field_tests;
pub mod faults;
pub mod fleet;
#[cfg(test)]
mod forming_tests;
#[cfg(test)]
mod forwarding_tests;
#[cfg(test)]
mod joining_tests;
#[cfg(test)]
mod lease_tests;
#[cfg(test)]
mod leave_tests;
#[cfg(test)]
mod level_tests;
pub mod linearizability;
#[cfg(test)]
mod long_value_tests;
#[cfg(test)]
mod loss_tests;
#[cfg(test)]
mod model_tests;
pub mod network;
#[cfg(test)]
mod notifying_tests;
#[cfg(test)]
mod offline_tests;
#[cfg(test)]
mod operation_tests;
pub mod operations;
#[cfg(test)]
mod pair_tests;
pub mod partial;
#[cfg(test)]
mod pause_tests;
#[cfg(test)]
mod pop_tests;
#[cfg(test)]
mod publishing_tests;
pub mod random;
#[cfg(test)]
mod recovery_tests;
#[cfg(test)]
mod refusal_tests;
pub mod rogue;
pub mod scenario;
pub mod seat;
#[cfg(test)]
mod sharing_tests;
#[cfg(test)]
mod split_tests;
#[cfg(test)]
mod stand_in_tests;
#[cfg(test)]
mod stop_tests;
pub mod terms;
pub mod testing;
#[cfg(test)]
mod time_tests;
#[cfg(test)]
mod transaction_tests;
#[cfg(test)]
mod voter_tests;
pub mod workload;
