//! Lets a stopping node wait until QUIC clients and the embedding program have received the replies to their calls.

use super::NodeCore;
use std::time::Duration;
use tokio::sync::watch;

/// Maximum time to deliver the remaining replies when the node closes a connection, or after a client has ended its input.
/// A half-closed connection looks the same as a closed one, so the client may already be gone.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_micros(ringdove_session::life::CLOSE_US);

/// Belongs to a task that runs calls. A stopping node waits until the task has dropped it.
pub(crate) struct Closing(watch::Receiver<bool>);

impl Closing {
    /// Registers a task.
    pub(crate) fn new(core: &NodeCore) -> Closing {
        Closing(core.0.closing.subscribe())
    }

    /// Waits until the node begins to close.
    pub(crate) async fn begun(&mut self) {
        // Waiting can't fail, because the channel's sender lives as long as the `NodeCore`.
        let _begun = self.0.wait_for(|is_closing| *is_closing).await.is_ok();
    }
}

/// Tells the tasks that run calls to finish, and waits up to [`CLOSE_TIMEOUT`] for them.
pub(super) async fn close_calls(core: &NodeCore) {
    core.0.closing.send_replace(true);
    let _too_slow = tokio::time::timeout(CLOSE_TIMEOUT, core.0.closing.closed()).await;
}
