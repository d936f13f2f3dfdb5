//! The complete change of one document. Once a plan has been checked, applying it cannot fail.

use super::JSON;
use super::builder::Builder;
use super::document::Document;
use super::layout::Name;
use crate::collections::remove_range;
use ringdove_commands::command::{CommandError, Execution};
use ringdove_core::key::KeyRef;
use ringdove_store::elements::{Elements, Order, packed};
use std::ops::Range;

pub(super) struct Plan {
    /// Whether all earlier elements are deleted first.
    pub replaces: bool,
    /// The names of the elements that are deleted before `built` is applied.
    pub deleted: Vec<Range<Name>>,
    pub built: Builder,
}

impl Plan {
    /// Stores a whole document in the place of `old`, which has no elements if the key is missing.
    pub fn of_root(old: &Document<'_>, text: &[u8]) -> Result<Plan, CommandError> {
        Ok(Plan {
            replaces: old.elements.positions() > 0,
            deleted: Vec::new(),
            built: Builder::of_root(old, text)?,
        })
    }

    pub fn check(&self, e: &Execution<'_, '_>) -> Result<(), CommandError> {
        e.check_value_len(self.built.longest_bytes)
    }

    /// The key keeps its expiry.
    pub fn apply(self, e: &mut Execution<'_, '_>, key: KeyRef<'_>) -> Result<(), CommandError> {
        let mut expire_at_ms: u64 = e.default_expiry();
        if self.replaces {
            expire_at_ms = e.keys.look(key).map_or(expire_at_ms, |entry| entry.expire_at_ms);
            e.keys.delete(key);
        }
        for names in &self.deleted {
            let elements = e.keys.look(key).and_then(|entry| entry.value.collection(JSON));
            let positions = elements.map(|all| all.count_before(&names.start)..all.count_before(&names.end));
            remove_range(e, key, JSON, positions.unwrap_or_default())?;
        }
        e.budget.add(self.built.steps);
        self.built.changes.apply_with_expiry(e, key, JSON, expire_at_ms).map(drop)
    }

    /// Changes elements that are not stored.
    pub fn apply_to(&self, draft: &mut Elements) {
        if self.replaces {
            *draft = Elements::of(Order::Name, &[]);
        }
        self.deleted.iter().for_each(|names| _ = draft.delete_range(&names.start[..]..&names.end[..]));
        draft.change(packed::changes(self.built.changes.bytes()));
    }

    pub fn run(self, e: &mut Execution<'_, '_>, key: KeyRef<'_>) -> Result<(), CommandError> {
        self.check(e).and_then(|()| self.apply(e, key))
    }
}
