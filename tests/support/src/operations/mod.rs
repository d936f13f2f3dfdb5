//! Tests what operators and service managers do to a cluster, such as starting, restarting and stopping
//! nodes. The nodes use the same command lines as in real installations.
//!
//! A *scenario* (`scenarios`) is a sequence of such actions with an expected result. The
//! [`Stage`](crate::faults::stage::Stage) of the fault tests runs it and checks it, and `steps` adds the operator's actions to
//! that stage. `results` saves the outcome of each run to a file.

pub mod allowance;
pub mod results;
pub mod scenarios;
pub mod side_by_side;
pub mod steps;
