//! The formats of a backup, and the warnings about data that the format's server cannot hold.

use crate::transfer::shown;
use clap::ValueEnum;
use ringdove_families::rdb::Dialect;
use ringdove_families::rdb::file::{Affected, Difference};

#[derive(Clone, Copy, ValueEnum)]
pub enum Format {
    /// For Redis. Valkey refuses this format if, for example, a hash field expires
    Redis,
    /// For Valkey 9 and later. The command warns about data that Valkey cannot hold, such as named maps
    Valkey,
}

impl From<Format> for Dialect {
    fn from(format: Format) -> Dialect {
        match format {
            Format::Redis => Dialect::Redis,
            Format::Valkey => Dialect::Valkey,
        }
    }
}

pub fn warning(difference: &Difference, Affected { count, examples }: &Affected) -> String {
    let what: &str = match difference {
        Difference::HiddenMap(name) => {
            return format!(
                "Valkey has no named maps, so only `ringdove restore` loads the {count} keys of the map `{}`",
                shown(name.as_bytes())
            );
        }
        Difference::HiddenType => "Valkey lacks the type of some keys, so only `ringdove restore` loads them",
        Difference::Changed(how) => how,
    };
    let mut keys: Vec<String> =
        examples.iter().map(|(database, key)| format!("`{}` in database {database}", shown(key))).collect();
    if let others @ 1.. = count - keys.len() as u64 {
        keys.push(format!("and {others} more"));
    }
    format!("{what}. Affected keys: {}", keys.join(", "))
}
