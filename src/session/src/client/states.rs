//! The states by which INFO counts connections.

use crate::Session;

/// A state in which a connection can be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientState {
    /// The connection is open.
    Connected,
    /// A command waits for its reply.
    Waiting,
    /// The client has subscriptions.
    Subscribed,
    /// The client uses CLIENT TRACKING.
    Tracking,
    /// The client watches keys.
    Watching,
}

/// The number of connections in each state, indexed by [`ClientState`].
pub type ClientCounts<T = u64> = [T; ClientState::Watching as usize + 1];

/// The states of one connection. The default is that of a closed connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientStates(u8);

impl ClientStates {
    /// The states of an open connection.
    #[inline]
    pub fn of(session: &Session, is_waiting: bool) -> ClientStates {
        let bit = |state: ClientState, holds: bool| u8::from(holds) << state as u8;
        let subscriptions = &session.info.subscriptions;
        ClientStates(
            bit(ClientState::Connected, true)
                | bit(ClientState::Waiting, is_waiting)
                | bit(
                    ClientState::Subscribed,
                    subscriptions.channels | subscriptions.patterns | subscriptions.shards != 0,
                )
                | bit(ClientState::Tracking, session.info.tracking.is_some())
                | bit(ClientState::Watching, session.watched_count() > 0),
        )
    }

    /// Whether the connection is in this state.
    pub fn has(self, state: ClientState) -> bool {
        self.0 & 1 << state as u8 != 0
    }

    /// Calls `change` with an index of [`ClientCounts`] and with 1 or -1, for each state that differs in `next`.
    #[inline]
    pub fn changes_to(self, next: ClientStates, mut change: impl FnMut(usize, i64)) {
        let mut changed: u8 = self.0 ^ next.0;
        while changed != 0 {
            let index: u32 = changed.trailing_zeros();
            change(index as usize, if next.0 >> index & 1 == 1 { 1 } else { -1 });
            changed &= changed - 1;
        }
    }
}
