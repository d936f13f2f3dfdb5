//! Checks that a simulation notices each mutant, which is a bug that is deliberately injected into the engine.
//!
//! Each test creates the situation in which one rule matters, so it catches its mutant with any seed. The tests of other
//! mutants are next to the stages that they need. The test `tidy` checks that no mutant lacks a test.

mod disks;
mod membership;
mod replication;
mod requests;

use ringdove_core::mutants::{Mutant, Mutation};
use ringdove_sim::testing::seeds;
use std::panic::UnwindSafe;

/// Checks that a guarantee holds, and that `mutant` breaks it. `holds` runs a simulation with the given seed and
/// mutation, and returns whether the guarantee has held.
pub fn catches(mutant: Mutant, holds: impl Fn(u64, Mutation) -> bool) {
    for seed in seeds(0..6) {
        assert!(holds(seed, Mutation::default()), "seed {seed}: the guarantee is broken without a mutant");
        assert!(!holds(seed, Mutation::of(mutant)), "seed {seed}: {mutant:?} is not caught");
    }
}

/// Checks that a simulation succeeds, and that `mutant` makes it return an error that contains one of the `expected` texts.
pub fn fails_with<T>(
    mutant: Mutant,
    expected: &[&str],
    simulate: impl Fn(u64, Mutation) -> Result<T, String>,
) {
    catches(mutant, |seed, mutation| {
        let Err(error) = simulate(seed, mutation) else { return true };
        assert!(expected.iter().any(|&text| error.contains(text)), "seed {seed}: {error}");
        false
    });
}

/// Checks that a simulation passes, and that `mutant` makes a node stop with this message.
pub fn panics_with(mutant: Mutant, expected: &str, simulate: fn(u64, Mutation)) {
    catches(mutant, |seed, mutation| !panics_with_message(expected, || simulate(seed, mutation)));
}

/// Whether `simulate` panics. A panic must have a message that contains `expected`.
pub fn panics_with_message(expected: &str, simulate: impl FnOnce() + UnwindSafe) -> bool {
    let Err(panic) = std::panic::catch_unwind(simulate) else { return false };
    let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
    assert!(message.is_some_and(|message| message.contains(expected)), "{message:?}");
    true
}
