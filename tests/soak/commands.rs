//! Generates commands for all data types, with sizes that drift.

use rand::random_range;
use std::time::{Duration, Instant};

pub type Command = Vec<String>;

/// The number of collections of each type that are used so often that they are not evicted.
const HOT_KEYS: u32 = 16;
/// The most elements of a collection.
const ELEMENTS_MAX: u32 = 200;

/// A name that has not been used before. A node that keeps something for each name therefore grows.
pub fn unique(prefix: &str) -> String {
    format!("{prefix}:{:x}", rand::random::<u64>())
}

/// Splits a command at its spaces.
pub fn words(text: &str) -> Command {
    text.split(' ').map(str::to_owned).collect()
}

/// Like [`words`], with further arguments.
pub fn with(text: &str, arguments: impl IntoIterator<Item = String>) -> Command {
    words(text).into_iter().chain(arguments).collect()
}

/// The source of values, whose sizes rise and fall once in each cycle.
#[derive(Clone, Copy)]
pub struct Drift {
    pub start: Instant,
    pub cycle: Duration,
}

impl Drift {
    /// A value whose mean size drifts between `bytes` and 16 times as much.
    pub fn value(self, bytes: u32) -> String {
        let phase = self.start.elapsed().div_duration_f64(self.cycle).fract();
        let mean = f64::from(bytes) * 16_f64.powf(1.0 - (2.0 * phase - 1.0).abs());
        "v".repeat((mean * random_range(0.75..1.25)) as usize)
    }

    /// Commands that write and read one key of a random type. Most keys are new, and stay until they expire or are evicted.
    pub fn commands(self) -> Vec<Command> {
        let kind = random_range(0..10);
        let is_hot = rand::random_ratio(1, 4);
        let key = if is_hot { format!("hot:{kind}:{}", random_range(0..HOT_KEYS)) } else { unique("cold") };
        let numbers = (0..random_range(1..16)).map(|_| random_range(0..ELEMENTS_MAX).to_string());
        let member = |number: String| number + &self.value(40);
        let plain = |text: &str| words(&text.replace("KEY", &key));
        let mut commands = match kind {
            0 | 1 => {
                let bytes = if !is_hot && rand::random_ratio(1, 50) { 20_000 } else { 400 };
                let set = with(&format!("SET {key}"), [self.value(bytes)]);
                vec![set, with(&format!("APPEND {key}"), [self.value(40)]), plain("GET KEY")]
            }
            2 | 3 => vec![
                with(&format!("HSET {key} brief 1"), numbers.flat_map(|field| [field, self.value(40)])),
                plain("HPEXPIRE KEY 1000 FIELDS 1 brief"),
                plain("HRANDFIELD KEY 3 WITHVALUES"),
            ],
            4 => vec![
                with(&format!("LPUSH {key}"), numbers.map(member)),
                words(&format!("LTRIM {key} 0 {ELEMENTS_MAX}")),
                plain("LRANGE KEY 0 3"),
            ],
            5 => vec![
                with(&format!("SADD {key}"), numbers.map(member)),
                // No command trims a set to a size.
                words(&format!("SPOP {key} {}", if rand::random_ratio(1, 10) { ELEMENTS_MAX } else { 1 })),
            ],
            6 => vec![
                with(&format!("ZADD {key}"), numbers.flat_map(|score| [score.clone(), member(score)])),
                words(&format!("ZREMRANGEBYRANK {key} {ELEMENTS_MAX} -1")),
                plain("ZPOPMIN KEY 2"),
            ],
            7 => vec![
                with(&format!("XADD {key} MAXLEN 50 * field"), [self.value(100)]),
                plain("XREVRANGE KEY + - COUNT 2"),
            ],
            8 => vec![with(&format!("PFADD {key}"), numbers), plain("PFCOUNT KEY")],
            _ => {
                let place = |name| [random_range(0..80).to_string(), random_range(0..80).to_string(), name];
                vec![with(&format!("GEOADD {key}"), numbers.flat_map(place)), plain("GEOPOS KEY 1 2")]
            }
        };
        match random_range(0..10) {
            _ if is_hot => {}
            0 | 1 => commands.push(words(&format!("PEXPIRE {key} {}", random_range(100..10_000)))),
            // Eviction removes this key long before its time.
            2 => commands.push(plain("EXPIRE KEY 86400")),
            3 => commands.push(plain("UNLINK KEY")),
            _ => {}
        }
        commands
    }
}
