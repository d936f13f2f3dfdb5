//! Measures how the CPU time of commands grows with the size of their values.

use super::side::{Run, Side, Turn};
use super::{Case, PIPELINE_US, ROUNDS};
use crate::bench::Failure;
use std::path::Path;

/// How many times larger the large values are.
pub const SCALE: usize = 100;
/// A command grows too much if its growth exceeds the expected one by this factor.
const TOLERANCE: f64 = 3.0;

/// The result of a case.
pub struct Costs {
    /// Ringdove's CPU time per command on the small and on the large value, in microseconds.
    pub ringdove_us: [f64; 2],
    /// The same for Valkey; `None` if Valkey lacks the command.
    pub valkey_us: Option<[f64; 2]>,
    /// Whether the case says that the command has to process the whole value.
    is_whole: bool,
}

impl Costs {
    /// The factor by which ringdove's time grows.
    pub fn growth(&self) -> f64 {
        self.ringdove_us[1] / self.ringdove_us[0]
    }

    /// The factor by which Valkey's time grows.
    pub fn valkey_growth(&self) -> Option<f64> {
        self.valkey_us.map(|[small, large]| large / small)
    }

    /// Whether ringdove's time grows much more than Valkey's. The time of a command that Valkey lacks must not grow. A
    /// command on the whole value may grow with the value, however little Valkey's grows.
    pub fn is_excessive(&self) -> bool {
        let least = if self.is_whole { SCALE as f64 } else { 1.0 };
        self.growth() > TOLERANCE * self.valkey_growth().unwrap_or(least).max(least)
    }
}

/// Ringdove and Valkey, each with small and with large values.
pub struct Servers {
    /// Ringdove's sides, and then Valkey's. The small values come first.
    sides: [Side; 4],
    /// The names of the values that the servers hold.
    values: String,
}

impl Servers {
    /// Starts the servers. Their small values will have `len` elements.
    pub fn start(valkey: &Path, len: usize) -> Result<Servers, Failure> {
        let (small, large) = (Side::replicated(len)?, Side::replicated(SCALE * len)?);
        let sides = [small, large, Side::valkey(valkey, len)?, Side::valkey(valkey, SCALE * len)?];
        Ok(Servers { sides, values: String::new() })
    }

    /// Measures a case.
    pub fn measure(&mut self, case: &Case<'_>) -> Result<Costs, Failure> {
        if self.values != case.values {
            self.sides.iter_mut().try_for_each(|side| side.fill(case.values, &[String::new()]))?;
            case.values.clone_into(&mut self.values);
        }
        // All rounds together use at most a tenth of the elements.
        let count_max = (self.sides[0].len / 10 / (ROUNDS + 1)).clamp(1, 100);
        let is_ours = case.is_ours();
        let sides = &mut self.sides[..if is_ours { 2 } else { 4 }];
        let first: Vec<Run> =
            sides.iter_mut().map(|side| side.run(case, &turns(1..2), true)).collect::<Result<_, _>>()?;
        let mut us: Vec<f64> = first.iter().map(|run| run.measured_us).collect();
        let slowest_us: f64 = first.iter().map(|run| run.all_us).fold(1.0, f64::max);
        let count = ((PIPELINE_US / slowest_us) as usize).min(count_max);
        if count > 0 {
            us.fill(f64::INFINITY);
            for from in (2..).step_by(count).take(ROUNDS) {
                for ((side, least_us), first) in sides.iter_mut().zip(&mut us).zip(&first) {
                    *least_us = side
                        .run(case, &turns(from..from + count), first.has_jobs)?
                        .measured_us
                        .min(*least_us);
                }
            }
        }
        // A case that deleted a value would make the later cases measure nothing. RENAME fails without its key.
        for name in case.values.split(' ').filter(|name| *name != "keys") {
            if let Some(error) = sides[1].send(format!("RENAME {name} {name}\r\n").as_bytes())? {
                return Err(format!("the value {name} is lost: {error}").into());
            }
        }
        let valkey_us = (!is_ours).then(|| [us[2], us[3]]);
        Ok(Costs { ringdove_us: [us[0], us[1]], valkey_us, is_whole: case.note.ends_with("whole") })
    }
}

fn turns(numbers: std::ops::Range<usize>) -> Vec<Turn<'static>> {
    numbers.map(|number| Turn { number, prefix: "" }).collect()
}
