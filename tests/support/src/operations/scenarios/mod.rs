//! All scenarios.

mod changes;
mod clocks;
mod isolation;
mod neighbours;
mod reach;
mod recovery;
mod resources;
mod starting;
mod stopping;

use crate::fake_clock;
use crate::faults::rows::{self, Row};
use crate::network::Need;
use crate::network::namespaces::Namespaces;
use std::time::Duration;

const PLAIN: Row = Row { nodes: 0, hosts: 3, network: Need::Any, ..rows::PLAIN };
/// A scenario with a hosts file for each node, which requires network namespaces.
const NAMES: Row = Row { missing: || Namespaces::make(1).err(), ..PLAIN };
/// A scenario with shifted wall clocks.
const CLOCKS: Row = Row {
    missing: || fake_clock::library().is_none().then(|| "libfaketime is not installed".to_owned()),
    ..PLAIN
};

/// All scenarios, by subject.
pub fn all() -> impl Iterator<Item = &'static Row> {
    let groups = [
        starting::SCENARIOS,
        recovery::SCENARIOS,
        isolation::SCENARIOS,
        stopping::SCENARIOS,
        reach::SCENARIOS,
        resources::SCENARIOS,
        clocks::SCENARIOS,
        neighbours::SCENARIOS,
        changes::SCENARIOS,
    ];
    groups.into_iter().flatten()
}

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

const fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}
