//! Compares the CPU time of commands on values of an ordinary size with that of Valkey.
//!
//! One node runs beside one Valkey. Both hold many copies of the values, each under a hash tag of its own, and a client runs each
//! case on those copies with 16 commands in flight.

use super::side::{Side, Turn};
use super::{Case, PIPELINE_US, ROUNDS};
use crate::bench::Failure;
use std::path::Path;

/// The number of copies of each value.
const COPIES: usize = 1_024;
/// The number of commands in flight.
const DEPTH: usize = 16;

/// A node and a Valkey with the same values.
pub struct Servers {
    sides: [Side; 2],
    prefixes: Vec<String>,
    /// The names of the values that the servers hold.
    values: String,
}

impl Servers {
    /// Starts the servers. Their values will have `len` elements.
    pub fn start(valkey: &Path, len: usize) -> Result<Servers, Failure> {
        let mut sides: [Side; 2] = [Side::single(len)?, Side::valkey(valkey, len)?];
        sides.iter_mut().for_each(|side| side.depth = DEPTH);
        let prefixes: Vec<String> = (0..COPIES).map(|copy| format!("{{{copy}}}")).collect();
        Ok(Servers { sides, prefixes, values: String::new() })
    }

    /// Returns the CPU time per command of ringdove and of Valkey, in microseconds.
    pub fn measure(&mut self, case: &Case<'_>) -> Result<[f64; 2], Failure> {
        let Servers { sides, prefixes, values } = self;
        if values != case.values {
            sides.iter_mut().try_for_each(|side| side.fill(case.values, prefixes))?;
            case.values.clone_into(values);
        }
        let turns = |number: usize, count: usize| -> Vec<Turn<'_>> {
            prefixes[..count].iter().map(|prefix| Turn { number, prefix }).collect()
        };
        let first =
            [sides[0].run(case, &turns(1, DEPTH), true)?, sides[1].run(case, &turns(1, DEPTH), true)?];
        let slowest_us: f64 = first.iter().map(|run| run.measured_us).fold(1.0, f64::max);
        let count: usize = ((PIPELINE_US / slowest_us) as usize).clamp(DEPTH, COPIES);
        let mut least_us: [f64; 2] = [f64::INFINITY; 2];
        for number in (2..).take(ROUNDS) {
            for ((side, least_us), first) in sides.iter_mut().zip(&mut least_us).zip(&first) {
                *least_us = side.run(case, &turns(number, count), first.has_jobs)?.measured_us.min(*least_us);
            }
        }
        Ok(least_us)
    }
}
