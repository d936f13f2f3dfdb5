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

use super::trial::{Done, Trial};
use crate::fake_clock;
use crate::network::Need;
use crate::network::namespaces::Namespaces;
use std::time::Duration;

/// The requirements of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    Nothing,
    /// Links that can be cut.
    Cuts,
    /// A separate hosts file for each node, which requires network namespaces.
    Names,
    /// Shifted wall clocks, which require libfaketime.
    Clocks,
}

impl Needs {
    /// The kind of network.
    pub fn network(self) -> Need {
        match self {
            Needs::Nothing | Needs::Names | Needs::Clocks => Need::Any,
            Needs::Cuts => Need::Cuts,
        }
    }
}

impl Needs {
    /// The requirement that this machine doesn't meet, if any.
    pub fn missing(self) -> Option<String> {
        match self {
            Needs::Nothing | Needs::Cuts => None,
            Needs::Names => Namespaces::make(1).err(),
            Needs::Clocks => {
                fake_clock::library().is_none().then(|| "libfaketime is not installed".to_owned())
            }
        }
    }
}

/// A sequence of steps and the result that is expected of it.
pub struct Scenario {
    /// The name that selects this scenario on the command line.
    pub name: &'static str,
    pub title: &'static str,
    pub hosts: usize,
    pub needs: Needs,
    pub act: fn(&mut Trial) -> Done,
}

const PLAIN: Scenario = Scenario { name: "", title: "", hosts: 3, needs: Needs::Nothing, act: |_| Ok(()) };

/// All scenarios, by subject.
pub fn all() -> impl Iterator<Item = &'static Scenario> {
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
