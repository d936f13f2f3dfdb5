//! Checks that random simulations detect mutants, which are bugs that are deliberately injected into the engine. This
//! measures the strength of the random faults and of the checks. Each mutant also has a directed simulation.
//!
//! The search takes long, so it belongs to the long run. `cargo test --test mutants -- --nocapture` prints which seed and
//! which check caught each mutant.
#![cfg(any(debug_assertions, feature = "mutants"))]

use ringdove_core::mutants::{Mutant, Mutation};
use ringdove_sim::campaign::Campaign;
use std::collections::BTreeSet;

/// With the system allocator, the simulation would spend a tenth of its time on allocation.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `RINGDOVE_PART=2/4` selects the second quarter of the mutants.
#[test]
fn random_seeds_catch_their_mutants() {
    let part = std::env::var("RINGDOVE_PART").unwrap_or("1/1".to_owned());
    let (number, count) = part.split_once('/').expect("a part such as 2/4");
    let [number, count] = [number, count].map(|text| text.parse::<usize>().expect("a number"));
    let mutants: Vec<Mutant> = Mutant::ALL.into_iter().skip(number - 1).step_by(count).collect();
    all_are_caught(&mutants, &Campaign { seeds: 3_000, ..Campaign::default() });
}

#[test]
fn random_outages_catch_their_mutants() {
    all_are_caught(
        &Mutant::OF_OUTAGES,
        &Campaign { seeds: 15_000, only_outages: true, ..Campaign::default() },
    );
}

#[test]
fn random_drills_catch_their_mutants() {
    all_are_caught(
        &[Mutant::IgnoreBranches, Mutant::SkipComparison],
        &Campaign { seeds: 500, only_drills: true, ..Campaign::default() },
    );
}

/// Checks that each mutant violates a guarantee in at least one seed of the campaign.
fn all_are_caught(mutants: &[Mutant], campaign: &Campaign) {
    println!("{:<18} {:>5}  caught by", "mutant", "seed");
    let (mut missed, mut catching) = (Vec::new(), BTreeSet::new());
    for &mutant in mutants {
        let mutation = Mutation::of(mutant);
        let search = Campaign { mutation, first_only: true, twice_every: 0, ..*campaign };
        let report = search.run();
        match report.broken.first() {
            Some(broken) => {
                let violation = broken.violation.to_string();
                let shown = violation.lines().next().unwrap_or_default();
                println!("{:<18} {:>5}  {shown:.150}", format!("{mutant:?}"), broken.scenario.seed);
                catching.insert(broken.scenario.seed);
            }
            None => {
                println!("{:<18} {:>5}  nothing", format!("{mutant:?}"), "-");
                missed.push(mutant);
            }
        }
    }
    assert!(missed.is_empty(), "not caught within {} seeds: {missed:?}", campaign.seeds);
    for start in catching {
        let report = Campaign { start, seeds: 1, twice_every: 0, ..*campaign }.run();
        assert!(
            report.broken.is_empty(),
            "seed {start} proves nothing, because it also fails without a mutant"
        );
    }
}
