//! The ACL categories of each command.

use crate::command::spec::{CommandSpec, Flags, Group, Route};
use crate::command::table::lookup;
use ringdove_core::acl::Categories;

const ADMIN: Categories = Categories::named("admin");
const BLOCKING: Categories = Categories::named("blocking");
const DANGEROUS: Categories = Categories::named("dangerous");
const FAST: Categories = Categories::named("fast");
const PUBSUB: Categories = Categories::named("pubsub");
const READ: Categories = Categories::named("read");
const SLOW: Categories = Categories::named("slow");
const WRITE: Categories = Categories::named("write");
/// The categories of a command or subcommand.
pub fn categories_of(spec: &CommandSpec) -> Categories {
    let flag = |flag: Flags, categories: Categories| {
        if spec.flags.has(flag) { categories } else { Categories::NONE }
    };
    let speed = if spec.flags.has(Flags::FAST) { FAST } else { SLOW };
    // Whether a script reads is decided for each command that it calls.
    let is_script = matches!(spec.route, Route::Script(_));
    let reads = if is_script || spec.group == Group::CLUSTER { Categories::NONE } else { READ };
    by_subject(spec)
        | speed
        | flag(Flags::READONLY, reads)
        | flag(Flags::WRITE, WRITE)
        | flag(Flags::ADMIN, ADMIN | DANGEROUS)
        | flag(Flags::PUBSUB, PUBSUB)
        | flag(Flags::BLOCKING, BLOCKING)
}

/// The categories that do not follow from the command's flags. A container states those of its subcommands, and has them
/// itself only if it is a command too.
fn by_subject(spec: &CommandSpec) -> Categories {
    if !spec.subcommands.is_empty() && !spec.accepts(1) {
        return Categories::NONE;
    }
    let of_container = || lookup(spec.name.split_once('|')?.0.as_bytes())?.categories;
    spec.categories.or_else(of_container).or(spec.group.category).unwrap_or(Categories::NONE)
}
