//! Routing of commands: the slot that a command goes to, and whether it may be sent again.

use super::commands::Command;
use ringdove_core::ids::{MapId, Slot};
use std::time::Duration;

/// The routing of one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Routing {
    /// The slot of the first key: the command goes to the primary of that slot's partition. Without
    /// a key, any node will do.
    pub(super) slot: Option<Slot>,
    /// Whether the command runs only on the partition of `slot`.
    pub(super) is_single_partition: bool,
    /// Whether the command may change data or publish a message.
    pub(super) write: bool,
    /// How long a blocking command may wait; zero for other commands.
    pub(super) wait: Duration,
}

impl Routing {
    /// A request that any node can answer.
    pub(super) const ANYWHERE: Routing =
        Routing { slot: None, is_single_partition: false, write: false, wait: Duration::ZERO };

    /// The routing of a command. A command that this build doesn't know might do anything, so it is
    /// treated as a write that can't be repeated.
    pub(super) fn of(args: &[&[u8]]) -> Routing {
        let Some(command) = Command::resolve(args) else {
            return Routing { write: true, ..Routing::ANYWHERE };
        };
        let mut slots = command.keys.of(args).map(Slot::of);
        let slot = slots.next();
        let is_single_partition = slot.is_some() && slots.all(|other| Some(other) == slot);
        let wait = Duration::from_millis(command.timeout.map_or(0, |timeout| timeout.wait_ms(args)));
        Routing { slot, is_single_partition, write: command.has_effects, wait }
    }

    /// Adjusts the routing for `map`. The client doesn't know which partitions hold databases 1 and above, so it sends
    /// their commands to any node, which forwards them.
    pub(super) fn in_map(self, map: MapId) -> Routing {
        match map.database() {
            None | Some(0) => self,
            Some(_) => Routing { slot: None, is_single_partition: false, ..self },
        }
    }

    /// Whether the command gets a sequence number, which lets its partition detect a retried write. Blocking commands
    /// get none: a partition remembers only a bounded window of writes, so a blocked write would hold up all later
    /// ones.
    pub(super) fn is_numbered(self) -> bool {
        self.write && self.is_single_partition && self.wait.is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(command: &str, slots: &[&str], write: bool) {
        let args: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
        let slot = slots.first().map(|key| Slot::of(key.as_bytes()));
        let wait = Duration::ZERO;
        let expected = Routing { slot, is_single_partition: slots.len() == 1, write, wait };
        assert_eq!(Routing::of(&args), expected, "{command}");
    }

    #[test]
    fn commands_go_to_the_slot_of_their_keys() {
        check("get a", &["a"], false);
        check("SET a 1 NX", &["a"], true);
        check("MGET {t}a {t}b", &["t"], false);
        check("MGET a b", &["a", "b"], false);
        check("DEL {t}a {t}b", &["t"], true);
        check("DEL a b", &["a", "b"], true);
        check("RENAME {t}a {t}b", &["t"], true);
        check("RD.LOCK a me 100", &["a"], true);
        check("SCAN 0", &[], false);
        check("FLUSHALL", &[], true);
        check("PING", &[], false);
        check("PUBLISH a b", &[], true);
        check("SPUBLISH a b", &[], true);
        check("NOSUCH a", &[], true);
        check("GET", &[], true);
    }

    #[test]
    fn any_node_takes_commands_on_databases() {
        let routing = Routing::of(&[b"SET", b"a", b"1"]);
        assert_eq!([0, 1].map(|map| routing.in_map(MapId(map))), [routing; 2]);
        let routing = routing.in_map(MapId::of_database(3));
        assert!(routing.write && routing.slot.is_none() && !routing.is_numbered());
    }

    #[test]
    fn commands_that_wait_have_more_time_and_no_number() {
        let routing = Routing::of(&[b"BLPOP", b"jobs", b"1.5"]);
        assert_eq!(
            (routing.wait, routing.write, routing.is_numbered()),
            (Duration::from_millis(1_500), true, false)
        );
        assert!(Routing::of(&[b"LPOP", b"jobs"]).is_numbered());
    }
}
