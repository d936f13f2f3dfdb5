//! The users in the catalog, and their changes.
//!
//! A node with an ACL file seeds the cluster with the file's users at every start. That must not undo later changes,
//! such as the deletion of a user. The catalog therefore remembers a digest of each line that has been in an ACL file,
//! and seeding applies only the lines that are new. [`shared`](super::shared) decides when a file applies whole.

use super::{Catalog, Definition, Key, OVERHEAD_BYTES, PERMANENT_BYTES_MAX, Refusal, State};
use crate::acl::{Rule, User};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The number of lines whose digests are remembered. It exceeds the number of users that fit into the catalog.
const LINES_MAX: usize = 16_384;
/// An upper bound on the length of an encoded [`LineDigest`].
pub(super) const LINE_BYTES: usize = 10;

/// Distinguishes a user from an earlier user of the same name that was deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserId(u64);

/// Differs between any two versions of a catalog that have different users.
///
/// It consists of the number of users and the sum of their entries' offsets. A new entry has a greater offset than every
/// earlier entry, so the sum grows whenever the number stays the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UsersVersion {
    count: usize,
    offsets: u64,
}

impl UsersVersion {
    pub(super) fn add(&mut self, offset: u64) {
        (self.count, self.offsets) = (self.count + 1, self.offsets.wrapping_add(offset));
    }

    pub(super) fn remove(&mut self, offset: u64) {
        (self.count, self.offsets) = (self.count - 1, self.offsets.wrapping_sub(offset));
    }
}

/// The digest of a user as an ACL file defines it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct LineDigest(u64);

impl LineDigest {
    fn of(user: &User) -> LineDigest {
        LineDigest(xxhash_rust::xxh3::xxh3_64(&user.line()))
    }
}

/// One atomic change of the users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserChange {
    /// ACL SETUSER: applies the rules to the user of this name, who is created if necessary.
    Set(String, Vec<Rule>),
    /// ACL DELUSER: deletes those of these users that exist.
    Delete(BTreeSet<String>),
    /// A node has started with these users in its ACL file. Stores the users whose lines are new to the cluster.
    Seed(Vec<Arc<User>>),
    /// ACL LOAD: replaces all users with those of an ACL file.
    Load(Vec<Arc<User>>),
    /// ACL SAVE has written these users to an ACL file, whose lines must not count as new later.
    Saved(Vec<Arc<User>>),
}

impl UserChange {
    /// An upper bound on the length of the encoded change.
    pub fn bytes(&self) -> usize {
        match self {
            UserChange::Set(name, rules) => {
                OVERHEAD_BYTES + name.len() + rules.iter().map(Rule::bytes).sum::<usize>()
            }
            UserChange::Delete(names) => {
                OVERHEAD_BYTES + names.iter().map(|name| name.len() + 4).sum::<usize>()
            }
            UserChange::Seed(users) | UserChange::Load(users) | UserChange::Saved(users) => {
                users.iter().map(|user| user_bytes(user)).sum::<usize>().max(OVERHEAD_BYTES)
            }
        }
    }
}

/// The size with which a user counts towards [`PERMANENT_BYTES_MAX`].
pub(super) fn user_bytes(user: &User) -> usize {
    OVERHEAD_BYTES + user.bytes()
}

/// The entries that a [`UserChange`] replaces.
#[derive(Default)]
pub(super) struct Effect {
    /// The changed users by name. A deleted user is `None`.
    pub users: BTreeMap<String, Option<Arc<User>>>,
    /// The new list of remembered lines, if the list changes.
    lines: Option<Vec<LineDigest>>,
}

impl Effect {
    pub(super) fn is_empty(&self) -> bool {
        self.users.is_empty() && self.lines.is_none()
    }
}

impl Catalog {
    /// The entry of a user. The default user exists even if it has no entry; see [`User::initial`].
    pub fn user(&self, name: &str) -> Option<(UserId, &Arc<User>)> {
        self.0.user(name)
    }

    /// All users that have an entry, ordered by name.
    pub fn users(&self) -> impl Iterator<Item = &Arc<User>> {
        self.0.users()
    }

    /// A value that changes whenever a user does. It is only comparable within one incarnation of the cluster.
    #[inline]
    pub fn users_version(&self) -> UsersVersion {
        self.0.users
    }

    /// Whether an ACL file with these users has been applied to the cluster, now or earlier.
    pub fn is_seeded_with(&self, users: &[Arc<User>]) -> bool {
        self.0.is_seeded_with(users)
    }
}

