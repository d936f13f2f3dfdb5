//! Tests what operators and service managers do to a cluster, such as starting, restarting and stopping
//! nodes. The nodes use the same command lines as in real installations.
//!
//! A *scenario* (`scenarios`) is a sequence of such actions with an expected result. A
//! [`Trial`](trial::Trial) runs a scenario once: it starts the nodes, `keys` writes data before the
//! faults, and `clients` sends requests during the faults. `results` saves the outcome of each run to a file.

pub mod allowance;
pub mod clients;
pub mod keys;
pub mod results;
pub mod scenarios;
pub mod side_by_side;
pub mod trial;
