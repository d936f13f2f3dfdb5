//! Describes a script whose keys do not fit the cluster's key groups, and finds the group that would help.

use super::{JOB_QUEUES, check};
use crate::ids::hashed_text;
use serde::{Deserialize, Serialize};

/// The most bytes of a function's name that a report includes.
const NAME_BYTES_MAX: usize = 128;
/// A shorter common prefix without a colon is taken for a coincidence.
const PREFIX_BYTES_MIN: usize = 3;

/// A script that fails or is slow because its keys are in several slots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Misfit {
    /// The hash of the script, or the name of the function.
    pub script: String,
    /// A group that would contain the script's keys.
    pub group: Option<String>,
    /// The size of the values that the script needs from other partitions; `None` if it has used a key that it may not use.
    pub copied_bytes: Option<u64>,
}

impl Misfit {
    /// Creates a report, and shortens a long name.
    pub fn new(script: &str, group: Option<String>, copied_bytes: Option<u64>) -> Misfit {
        Misfit {
            script: script[..script.floor_char_boundary(NAME_BYTES_MAX)].to_owned(),
            group,
            copied_bytes,
        }
    }

    /// Whether a report from another node is within the limits.
    pub fn is_valid(&self) -> bool {
        self.script.len() <= NAME_BYTES_MAX && self.group.as_deref().is_none_or(|group| check(group).is_ok())
    }
}

/// A group for the first key and the keys with a similar beginning: the common prefix, up to the first colon.
/// Other keys are left out, because some libraries declare arguments that are no keys.
pub fn common_group(keys: &[&[u8]]) -> Option<String> {
    let mut texts = keys.iter().map(|key| hashed_text(key));
    let first: &[u8] = texts.next()?;
    let lens = texts.map(|text| text.iter().zip(first).take_while(|(one, other)| one == other).count());
    let shared: Option<usize> =
        lens.filter(|&len| len >= PREFIX_BYTES_MIN || first[..len].contains(&b':')).min();
    if shared.is_none() && keys.len() > 1 {
        return None;
    }
    let len: usize = match first[..shared.unwrap_or(first.len())].iter().position(|&byte| byte == b':') {
        Some(colon) => colon + 1,
        None => shared?,
    };
    str::from_utf8(&first[..len]).ok().filter(|group| check(group).is_ok()).map(String::from)
}

/// What the operator of a cluster with these `groups` can do about a misfit whose keys would be in `group`.
pub fn remedy(groups: &[String], group: Option<&str>) -> String {
    let setting: String = group.map_or("--together 0".to_owned(), |group| {
        let mut words: Vec<&str> = groups.iter().map(String::as_str).collect();
        if words.is_empty() || JOB_QUEUES.iter().all(|default| words.contains(default)) {
            words.retain(|word| !JOB_QUEUES.contains(word));
            words.insert(0, "default");
        }
        words.push(group);
        format!("--key-groups '{}'", words.join(","))
    });
    format!("Let the application use a database from 1 to 15, or form a new cluster with {setting}")
}
