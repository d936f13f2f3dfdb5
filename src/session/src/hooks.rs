//! The features that have to see each command of a connection before the command runs.
//!
//! A connection with such a *hook* takes a slower path. That path checks the permissions of a restricted user,
//! registers keys for client-side caching, shows commands to MONITOR, and holds commands back during CLIENT PAUSE.
//! Other connections pay one comparison per command for these features.

/// The set of such features that apply to a connection. While the set is empty, commands take the fast path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Hooks(u8);

impl Hooks {
    /// The connection's user may not run every command on every key and channel.
    pub const RESTRICTED: Hooks = Hooks(1);
    /// The client has turned CLIENT TRACKING on.
    pub const TRACKING: Hooks = Hooks(1 << 1);
    /// A client of some node has sent MONITOR.
    pub const MONITORED: Hooks = Hooks(1 << 2);
    /// CLIENT PAUSE is in effect.
    pub const PAUSED: Hooks = Hooks(1 << 3);
    /// The node is closing the connection, so no command may block any more.
    pub const WINDING_DOWN: Hooks = Hooks(1 << 4);
    /// An operator is looking for the busiest keys and clients.
    pub const SAMPLED: Hooks = Hooks(1 << 5);
    /// The features that can keep a command from beginning.
    pub const GATES: Hooks = Hooks(Hooks::RESTRICTED.0 | Hooks::PAUSED.0 | Hooks::WINDING_DOWN.0);
    /// The tracking client has sent CLIENT CACHING for its next command.
    pub const CACHING: Hooks = Hooks(1 << 6);

    /// Whether the set has any member.
    #[inline(always)]
    pub fn any(self) -> bool {
        self.0 != 0
    }

    /// Whether the set contains any member of `hook`.
    #[inline]
    pub fn has(self, hook: Hooks) -> bool {
        self.0 & hook.0 != 0
    }

    /// Adds or removes `hook`.
    #[inline]
    pub fn set(&mut self, hook: Hooks, is_on: bool) {
        self.0 = if is_on { self.0 | hook.0 } else { self.0 & !hook.0 };
    }
}
