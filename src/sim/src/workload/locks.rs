//! Invariant (h): fencing tokens only grow, and no client gets a lock that another client still holds.

use ringdove_core::ids::{Incarnation, NodeId};
use std::collections::BTreeMap;

/// A fencing token, which consists of the cluster's incarnation (generation), the partition's epoch and a sequence
/// number.
pub(super) type Token = [u64; 3];

/// A lock's history.
#[derive(Debug, Default)]
struct Lock {
    latest: Token,
    owners: BTreeMap<Token, String>,
    /// The owner that certainly holds the lock, its token, and until when.
    held: Option<(String, Token, u64)>,
}

/// All locks.
#[derive(Debug, Default)]
pub(super) struct Locks {
    locks: BTreeMap<String, Lock>,
}

impl Locks {
    /// The highest token known to have been granted for `key`, in incarnations up to and including this one.
    pub(super) fn latest(&self, key: &str, incarnation: Incarnation) -> Token {
        let given = self.locks.get(key).map(|lock| lock.owners.range(..=[incarnation.0, u64::MAX, u64::MAX]));
        given.and_then(|mut given| given.next_back()).map_or([0; 3], |(token, _)| *token)
    }

    #[allow(clippy::too_many_arguments)] // Each is a different fact of one grant.
    /// Records that a lock was granted. `latest` is the highest token that was known when the lock was requested. If
    /// `splits` is true, clients on both sides of a split may hold the lock at once, and the higher token takes
    /// precedence.
    pub(super) fn granted(
        &mut self,
        key: &str,
        owner: &str,
        token: Token,
        latest: Token,
        now_ms: u64,
        certain_until_ms: u64,
        by: NodeId,
        splits: bool,
    ) -> Result<(), String> {
        let lock = self.locks.entry(key.to_owned()).or_default();
        if token <= latest {
            return Err(format!(
                "{key}: {owner} got token {token:?} by {by} after {latest:?} had been given"
            ));
        }
        if let Some(other) = lock.owners.insert(token, owner.to_owned()) {
            return Err(format!("{key}: {owner} and {other} got the same token {token:?}"));
        }
        // Replies may arrive late: tokens tell the order of the grants.
        if let Some((other, theirs, until_ms)) = &lock.held
            && *theirs < token
            && !(splits && theirs[0] != token[0])
            && now_ms < *until_ms
        {
            return Err(format!(
                "{key}: {owner} got it by {by} at {now_ms} while {other} holds it until {until_ms}"
            ));
        }
        if token > lock.latest {
            lock.latest = token;
            lock.held = Some((owner.to_owned(), token, certain_until_ms));
        }
        Ok(())
    }

    /// Records that the holder has asked to release the lock, so the lock may be free from now on.
    pub(super) fn releasing(&mut self, key: &str, owner: &str) {
        if let Some(lock) = self.locks.get_mut(key)
            && lock.held.as_ref().is_some_and(|(holder, ..)| holder == owner)
        {
            lock.held = None;
        }
    }
}
