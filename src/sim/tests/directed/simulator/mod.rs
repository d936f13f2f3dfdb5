//! Tests of the simulator's own parts. As unit tests, they would compile the simulator a second time.

mod branches;
mod capacity;
mod clock;
mod cluster;
mod fleet;
mod linearizability;
mod serializability;
