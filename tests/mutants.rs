//! Checks that the simulator detects each mutant, which is a bug that is deliberately injected into the
//! engine.
//!
//! `cargo test --test mutants -- --nocapture --include-ignored` prints which seed and which check
//! caught each.
#![cfg(any(debug_assertions, feature = "mutants"))]

use ringdove_core::mutants::{Mutant, Mutation};
use ringdove_sim::campaign::Campaign;
use std::collections::BTreeSet;

/// With the system allocator, the simulation would spend a tenth of its time on allocation.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Mutants that only a high seed detects, each with that seed. Trying the seed first saves minutes. If a change to the
/// simulation makes the seed miss its mutant, the test searches all seeds, and prints the new seed for this list.
const KNOWN_SEEDS: [(Mutant, u64); 15] = [
    (Mutant::CommitWhileFrozen, 500),
    (Mutant::RepeatOvertaken, 132),
    (Mutant::DeliverUncommitted, 14),
    (Mutant::ReplicaReadsUncommitted, 19),
    (Mutant::ForgetDecisionEarly, 11),
    (Mutant::CountStaleAcks, 267),
    (Mutant::RaiseUnasked, 153),
    (Mutant::PromoteLowest, 19),
    (Mutant::CountMembersForVoters, 9),
    (Mutant::RelyOnLeavers, 8),
    (Mutant::ScriptOnOldTable, 11),
    (Mutant::ReplyUnsynced, 29),
    (Mutant::KeepEmptyCluster, 21),
    (Mutant::GiveWayWithData, 13),
    (Mutant::StandInForgets, 64),
];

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
    let (mut missed, mut catching) = (Vec::new(), BTreeSet::new());
    for &mutant in mutants {
        let mutation = Mutation::of(mutant);
        let search = Campaign { mutation, first_only: true, twice_every: 0, ..*campaign };
        let report = KNOWN_SEEDS
            .iter()
            .filter(|&&(known, _)| known == mutant)
            .map(|&(_, start)| Campaign { start, seeds: 1, ..search }.run())
            .find(|report| !report.broken.is_empty())
            .unwrap_or_else(|| search.run());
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
