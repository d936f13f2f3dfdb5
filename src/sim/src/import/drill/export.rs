//! The drill of an export, whose source keeps replacing, changing, copying and renaming large values.
//!
//! The export's mirror must equal each cut that it reaches, through failovers, restarts and broken links. It must equal the source
//! once the writes have ended.

use super::{Drill, DrillCounts};
use crate::checks::Violation;
use crate::clock::Clock;
use crate::cluster::{Blackout, NodeSpec};
use crate::import::contents::Contents;
use crate::import::mirror::Mirror;
use crate::random::Random;
use crate::testing::{SECOND_US, whole};
use ringdove_core::mutants::Mutation;
use std::rc::Rc;

/// The number of writes.
const WRITES: u64 = 300;

/// A write to one of a few keys, of which some share a slot. Most of its values are large enough for a stub.
fn any_write(random: &mut Random) -> String {
    let tag: u64 = random.below(2);
    let [key, other] = [(); 2].map(|()| format!("{{{tag}}}{}", random.below(3)));
    let len: u64 = if random.per_million(700_000) { random.between(9_000, 20_000) } else { 1 };
    let value: String = format!("{:08}", random.below(1 << 20)).repeat(len as usize);
    match random.below(20) {
        0..7 => format!("SET {key} {value}"),
        7 | 8 => format!("HSET {key} f{} {value}", random.below(4)),
        9 | 10 => {
            format!("EVAL redis.call('DEL',KEYS[1]);redis.call('HSET',KEYS[1],'f',ARGV[1]) 1 {key} {value}")
        }
        11 => format!("RPUSH {key} {value}"),
        12 => format!("SETRANGE {key} {} {value}", random.below(100_000)),
        13 | 14 => format!("RENAME {key} {other}"),
        15 => format!("COPY {key} {other} REPLACE"),
        16 => format!("PEXPIRE {key} {}", random.between(1, 2_000)),
        17 => format!("RENAME {key} {{{}}}0", 1 - tag),
        _ => format!("DEL {key}"),
    }
}

pub(super) fn run(seed: u64, mutation: Mutation) -> Result<DrillCounts, Violation> {
    let mut drill = Drill::new(seed, mutation);
    let rate: u64 = drill.random.between(200_000, 1_000_000);
    // A further observer that needs whole records changes what the backlogs keep.
    if drill.random.per_million(200_000) {
        drill.import.start();
    }
    drill.limit_observers(rate);
    let mirror: Rc<Mirror> = drill.import.start_export();
    for written in 0..WRITES {
        let command: String = any_write(&mut drill.random);
        drill.client.send(&mut drill.source, &mut drill.random, &command);
        drill.client.write(&mut drill.source, &mut drill.random);
        drill.turn()?;
        // An export gives up if its first contact fails.
        if written > WRITES / 5 {
            drill.disturb_export(&mirror)?;
            drill.limit_observers(rate);
        }
    }
    let cuts: u64 = mirror.cuts.get();
    drill.wait("an export catches up", |drill| {
        (mirror.cuts.get() > cuts && Contents::of(&drill.source)?.digest() == mirror.digest()).then_some(())
    })?;
    Ok(DrillCounts { exported_cuts: mirror.cuts.get(), ..drill.counts() })
}

impl Drill {
    fn limit_observers(&mut self, bytes_per_s: u64) {
        for node in self.source.live() {
            self.source.input(node, |engine, now| {
                engine.admin(now).configure(|config| config.observer_bytes_per_s = bytes_per_s)
            });
        }
    }

    fn disturb_export(&mut self, mirror: &Mirror) -> Result<(), Violation> {
        match self.random.below(2 * WRITES) {
            0 if whole(&self.source) => self.source.restart_after(Blackout::Kill),
            1 => {
                self.import.is_cut_off = true;
                self.write_for(SECOND_US)?;
                self.import.is_cut_off = false;
            }
            2 | 3 => mirror.is_finishing.set(!mirror.is_finishing.get()),
            4..8 if whole(&self.source) && self.source.live().len() == 3 => {
                let node = self.source.live()[self.random.below(3) as usize];
                let machine: u16 = self.source.nodes[&node].disk.expect("the nodes of a drill have disks");
                self.source.crash(node);
                self.write_for(8 * SECOND_US)?;
                self.source.start_on(NodeSpec { machine, weight: 100, clock: Clock::TRUE });
            }
            _ => {}
        }
        Ok(())
    }
}
