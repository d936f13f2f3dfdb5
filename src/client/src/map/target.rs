//! Runs the commands of tasks and streams that outlive the call that has started them.

use super::Caller;
use crate::error::Error;
use futures_util::future::BoxFuture;
use ringdove_core::ids::MapId;
use ringdove_core::resp::Reply;
use std::fmt;
use std::sync::Arc;

/// [`Caller`] as a trait object.
trait AnyCaller: Send + Sync {
    fn call<'a>(&'a self, map: MapId, args: &'a [&'a [u8]]) -> BoxFuture<'a, Result<Reply, Error>>;
    fn call_after_drops<'a>(
        &'a self,
        map: MapId,
        args: &'a [&'a [u8]],
    ) -> BoxFuture<'a, Result<Reply, Error>>;
}

impl<C: Caller> AnyCaller for C {
    fn call<'a>(&'a self, map: MapId, args: &'a [&'a [u8]]) -> BoxFuture<'a, Result<Reply, Error>> {
        Box::pin(Caller::call(self, map, args))
    }

    fn call_after_drops<'a>(
        &'a self,
        map: MapId,
        args: &'a [&'a [u8]],
    ) -> BoxFuture<'a, Result<Reply, Error>> {
        Box::pin(Caller::call_after_drops(self, map, args))
    }
}

/// A key, with its map and a caller of any type.
#[derive(Clone)]
pub(super) struct Target {
    caller: Arc<dyn AnyCaller>,
    map: MapId,
    key: Arc<[u8]>,
}

impl Target {
    pub fn new(caller: impl Caller + 'static, map: MapId, key: &[u8]) -> Target {
        Target { caller: Arc::new(caller), map, key: key.into() }
    }

    /// Runs `command key args…`.
    pub async fn call(&self, command: &str, args: &[&[u8]]) -> Result<Reply, Error> {
        self.caller.call(self.map, &[&[command.as_bytes(), &self.key], args].concat()).await
    }

    /// Runs `command key owner`, after any request for the key that was dropped before.
    pub async fn release(&self, command: &str, owner: &[u8]) -> Result<Reply, Error> {
        self.caller.call_after_drops(self.map, &[command.as_bytes(), &self.key, owner]).await
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}", self.map, self.key.escape_ascii())
    }
}
