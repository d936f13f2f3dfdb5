//! The controller in a tiny virtual cluster: one test per rule, and random histories.

pub(super) mod cluster;
mod random;
mod reserve;
mod rules;
mod small;
