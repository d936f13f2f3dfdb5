//! The import of a random run: its standby, its faults, and the operator who restarts it.

use super::Import;
use crate::checks::Violation;
use crate::cluster::Cluster;
use crate::random::Random;
use crate::testing::{self, SECOND_US};
use ringdove_core::ids::NodeId;
use ringdove_core::mutants::Mutation;
use ringdove_core::table::{ClusterSettings, Survival};
use ringdove_observer::Error;

/// An import that follows the cluster of a random run, with faults of its own.
pub(crate) struct RandomImport {
    pub import: Import,
    random: Random,
    /// Whether the source may lose writes, and say so.
    expects_loss: bool,
    next_fault_us: u64,
    /// When the final switch was first asked for.
    pub switch_began_us: Option<u64>,
}

impl RandomImport {
    pub fn new(seed: u64, mutation: Mutation, expects_loss: bool) -> RandomImport {
        let mut random = Random::new(seed ^ 0x0B5E);
        let (partitions, nodes): (u16, usize) =
            (1 << random.below(6), if random.per_million(300_000) { 3 } else { 1 });
        let settings = ClusterSettings { partitions, replicas: 2, min_copies: 1, survival: Survival::Auto };
        let mut import = Import::new(seed, testing::formed(random.next(), settings, nodes).0, mutation);
        (import.delay_us, import.has_witnesses) = (random.pick(&[200, 2_000, 50_000]).unwrap_or(200), true);
        import.kills_per_million = random.pick(&[0, 2_000, 20_000]).unwrap_or(0);
        import.start();
        RandomImport { import, random, expects_loss, next_fault_us: 0, switch_began_us: None }
    }

    /// Restarts an import that has ended, as an operator would, and injects a fault now and then if `has_faults`.
    pub fn supervise(&mut self, source: &mut Cluster, has_faults: bool) -> Result<(), Violation> {
        let (import, now_us) = (&mut self.import, source.now().mono_us);
        if import.take_opened().is_some() {
            import.options.replaces = true;
            import.start();
        }
        match import.ending() {
            None | Some(Ok(_)) => {}
            Some(Err(Error::Unavailable(_))) => import.start(),
            Some(Err(Error::Lost)) if self.expects_loss => {
                import.may_lose = true;
                import.kill();
                import.promote();
            }
            Some(Err(Error::Failed(why)))
                if self.expects_loss && why.contains("standby of another cluster") =>
            {
                (import.may_lose, import.options.replaces) = (true, true);
                import.start();
            }
            // The import was killed after it had opened the standby.
            Some(Err(_)) if self.switch_began_us.is_some() && !import.is_standby() => {}
            Some(Err(error)) => {
                return Err(Violation {
                    invariant: "an import continues",
                    detail: error.to_string(),
                    at_us: now_us,
                });
            }
        }
        if !has_faults {
            let kills: bool = self.switch_began_us.is_some_and(|began_us| now_us < began_us + 3 * SECOND_US);
            (import.is_cut_off, import.kills_per_million, import.has_witnesses) =
                (false, if kills { 30_000 } else { 0 }, false);
        } else if now_us >= self.next_fault_us {
            self.next_fault_us = now_us + self.random.below(10 * SECOND_US);
            import.is_cut_off = self.random.per_million(150_000);
            if self.random.per_million(100_000) {
                import.abandon_a_switch(source);
            }
            let live: Vec<NodeId> = import.target.live();
            if live.len() == 3 && testing::whole(&import.target) && self.random.per_million(300_000) {
                import.target.crash(live[self.random.below(3) as usize]);
                import.target.start();
            }
        }
        import.step(source)
    }
}
