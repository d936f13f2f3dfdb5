//! Work that continues while its owner is not being polled.
//!
//! A program may keep a future or a stream without polling it, as `select!` does while it runs another branch. Such a future
//! would keep what it holds from other calls. The client therefore takes its async mutexes only in a [`Task`], and runs the
//! requests of streams and of lock guards in one.

use crate::error::Error;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// The reason why a task has no result.
pub(crate) const RUNTIME_ENDED: &str = "the client's runtime has ended";

/// A spawned task that is aborted when it is dropped. Awaiting it fails only if its runtime has ended.
#[derive(Debug)]
pub(crate) struct Task<T>(JoinHandle<T>);

impl<T: Send + 'static> Task<T> {
    /// # Panics
    /// Panics if called outside a Tokio runtime.
    pub fn spawn(work: impl Future<Output = T> + Send + 'static) -> Task<T> {
        Task::spawn_on(&Handle::current(), work)
    }

    pub fn spawn_on(runtime: &Handle, work: impl Future<Output = T> + Send + 'static) -> Task<T> {
        Task(runtime.spawn(work))
    }
}

impl<T> Future for Task<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map_err(|error| match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => Error::Unreachable(RUNTIME_ENDED.to_owned()),
        })
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
