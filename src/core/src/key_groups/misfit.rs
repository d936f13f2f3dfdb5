//! Describes a script whose keys do not fit the cluster's key groups, and finds the group that would help.

use super::{JOB_QUEUES, KeyGroups, LATER_DEFAULTS, check, match_len, text_of};
use crate::ids::{Slot, hashed_text};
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

    /// Whether both reports describe one problem: that of the same script, or of scripts that need the same group.
    pub fn is_like(&self, other: &Misfit) -> bool {
        self.copied_bytes.is_some() == other.copied_bytes.is_some()
            && (self.script == other.script || (self.group.is_some() && self.group == other.group))
    }

    /// Widens the group, so that it also helps an `earlier` call. The groups `user1:` and `user2:` become `user*:`.
    pub fn widen(&mut self, earlier: &Misfit) {
        self.group = self.group.as_deref().zip(earlier.group.as_deref()).and_then(|(new, old)| {
            if match_len(old.as_bytes(), new.as_bytes()).is_some() {
                return Some(old.to_owned());
            }
            let shared: usize = old.floor_char_boundary(shared_len(old.as_bytes(), new.as_bytes()));
            let stem: &str = old[..shared].trim_end_matches(|it: char| it.is_ascii_digit());
            let end: &str = if old.ends_with(':') && new.ends_with(':') { "*:" } else { "" };
            Some(format!("{stem}{end}"))
                .filter(|group| stem.len() >= PREFIX_BYTES_MIN && check(group).is_ok())
        });
    }

    /// Whether a report from another node is within the limits.
    pub fn is_valid(&self) -> bool {
        self.script.len() <= NAME_BYTES_MAX && self.group.as_deref().is_none_or(|group| check(group).is_ok())
    }
}

fn shared_len(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// A group for the first key and the keys with a similar beginning: the common prefix, up to the first colon.
/// Other keys are left out, because some libraries declare arguments that are no keys. The beginning of a pattern counts as a key.
pub fn common_group(keys: &[&[u8]]) -> Option<String> {
    let first: &[u8] = hashed_text(keys.first()?);
    let others = keys.iter().skip(usize::from(keys.len() > 1));
    let lens = others.map(|key| shared_len(hashed_text(key), first));
    let shared: usize = lens.filter(|&len| len >= PREFIX_BYTES_MIN || first[..len].contains(&b':')).min()?;
    let len: usize = first[..shared].iter().position(|&byte| byte == b':').map_or(shared, |colon| colon + 1);
    match str::from_utf8(&first[..len]).ok()? {
        // Python's `limits` gives some of its keys a hash tag that begins with `LIMITER`. Its reset would miss those keys.
        "LIMITS:" => Some("LIMIT".to_owned()),
        group => check(group).is_ok().then(|| group.to_owned()),
    }
}

/// The group to add to `groups` so that a script reaches all the `used` keys. `declared` has the script's keys if they are in
/// several slots. Returns `None` unless the [advised](remedy) list is valid, and gives the script the slot of all used keys.
pub fn helpful_group(groups: &KeyGroups, used: &[&[u8]], declared: &[&[u8]]) -> Option<String> {
    let group: String = common_group(&[used, declared].concat())?;
    let advised: KeyGroups = advised_list(groups.as_slice(), &group).parse().ok()?;
    let slot_of = |key: &&[u8]| advised.contains(key).then(|| advised.slot(key));
    let slot: Slot = slot_of(used.first()?)?;
    let mut grouped = declared.iter().filter_map(slot_of).peekable();
    let runs_there: bool = declared.is_empty() || (grouped.peek().is_some() && grouped.all(|it| it == slot));
    (runs_there && used.iter().all(|key| slot_of(key) == Some(slot))).then_some(group)
}

/// The text form of `groups` with a further group, which replaces the groups that begin with it.
fn advised_list(groups: &[String], group: &str) -> String {
    let mut words: Vec<&str> = groups.iter().map(String::as_str).collect();
    let has_default: bool = words.is_empty() || JOB_QUEUES.iter().all(|default| words.contains(default));
    words.retain(|word| !word.starts_with(group));
    let text: String = text_of(&Vec::from_iter(words.iter().chain([&group]).map(|&word| word.to_owned())));
    if text.ends_with('}') && !groups.is_empty() {
        return text;
    }
    if has_default {
        words.retain(|word| !JOB_QUEUES.contains(word) && !LATER_DEFAULTS.contains(word));
        words.insert(0, "default");
    }
    words.push(group);
    words.join(",")
}

/// What the operator of a cluster with these `groups` can do about a misfit whose keys would be in `group`.
pub fn remedy(groups: &[String], group: Option<&str>) -> String {
    let setting: String = group
        .map_or("--together 0".to_owned(), |group| format!("--key-groups '{}'", advised_list(groups, group)));
    format!("Let the application use a database from 1 to 15, or form a new cluster with {setting}")
}
