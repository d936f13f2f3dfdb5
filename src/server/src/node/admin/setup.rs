//! Collects the facts from which the findings about the set-up follow.

use super::Sources;
use crate::admin_http::{RefusedJoinerView, SetupView};
use crate::node::password_states::Announcer;
use crate::process::Sampler;
use crate::quic::{Mesh, RefusedJoiner};
use ringdove_core::acl::{DEFAULT_USER, User};
use ringdove_core::ids::NodeId;
use ringdove_core::small_map::SmallMap;
use ringdove_engine::interface::EngineView;
use ringdove_session::UsersState;
use std::net::SocketAddr;

#[derive(Default)]
pub(super) struct Setup {
    process: Sampler,
    announcer: Announcer,
    /// Whether each linked peer uses the previous secret. A process keeps its secret, and the check verifies signatures.
    uses_previous_secret: SmallMap<NodeId, bool>,
}

/// What a Redis client may do at this node without a password.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Anonymous {
    Nothing,
    Something,
    Everything,
}

impl Anonymous {
    /// Returns `None` until the node knows its users.
    fn at(engine: EngineView<'_>, has_password: bool) -> Option<Anonymous> {
        let initial: User = User::initial(DEFAULT_USER);
        let user: &User = engine.table().catalog.user(DEFAULT_USER).map_or(&initial, |(_, user)| user);
        (engine.users_state() == UsersState::Known).then_some(
            match user.is_enabled && user.is_open(has_password) {
                false => Anonymous::Nothing,
                true if user.is_unrestricted() => Anonymous::Everything,
                true => Anonymous::Something,
            },
        )
    }
}

impl Setup {
    /// The resident memory of the process, in bytes.
    pub(super) fn resident_bytes(&self) -> u64 {
        self.process.usage().resident_bytes
    }

    /// Returns the current facts, and tells the other members whether this node requires a password.
    pub(super) fn update(&mut self, Sources { core, front, mesh, .. }: &Sources) -> SetupView {
        let has_password: bool = front.has_password();
        let anonymous: Option<Anonymous> = core.inspect(|engine, _| Anonymous::at(engine, has_password));
        let requires_password: Option<bool> = anonymous.map(|it| it == Anonymous::Nothing);
        if let Some(requires_password) = requires_password {
            self.announcer.announce(core, mesh, requires_password);
        }
        self.follow_secrets(mesh);
        let joiner = |it: RefusedJoiner| RefusedJoinerView {
            name: it.name,
            source: it.source.to_string(),
            advertised: it.advertised.to_string(),
        };
        let mut view = SetupView {
            is_quic_open: mesh.accepts_built_in_secret()
                && anonymous.is_some_and(|it| it != Anonymous::Everything),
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
            let own: Option<(NodeId, bool)> = requires_password.map(|state| (engine.me(), state));
            for (node, state) in own.into_iter().chain(core.0.password_states.of_members(engine)) {
                let names =
                    if state { &mut view.members_with_password } else { &mut view.members_without_password };
                names.extend(table.members.get(&node).map(|member| member.name.clone()));
            }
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
