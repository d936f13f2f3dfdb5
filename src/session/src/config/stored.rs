//! The parameters that CONFIG REWRITE stores in the catalog for the whole cluster.
//!
//! A node takes each parameter from its own settings (a flag, a variable or the file), or else from the catalog, or
//! else from the default. CONFIG SET overrides that value until the node restarts or the stored value changes.

use super::{EVENTS, SURVIVAL, apply, visit_all};
use crate::answer::{Answer, Context};
use crate::{Host, NodeInfo, Telemetry};
use ringdove_commands::command::CommandError;
use ringdove_core::acl::DEFAULT_USER;
use ringdove_core::catalog::{Catalog, CatalogChange};
use ringdove_core::resp::ReplyWriter;
use std::collections::{BTreeMap, BTreeSet};

/// Parameters that are never stored, because the partition table holds them already, because they follow from another
/// parameter, or because they only make sense for one node.
const UNSTORED: [&str; 6] = ["replicas", "min-copies", EVENTS, SURVIVAL, "cluster-enabled", "hold-level"];

/// Values by the names of their parameters.
type Values = BTreeMap<String, String>;

fn current(telemetry: &Telemetry, node_info: &impl NodeInfo) -> Values {
    let mut values = Values::new();
    visit_all(telemetry, node_info, &mut |name, value| {
        // A derived limit belongs to one machine, and may change without CONFIG SET.
        let value: &str =
            if name == "maxmemory" && node_info.has_default_memory_limit() { "default" } else { value };
        if !UNSTORED.contains(&name) {
            values.insert(name.to_owned(), value.to_owned());
        }
    });
    values
}

/// What a node must remember to follow the stored parameters.
#[derive(Clone, Debug, Default)]
pub struct StoredParameters {
    /// The values with which the node started.
    initial: Values,
    /// The parameters that the node's own settings determine.
    pinned: BTreeSet<String>,
    /// The stored values that the node has seen last.
    seen: Values,
}

impl StoredParameters {
    /// Records the values with which a node starts. Stored values never replace those of the `pinned` parameters.
    pub fn begin(
        pinned: BTreeSet<String>,
        telemetry: &Telemetry,
        node_info: &impl NodeInfo,
    ) -> StoredParameters {
        StoredParameters { initial: current(telemetry, node_info), pinned, seen: Values::new() }
    }

    /// Applies the stored values that have changed since the last call, and restores the initial value of each
    /// parameter that is no longer stored. Returns the name, the value and the outcome of each such change.
    pub fn follow(
        &mut self,
        telemetry: &Telemetry,
        host: &mut impl Host,
    ) -> Vec<(String, String, Result<(), String>)> {
        let stored = host.table().catalog.parameters();
        let stored: Values = stored.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let before = std::mem::replace(&mut self.seen, stored);
        let changed = self.initial.iter().filter(|(name, _)| before.get(*name) != self.seen.get(*name));
        let changes: Vec<(&str, &str)> = changed
            .filter(|(name, _)| !self.pinned.contains(*name))
            .map(|(name, initial)| (name.as_str(), self.seen.get(name).unwrap_or(initial).as_str()))
            .collect();
        // Some values are only valid together. If the node refuses one of them, it still takes the others.
        let is_applied = changes.is_empty() || apply(changes.clone(), telemetry, host).is_ok();
        let outcomes = changes.into_iter().map(|(name, value)| {
            let outcome =
                if is_applied { Ok(()) } else { apply(vec![(name, value)], telemetry, host).map(drop) };
            (name.to_owned(), value.to_owned(), outcome.map_err(|error| error.to_string()))
        });
        outcomes.collect()
    }

    /// The value that a parameter would have after a restart of the node.
    fn after_restart(&self, name: &str) -> Option<&String> {
        self.seen.get(name).filter(|_| !self.pinned.contains(name)).or(self.initial.get(name))
    }
}

/// CONFIG REWRITE: stores the values that CONFIG SET has changed on this node.
pub(crate) fn rewrite(cx: &mut Context<'_, impl Host>) -> Result<Answer, CommandError> {
    let default_user = cx.host.table().catalog.user(DEFAULT_USER);
    if cx.host.has_temporary_password() && default_user.is_none_or(|(_, user)| user.uses_node_password) {
        return Err(CommandError::err(
            "CONFIG REWRITE stores no passwords, so a restart would undo CONFIG SET requirepass: nothing was stored. \
             Put the password in the file that --require-pass-file names and send SIGHUP, or use ACL SETUSER",
        ));
    }
    let parameters = cx.host.stored_parameters();
    let mut changed = current(cx.telemetry, cx.host);
    changed.retain(|name, value| parameters.after_restart(name).is_some_and(|later| later != value));
    Ok(configure(&mut changed.into_iter().map(|(name, value)| (name, Some(value))), &mut cx.reply))
}

/// CONFIG UNSET: removes stored values. Nodes return to their defaults.
pub(crate) fn unset(cx: &mut Context<'_, impl Host>, names: &[&[u8]]) -> Result<Answer, CommandError> {
    let (known, mut removed) = (current(cx.telemetry, cx.host), BTreeSet::new());
    for name in names {
        let name = super::canonical_name(name);
        if cx.host.table().catalog.parameters().any(|(stored, _)| stored == name) {
            removed.insert(name);
        } else if !known.contains_key(&name) {
            let name: String = name.chars().take(128).collect();
            return Err(CommandError::err(format_args!(
                "'{name}' is no parameter that CONFIG REWRITE stores"
            )));
        }
    }
    Ok(configure(&mut removed.into_iter().map(|name| (name, None)), &mut cx.reply))
}

/// CONFIG STORED: the stored parameters and their values.
pub(crate) fn list(node_info: &impl NodeInfo, reply: &mut ReplyWriter<'_>) {
    let catalog = &node_info.table().catalog;
    reply.map(catalog.parameters().count());
    for (name, value) in catalog.parameters() {
        reply.field(name).bulk(value.as_bytes());
    }
}

pub(super) fn configure(
    changes: &mut dyn Iterator<Item = (String, Option<String>)>,
    reply: &mut ReplyWriter<'_>,
) -> Answer {
    let changes: BTreeMap<_, _> =
        changes.map(|(name, value)| (format!("{}{name}", Catalog::PARAMETER_PREFIX), value)).collect();
    if changes.is_empty() {
        reply.ok();
        return Answer::Written;
    }
    Answer::Catalog(CatalogChange::Configure(changes))
}
