//! Checks that the simulator detects each mutant, which is a bug that is deliberately injected into the
//! engine.
//!
//! `cargo test --features mutants --test mutants -- --nocapture --include-ignored` prints which seed and which check
//! caught each.

use ringdove_core::mutants::{Mutant, Mutation};
use ringdove_sim::campaign::Campaign;

#[test]
fn every_mutant_is_caught() {
    all_are_caught(&Mutant::ALL, &Campaign { seeds: 2_000, ..Campaign::default() });
}

#[test]
#[ignore = "it takes several minutes; the long run of CI includes it"]
fn random_outages_catch_their_mutants() {
    all_are_caught(
        &Mutant::OF_OUTAGES,
        &Campaign { seeds: 10_000, only_outages: true, ..Campaign::default() },
    );
}

/// Checks that each mutant violates a guarantee in at least one seed of the campaign.
fn all_are_caught(mutants: &[Mutant], campaign: &Campaign) {
    println!("{:<18} {:>5}  caught by", "mutant", "seed");
    let mut missed = Vec::new();
    for &mutant in mutants {
        let mutation = Mutation::of(mutant);
        let report = Campaign { mutation, first_only: true, twice_every: 0, ..*campaign }.run();
        match report.broken.first() {
            Some(broken) => {
                let violation = broken.violation.to_string();
                let shown = violation.lines().next().unwrap_or_default();
                println!("{:<18} {:>5}  {shown:.150}", format!("{mutant:?}"), broken.scenario.seed);
            }
            None => {
                println!("{:<18} {:>5}  nothing", format!("{mutant:?}"), "-");
                missed.push(mutant);
            }
        }
    }
    assert!(missed.is_empty(), "not caught within {} seeds: {missed:?}", campaign.seeds);
}
