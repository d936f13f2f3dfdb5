//! Collects the facts from which the findings about the set-up follow.

use super::Sources;
use crate::admin_http::{DisagreementView, RefusedJoinerView, SetupView, UpgradeStepView};
use crate::process::Sampler;
use crate::quic::{Mesh, RefusedJoiner};
use ringdove_core::catalog::shared::{Disagreement, Value, default_user};
use ringdove_core::ids::NodeId;
use ringdove_core::small_map::SmallMap;
use ringdove_core::table::Table;
use ringdove_core::text::visible;
use ringdove_engine::interface::EngineView;
use ringdove_engine::node::UpgradeStep;
use ringdove_session::UsersState;
use std::net::SocketAddr;

#[derive(Default)]
pub(super) struct Setup {
    process: Sampler,
    /// Whether each linked peer uses the previous secret. A process keeps its secret, and the check verifies signatures.
    uses_previous_secret: SmallMap<NodeId, bool>,
}

/// Adds what the node knows about passwords and shared settings.
fn describe_settings(engine: EngineView<'_>, accepts_built_in_secret: bool, view: &mut SetupView) {
    let table: &Table = engine.table();
    let shared = table.catalog.shared();
    let step = |it: UpgradeStep| UpgradeStepView { problem: it.to_string(), remedy: it.remedy() };
    view.missing_step = engine.doors().missing_step().map(step);
    view.disagreements = shared.disagreements(table).iter().map(|it| disagreement(table, it)).collect();
    if engine.users_state() != UsersState::Known {
        return;
    }
    let default = default_user(table, engine.config().password);
    view.is_quic_open = accepts_built_in_secret && !default.is_guarded() && !default.is_unrestricted();
    for member in table.live_members() {
        let is_guarded: bool = match shared.declaration_of(member.node) {
            _ if member.node == engine.me() => default.is_guarded(),
            Some(declaration) => default_user(table, declaration.values.password()).is_guarded(),
            None => continue,
        };
        let names =
            if is_guarded { &mut view.members_with_password } else { &mut view.members_without_password };
        names.push(member.name.clone());
    }
}

fn disagreement(table: &Table, Disagreement { name, values }: &Disagreement<'_>) -> DisagreementView {
    let mut files: usize = 0;
    let mut describe = |(value, nodes): &(&Value, Vec<NodeId>)| {
        let value: String = match value {
            Value::Text(text) => format!("'{}'", visible(text)),
            Value::Password(None) | Value::AclFile(None) => "no file".to_owned(),
            _ => {
                files += 1;
                format!("file {files}")
            }
        };
        (value, nodes.iter().map(|&node| table.name_of(node).to_owned()).collect())
    };
    DisagreementView { setting: (*name).to_owned(), members: values.iter().map(&mut describe).collect() }
}

impl Setup {
    /// The resident memory of the process, in bytes.
    pub(super) fn resident_bytes(&self) -> u64 {
        self.process.usage().resident_bytes
    }

    /// Returns the current facts.
    pub(super) fn update(&mut self, Sources { core, mesh, .. }: &Sources) -> SetupView {
        self.follow_secrets(mesh);
        let joiner = |it: RefusedJoiner| RefusedJoinerView {
            name: it.name,
            source: it.source.to_string(),
            advertised: it.advertised.to_string(),
        };
        let mut view = SetupView {
            accepts_previous_secret: mesh.accepts_previous_secret(),
            taken_address: mesh.is_address_taken().then(|| mesh.advertised_addr().to_string()),
            refused_joiners: mesh.refused_joiners().into_iter().map(joiner).collect(),
            memory_limit_bytes: self.process.system().1,
            ..SetupView::default()
        };
        let narrow: Vec<SocketAddr> = mesh.narrow_paths();
        core.inspect(|engine, _| {
            view.exceeded_default_bytes = ringdove_engine::interface::exceeded_memory_limit(engine);
            let table = engine.table();
            describe_settings(engine, mesh.accepts_built_in_secret(), &mut view);
            let behind =
                table.live_members().filter(|it| self.uses_previous_secret.get(&it.node) == Some(&true));
            view.members_with_previous_secret = behind.map(|member| member.name.clone()).collect();
            let described = |addr: SocketAddr| match table.members.values().find(|member| member.quic == addr)
            {
                Some(member) => format!("{} ({addr})", member.name),
                None => addr.to_string(),
            };
            view.narrow_paths = narrow.into_iter().map(described).collect();
        });
        view
    }

    fn follow_secrets(&mut self, mesh: &Mesh) {
        if mesh.accepts_previous_secret() {
            let uses = |peer: NodeId| {
                self.uses_previous_secret.get(&peer).copied().or_else(|| mesh.uses_previous_secret(peer))
            };
            self.uses_previous_secret =
                mesh.peers().into_iter().filter_map(|peer| Some((peer, uses(peer)?))).collect();
        }
    }
}
