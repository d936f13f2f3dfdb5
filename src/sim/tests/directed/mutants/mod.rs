//! Checks that a simulation notices each mutant, which is a bug that is deliberately injected into the engine.
//!
//! Each test creates the situation in which one rule matters, so it catches its mutant with any seed. The tests of other
//! mutants are next to the stages that they need. The test `tidy` checks that no mutant lacks a test.
#![cfg(any(debug_assertions, feature = "mutants"))]

mod disks;
mod membership;
mod replication;
mod requests;

use ringdove_core::mutants::{Mutant, Mutation};
use ringdove_sim::testing::seeds;

/// Checks that a guarantee holds, and that `mutant` breaks it. `holds` runs a simulation with the given seed and
/// mutation, and returns whether the guarantee has held.
pub fn catches(mutant: Mutant, holds: impl Fn(u64, Mutation) -> bool) {
    for seed in seeds(0..6) {
        assert!(holds(seed, Mutation::default()), "seed {seed}: the guarantee is broken without a mutant");
        assert!(!holds(seed, Mutation::of(mutant)), "seed {seed}: {mutant:?} is not caught");
    }
}
