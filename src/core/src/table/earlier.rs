//! The migration of a partition table that an earlier release has stored.

use super::{Member, MemberStatus, Table, TableChange, TableEntry};
use crate::ids::Level;

/// The changes that raise a stored `table` to `level`, when its cluster restarts. All processes that such a table lists have
/// ended. The changes have no effect on a table that has reached `level`.
///
/// **Invariant.** No migration gives up a data directory. A table below level 4 does not say which members have one, so every member
/// counts as having one.
pub fn raising(table: &Table, level: Level) -> TableEntry {
    let lacks_directories: bool = table.level < level && table.stores.of.is_empty();
    let with_directory = |member: &Member| {
        TableChange::Enter(Member { status: MemberStatus::Down, ..member.clone() }, member.node.as_voter())
    };
    let members = table.members.values().filter(|_| lacks_directories).map(with_directory);
    std::iter::once(TableChange::RaiseLevel(level)).chain(members).collect()
}
