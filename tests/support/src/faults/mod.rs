//! Injects faults into a cluster of real processes while clients use it.
//!
//! `rows` is the table of fault tests. To run a test, a [`Stage`](stage::Stage) starts the nodes on
//! their hosts, starts the clients (`loads`), injects the fault, and waits until the cluster has recovered. It
//! then passes the clients' requests and replies (`history`) to the `checks`. The result is a
//! [`Report`](report::Report), which `timeline` draws as a chart. `keys` writes data before a fault, and knows
//! which partitions may have lost theirs. The same stage runs the scenarios of [`operations`](crate::operations).
//!
//! Processes, namespaces and relays are cleaned up when their owners are dropped, even after a panic.

pub mod checks;
pub mod history;
pub mod keys;
pub mod loads;
pub mod report;
pub mod rows;
pub mod stage;
pub mod timeline;
pub mod upgrade;
