//! Tests of the simulator's own parts. As unit tests, they would compile the simulator a second time.

mod branches;
mod campaign;
mod capacity;
mod clock;
mod cluster;
mod evictions;
mod fleet;
mod linearizability;
mod network;
mod pauses;
mod serializability;
