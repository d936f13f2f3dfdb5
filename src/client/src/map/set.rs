//! Sets: unique members under one key.

use super::collection::{CollectionRef, handle};
use super::{Caller, Key, reply};
use crate::error::Error;
use std::borrow::Borrow;
use std::marker::PhantomData;

/// A handle to the set under one key. Clones refer to the same set.
///
/// A set exists as long as it has members.
///
/// ```no_run
/// # async fn run(client: ringdove_client::Client) -> Result<(), ringdove_client::Error> {
/// let tags = client.map::<str, u32>("articles").await?.set_of::<str, _>("tags of 7")?;
/// tags.insert("birds").await?;
/// assert!(tags.contains("birds").await?);
/// # Ok(())
/// # }
/// ```
pub struct Set<M: ?Sized, C> {
    pub(super) collection: CollectionRef<C>,
    pub(super) types: PhantomData<fn(&M)>,
}

handle!(Set<M: ?Sized>);

impl<M: Key + ?Sized, C: Caller> Set<M, C> {
    /// Adds a member. Returns whether it is new.
    ///
    /// # Errors
    /// [`Error::WrongType`] if the key holds another type of value; else any [`Error`].
    pub async fn insert<Q: Key + ?Sized>(&self, member: &Q) -> Result<bool, Error>
    where
        M: Borrow<Q>,
    {
        reply::flag(self.collection.call("SADD", &[&member.to_bytes()?]).await?)
    }

    /// Removes a member. Returns whether it was there.
    ///
    /// # Errors
    /// As [`insert`](Self::insert).
    pub async fn remove<Q: Key + ?Sized>(&self, member: &Q) -> Result<bool, Error>
    where
        M: Borrow<Q>,
    {
        reply::flag(self.collection.call("SREM", &[&member.to_bytes()?]).await?)
    }

    /// Whether the set contains `member`.
    ///
    /// # Errors
    /// As [`insert`](Self::insert).
    pub async fn contains<Q: Key + ?Sized>(&self, member: &Q) -> Result<bool, Error>
    where
        M: Borrow<Q>,
    {
        reply::flag(self.collection.call("SISMEMBER", &[&member.to_bytes()?]).await?)
    }

    /// All members, in arbitrary order.
    ///
    /// # Errors
    /// As [`insert`](Self::insert), and [`Error::Decode`] if a member isn't an `M`.
    pub async fn members(&self) -> Result<Vec<M::Owned>, Error> {
        let members = reply::set(self.collection.call("SMEMBERS", &[]).await?)?;
        members.into_iter().map(|member| M::from_bytes(reply::bytes(member)?.unwrap_or_default())).collect()
    }

    /// The number of members.
    ///
    /// # Errors
    /// As [`insert`](Self::insert).
    pub async fn len(&self) -> Result<u64, Error> {
        reply::unsigned(self.collection.call("SCARD", &[]).await?)
    }

    /// Whether the set has no members, which means that it doesn't exist.
    ///
    /// # Errors
    /// As [`insert`](Self::insert).
    pub async fn is_empty(&self) -> Result<bool, Error> {
        Ok(self.len().await? == 0)
    }
}
