//! A node's own settings, and how they combine with those of its cluster.

use super::{HOLD_LEVEL, STREAM_BLOCK_LEN};
use ringdove_core::catalog::Catalog;
use ringdove_core::catalog::shared::{ACL_FILE, MEMORY_LIMIT, PASSWORD, Value, Values};

/// Whether the members share a setting by the common rule. The others describe one machine, or apply as flags only when a cluster forms.
pub(super) fn is_shared(name: &str) -> bool {
    ![MEMORY_LIMIT, HOLD_LEVEL, "replicas", "min-copies"].contains(&name)
}

/// What the flags and the files of a node say, and what CONFIG SET has changed on that node alone.
#[derive(Clone, Debug, Default)]
pub struct OwnSettings {
    flags: Values,
    /// The names of the flags that the node was given. The others have their defaults.
    given: Vec<String>,
    changed: Values,
}

impl OwnSettings {
    /// Sets the value of a flag or a file, which ends a change by CONFIG SET. `is_given` is false for a default.
    pub fn set_flag(&mut self, name: &str, value: Value, is_given: bool) {
        self.flags.insert(name, value);
        self.changed.remove(name);
        self.given.retain(|known| known != name);
        self.given.extend(is_given.then(|| name.to_owned()));
    }

    /// Changes values until the node restarts.
    pub fn change(&mut self, values: &Values) {
        self.changed.extend(values);
    }

    /// The values of the flags and the files.
    pub fn flags(&self) -> &Values {
        &self.flags
    }

    /// Whether an operator has chosen a value for this node.
    pub fn is_chosen(&self, name: &str) -> bool {
        self.is_given(name) || self.changed.get(name).is_some()
    }

    pub(super) fn is_given(&self, name: &str) -> bool {
        self.given.iter().any(|known| known == name)
    }

    /// Drops the changes that the cluster has superseded, when `catalog` replaces `before`.
    pub fn follow(&mut self, before: &Catalog, catalog: &Catalog) {
        let (was, is) = (self.after_restart(before), self.after_restart(catalog));
        let shared = catalog.shared();
        self.changed.take_if(&|name| {
            was.get(name) != is.get(name)
                || shared.values().get(name).is_some()
                || (name == PASSWORD && shared.is_adopted())
        });
    }

    /// The values that apply at this node. The password is the node's own.
    pub fn in_effect(&self, catalog: &Catalog) -> Values {
        let mut values: Values = self.after_restart(catalog);
        values.extend(&self.changed);
        values
    }

    fn after_restart(&self, catalog: &Catalog) -> Values {
        let mut values: Values = self.flags.clone();
        // Any node may be the primary of a stream, so all nodes need the same size of blocks.
        let stored =
            catalog.stored_parameters().filter(|it| !self.is_given(it.0) || it.0 == STREAM_BLOCK_LEN);
        stored.for_each(|(name, text)| values.insert_text(name, text));
        values.extend(catalog.shared().values());
        values
    }

    /// The changes that a restart of the node would undo.
    pub(super) fn unsaved(&self, catalog: &Catalog) -> Values {
        let (mut unsaved, later) = (self.changed.clone(), self.after_restart(catalog));
        unsaved.take_if(&|name| self.changed.get(name) == later.get(name));
        unsaved
    }

    /// The values that the node declares to its cluster. A witness counts only for the settings that it was given.
    pub fn declared(&self, is_witness: bool) -> Values {
        self.flags.clone().take_if(&|name| is_shared(name) && (!is_witness || self.is_given(name)))
    }

    /// The values that the node offers to a cluster that has yet to adopt any.
    pub fn offered(&self, catalog: &Catalog, is_witness: bool) -> Values {
        self.in_effect(catalog)
            .take_if(&|name| is_shared(name) && name != ACL_FILE && (!is_witness || self.is_chosen(name)))
    }
}