impl State {
    fn user(&self, name: &str) -> Option<(UserId, &Arc<User>)> {
        match &self.entries.get(&Key::User(name.to_owned()))?.definition {
            Definition::User(id, user) => Some((*id, user)),
            _ => None,
        }
    }

    fn users(&self) -> impl Iterator<Item = &Arc<User>> {
        self.entries.range(Key::User(String::new())..).map_while(|(_, entry)| match &entry.definition {
            Definition::User(_, user) => Some(user),
            _ => None,
        })
    }

    fn is_seeded_with(&self, users: &[Arc<User>]) -> bool {
        let known: BTreeSet<&LineDigest> = self.lines().iter().collect();
        users.iter().all(|user| known.contains(&LineDigest::of(user)))
    }

    /// The lines that have been in ACL files, with the most recently seen last.
    fn lines(&self) -> &[LineDigest] {
        match self.entries.get(&Key::AclLines).map(|entry| &entry.definition) {
            Some(Definition::AclLines(lines)) => lines,
            _ => &[],
        }
    }

    /// The remembered lines after an ACL file with these users has been seen; `None` if the file has no new line.
    fn lines_with(&self, users: &[Arc<User>]) -> Option<Vec<LineDigest>> {
        if self.is_seeded_with(users) {
            return None;
        }
        let seen: BTreeSet<LineDigest> = users.iter().map(|user| LineDigest::of(user)).collect();
        let older = self.lines().iter().filter(|line| !seen.contains(line));
        let mut lines: Vec<LineDigest> = older.chain(&seen).copied().collect();
        lines.drain(..lines.len().saturating_sub(LINES_MAX));
        Some(lines)
    }

    /// Validates a change, and computes its effect.
    pub(super) fn effect_of(&self, change: &UserChange) -> Result<Effect, Refusal> {
        let current = |name: &str| self.user(name).map(|(_, user)| user);
        let stored = |user: &Arc<User>| (user.name.clone(), Some(user.clone()));
        let mut effect = Effect::default();
        match change {
            UserChange::Set(name, rules) => {
                let before = current(name).map_or_else(|| User::initial(name), |user| User::clone(user));
                let user = before.with(rules).map_err(|(index, error)| Refusal::Rule(index, error))?;
                effect.users.extend([stored(&Arc::new(user))]);
            }
            UserChange::Delete(names) => effect.users.extend(names.iter().map(|name| (name.clone(), None))),
            UserChange::Seed(users) => {
                let known: BTreeSet<&LineDigest> = self.lines().iter().collect();
                effect
                    .users
                    .extend(users.iter().filter(|user| !known.contains(&LineDigest::of(user))).map(stored));
                effect.lines = self.lines_with(users);
            }
            UserChange::Load(users) => {
                effect.users.extend(self.users().map(|user| (user.name.clone(), None)));
                effect.users.extend(users.iter().map(stored));
                effect.lines = self.lines_with(users);
            }
            UserChange::Saved(users) => effect.lines = self.lines_with(users),
        }
        effect.users.retain(|name, user| user.as_ref() != current(name));
        match self.permanent_bytes_after(&effect) <= PERMANENT_BYTES_MAX {
            true => Ok(effect),
            false => Err(Refusal::NoRoomForUsers),
        }
    }

    /// An upper bound on the size of the permanent entries after an effect.
    pub(super) fn permanent_bytes_after(&self, effect: &Effect) -> usize {
        let freed: usize =
            effect.users.keys().filter_map(|name| self.user(name)).map(|it| user_bytes(it.1)).sum();
        let needed: usize = effect.users.values().flatten().map(|user| user_bytes(user)).sum();
        let added_lines = effect
            .lines
            .as_ref()
            .map_or(0, |lines| OVERHEAD_BYTES + lines.len().saturating_sub(self.lines().len()) * LINE_BYTES);
        self.permanent_bytes - freed + needed + added_lines
    }

    pub(super) fn apply_effect(&mut self, Effect { users, lines }: Effect) {
        let ids: Vec<Option<UserId>> = users.keys().map(|name| self.user(name).map(|(id, _)| id)).collect();
        users.keys().for_each(|name| self.remove(&Key::User(name.clone())));
        for (user, id) in users.into_values().zip(ids) {
            if let Some(user) = user {
                self.add(Definition::User(id.unwrap_or(UserId(self.header.next_offset)), user));
            }
        }
        if let Some(lines) = lines {
            self.add(Definition::AclLines(lines.into()));
        }
    }
}
