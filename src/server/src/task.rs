//! Starts the node's own tasks. The tasks that work for clients run in the scheduler instead.

use futures_util::future::LocalBoxFuture;
use tokio::task::JoinHandle;

/// Like [`tokio::task::spawn_local`]. The future is boxed, because the compiler would otherwise generate the code of
/// Tokio's tasks anew for each type of future.
pub(crate) fn spawn_local(future: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
    let future: LocalBoxFuture<'static, ()> = Box::pin(future);
    tokio::task::spawn_local(future)
}
