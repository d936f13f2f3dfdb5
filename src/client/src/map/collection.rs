//! Code shared by the handles of hashes, lists, sets and sorted sets.

use super::Caller;
use crate::error::Error;
use ringdove_core::ids::MapId;
use ringdove_core::resp::Reply;
use std::fmt;

/// The map and key of a collection, and the `Caller` (a client or an embedded node) that runs its commands.
#[derive(Clone)]
pub(super) struct CollectionRef<C> {
    pub caller: C,
    pub map: MapId,
    pub key: Vec<u8>,
}

impl<C: Caller> CollectionRef<C> {
    /// Runs a command on the collection.
    pub async fn call(&self, command: &str, args: &[&[u8]]) -> Result<Reply, Error> {
        self.caller.call(self.map, &[&[command.as_bytes(), &self.key], args].concat()).await
    }
}

impl<C> fmt::Debug for CollectionRef<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}", self.map, self.key.escape_ascii())
    }
}

/// Implements `Clone` and `Debug` for a handle, without requiring them of its element types.
macro_rules! handle {
    ($name:ident<$($content:ident $(: ?$sized:ident)?),+>) => {
        impl<$($content $(: ?$sized)?,)+ C: Clone> Clone for $name<$($content,)+ C> {
            fn clone(&self) -> Self {
                $name { collection: self.collection.clone(), types: PhantomData }
            }
        }

        impl<$($content $(: ?$sized)?,)+ C> std::fmt::Debug for $name<$($content,)+ C> {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, concat!(stringify!($name), "({:?})"), self.collection)
            }
        }
    };
}
pub(super) use handle;
