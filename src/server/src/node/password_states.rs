//! Tells the other members whether this node's Redis clients need a password.
//!
//! Every node serves all keys, so one member without a password opens the whole cluster. A node sends its state once on each link,
//! and again when the state changes. An idle cluster sends nothing.

use super::NodeCore;
use super::surveys::PASSWORD_STATE;
use crate::quic::Mesh;
use crate::task::spawn_local;
use bytes::Bytes;
use parking_lot::Mutex;
use ringdove_core::ids::NodeId;
use ringdove_core::small_map::SmallMap;
use ringdove_engine::interface::EngineView;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Whether each of the other nodes requires a password.
#[derive(Default)]
pub(super) struct PasswordStates(Mutex<SmallMap<NodeId, bool>>);

impl PasswordStates {
    /// Keeps the state in a request of `peer`. Returns false if the request is of another kind.
    pub(super) fn receive(&self, peer: NodeId, request: &[u8]) -> bool {
        let Some(&[state, ..]) = request.strip_prefix(PASSWORD_STATE) else { return false };
        self.0.lock().insert(peer, state != 0);
        true
    }

    /// The known states of the live members. Forgets the nodes that are gone.
    pub(super) fn of_members(&self, engine: EngineView<'_>) -> Vec<(NodeId, bool)> {
        let mut states = self.0.lock();
        states.retain(|node, _| engine.table().members.contains_key(node) || engine.peers().linked(*node));
        states.iter().map(|(&node, &state)| (node, state)).filter(|it| engine.table().is_live(it.0)).collect()
    }
}

/// What a peer knows of this node's state.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Told {
    Nothing,
    /// A request is in progress. A second one could overtake it.
    Pending,
    State(bool),
}

/// Sends this node's state. Remembers for each peer when its link came up, and what was sent since.
#[derive(Default)]
pub(super) struct Announcer(SmallMap<NodeId, (u64, Rc<Cell<Told>>)>);

impl Announcer {
    /// Sends the state to the peers that do not know it.
    pub(super) fn announce(&mut self, core: &NodeCore, mesh: &Mesh, requires_password: bool) {
        let links: SmallMap<NodeId, u64> = core.inspect(|engine, _| {
            let linked = engine.peers().iter().filter(|(_, peer)| peer.linked);
            linked.map(|(node, peer)| (node, peer.linked_us)).collect()
        });
        self.0.retain(|peer, (linked_us, _)| links.get(peer) == Some(linked_us));
        let wanted = Told::State(requires_password);
        for (&peer, &linked_us) in links.iter() {
            let (_, told) =
                self.0.entry(peer).or_insert_with(|| (linked_us, Rc::new(Cell::new(Told::Nothing))));
            if ![wanted, Told::Pending].contains(&told.get()) {
                told.set(Told::Pending);
                let request: Bytes = [PASSWORD_STATE, &[requires_password.into()]].concat().into();
                let (answer, told) = (mesh.request(peer, request, TIMEOUT), told.clone());
                spawn_local(async move { told.set(answer.await.map_or(Told::Nothing, |_| wanted)) });
            }
        }
    }
}
