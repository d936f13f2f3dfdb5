//! Decides what the built-in secret opens, and which step a cluster of the previous release needs before its level closes such doors.
//!
//! **Invariant.** While the user `default` is *guarded*, which means that it needs a password or is off, the built-in secret admits no
//! client without a login. At level 8, it admits no node either.

use super::catalog::CatalogClient;
use super::{Context, Node};
use crate::context::UpgradeStep;
use ringdove_core::catalog::shared::counts;
use ringdove_core::ids::{Level, NodeId};
use ringdove_core::table::Table;

/// The upgrade step that a node lacks. `is_guarded` describes its user `default`.
pub(super) fn missing_step(cx: &Context, is_guarded: bool, has_chosen_mode: bool) -> Option<UpgradeStep> {
    let (table, config, me) = (&cx.view.table, &cx.view.config, cx.view.me);
    // A node stays a member of a larger cluster while its only peer restarts.
    let has_peer: bool = cx.view.missing_step == Some(UpgradeStep::Secret)
        || (table.is_live(me) && table.members.values().any(|it| it.node != me && counts(table, it)));
    match is_guarded {
        _ if table.level >= Level::CLOSED_DOORS => None,
        true => (!config.has_secret && has_peer).then_some(UpgradeStep::Secret),
        false => (config.is_exposed && !has_chosen_mode).then_some(UpgradeStep::Password),
    }
}

/// What the built-in secret opens at a node.
#[derive(Clone, Copy)]
pub struct Doors<'a> {
    cx: &'a Context,
    catalog: &'a CatalogClient,
    /// The table of the node's cluster, or that of its data directory.
    table: &'a Table,
}

impl<'a> Doors<'a> {
    pub(crate) fn of(Node { cx, catalog, recovery, .. }: &'a Node) -> Doors<'a> {
        Doors { cx, catalog, table: recovery.former_table(&cx.view) }
    }

    /// Whether the user `default` is guarded, as far as the node knows. Clients with the built-in secret must then log in.
    pub fn is_guarded(self) -> bool {
        self.catalog.is_guarded(self.cx, self.table)
    }

    /// Whether the node refuses a link with `peer`, which has only the built-in secret.
    pub fn refuses_built_in_secret(self, peer: NodeId) -> bool {
        self.table.level >= Level::CLOSED_DOORS
            && !self.table.members.contains_key(&peer)
            && self.is_guarded()
    }

    /// The upgrade step for lack of which the node holds the level of its cluster.
    pub fn missing_step(self) -> Option<UpgradeStep> {
        self.cx.view.missing_step.filter(|_| self.cx.view.table.incarnation.0 != 0)
    }

    /// Whether the node must not enter a cluster of several nodes at `level`.
    pub(super) fn lacks_secret_for(self, level: Level) -> bool {
        level >= Level::CLOSED_DOORS && !self.cx.view.config.has_secret && self.is_guarded()
    }
}
