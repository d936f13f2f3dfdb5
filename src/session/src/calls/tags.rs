//! Adapts the tags of exactly-once writes to key groups.
//!
//! A Rust client knows no groups. It numbers its writes by the partition of the key's plain slot, so a group's partition receives
//! numbers from many of the client's counters. The counters of a client of version 0.1 even share one id.
//!
//! **Invariant:** two counters never reach a partition under the same id, and every attempt of a write gets the same id.

use ringdove_commands::command::{CommandSpec, Route};
use ringdove_core::database::Spread;
use ringdove_core::dedup::RequestTag;
use ringdove_core::ids::{ClientId, Slot};

/// Gives the write of a grouped key an id that stands for the client together with its counter.
pub(super) fn for_groups(
    tag: RequestTag,
    spec: &CommandSpec,
    args: &[&[u8]],
    spread: Spread<'_>,
) -> RequestTag {
    let Some(key) = spec.keys.of(args).next().filter(|key| spread.is_grouped(key)) else { return tag };
    let counter: u64 = Slot::of(key).partition(spread.partitions).0.into();
    // Later clients add the counter to their id themselves, which only changes the low bits.
    RequestTag { client: ClientId(tag.client.0.wrapping_add((counter + 1) << 32)), ..tag }
}

/// The tag of a script that is sent again as a reset. The script's partition, which coordinates the reset, remembers the refusal under
/// the original tag.
pub(super) fn for_reset(tag: RequestTag) -> RequestTag {
    RequestTag { client: ClientId(tag.client.0.wrapping_add(1 << 56)), ..tag }
}

/// Whether a client takes a command such as DEL for one operation, although groups put its keys in several slots. The client may
/// repeat such a command, so the command must not be split into parts, which have no tags.
pub(super) fn is_split_by_groups(spec: &CommandSpec, args: &[&[u8]], spread: Spread<'_>) -> bool {
    matches!(spec.route, Route::PerKey(_))
        && spec.keys.of(args).skip(1).any(|key| spread.slot(key) != spread.slot(args[1]))
        && spec.keys.of(args).all(|key| Slot::of(key) == Slot::of(args[1]))
}
