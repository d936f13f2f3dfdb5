//! Connects client sessions to the engine.

use super::Engine;
use crate::node::{Node, Purpose, Then, is_cut_off_from_voters, latest_version, refuse};
use ringdove_commands::op::{LOADING, Lookup, Op, Submitted};
use ringdove_core::clients::{ConnectionId, Pushes, Question, Tally};
use ringdove_core::flow::Scope;
use ringdove_core::forget::{ForgetError, Forgetting};
use ringdove_core::ids::{PartitionId, TableVersion};
use ringdove_core::loss::{AcceptLossError, Loss};
use ringdove_core::mutants::Mutation;
use ringdove_core::outcome::RequestId;
use ringdove_core::pubsub::Publication;
use ringdove_core::resize::Resize;
use ringdove_core::resp::Proto;
use ringdove_core::script::ScriptHash;
use ringdove_core::time::Now;
use ringdove_session::{
    Backend, CatalogCommand, ClientRequest, ClusterRequest, NodeRequest, OpId, Oversight, ScriptLocation,
};

/// Adapts an engine to [`Backend`] for one reply sink, such as a connection.
pub struct EngineSink<'a> {
    /// The engine.
    pub engine: &'a mut Engine,
    /// The time.
    pub now: Now,
    /// The sink that gets the replies: [`RequestId::sink`].
    pub sink: u64,
}

impl EngineSink<'_> {
    /// The engine, which has been told the time.
    fn engine(&mut self) -> &mut Engine {
        self.engine.node.cx.view.set_now(self.now);
        self.engine
    }

    #[inline(always)]
    fn request_id(&self, OpId(number): OpId) -> RequestId {
        RequestId { sink: self.sink, number }
    }
}

impl Backend for EngineSink<'_> {
    fn partition_count(&self) -> u16 {
        self.engine.table().settings.partitions
    }

    fn partition_table(&self) -> &ringdove_core::table::Table {
        self.engine.table()
    }

    #[inline(always)]
    fn submit(&mut self, request_id: OpId, mut op: Op<'_>, out: &mut Vec<u8>) -> Submitted {
        op.no_touch = self.engine.is_no_touch(ConnectionId(self.sink));
        self.engine.submit(self.now, self.request_id(request_id), &op, out)
    }

    fn runs_alone(&self) -> bool {
        true
    }

    fn splits_writes(&self) -> bool {
        self.engine.config().splits_writes
    }

    fn write_atomically(&mut self, op_id: OpId, op: Op<'_>, out: &mut Vec<u8>) -> Submitted {
        let request_id: RequestId = self.request_id(op_id);
        super::spanning_writes::submit(self.engine(), request_id, &op, out)
    }

    fn publish(&mut self, request_id: OpId, publication: &Publication<'_>, out: &mut Vec<u8>) -> Submitted {
        self.engine.publish(self.now, self.request_id(request_id), publication, out)
    }

    fn prefetch(&self, keys: &[(PartitionId, u64)], writes: bool) {
        self.engine.view().prefetch(keys, writes);
    }

    fn find_hints(&self, lookups: &mut [Option<Lookup<'_>>]) {
        self.engine.view().find_hints(lookups);
    }

    fn use_hints(&self, next: Option<&Lookup<'_>>, later: Option<&Lookup<'_>>) {
        self.engine.view().use_hints(next, later);
    }

    fn stop_waiting(&mut self) {
        self.engine.stop_waiting(self.now, self.sink);
    }

    fn kill_scripts(&mut self, request_id: OpId, out: &mut Vec<u8>) -> Submitted {
        self.engine.kill_scripts(self.now, self.request_id(request_id), out)
    }

    fn running_script(&self) -> Option<ringdove_core::script::RunningScript> {
        self.engine.view().running_script()
    }

    fn ask_nodes(
        &mut self,
        op_id: OpId,
        request: ClusterRequest,
        proto: Proto,
        _: &mut Vec<u8>,
    ) -> Submitted {
        let (question, then) = match request {
            ClusterRequest::Ask(question) => (question, Then::Reply),
            ClusterRequest::Monitor => (Question::Barrier, Then::Monitor),
            ClusterRequest::Track(options) => {
                (options.redirect.map_or(Question::Barrier, Question::Redirect), Then::Track(options))
            }
        };
        let purpose = Purpose::Client { request_id: self.request_id(op_id), proto, then };
        self.engine.input(self.now, |engine| engine.ask(question, purpose));
        Submitted::Pending(0)
    }

    fn request(&mut self, request: ClientRequest<'_>) {
        let connection = ConnectionId(self.sink);
        let engine: &mut Engine = self.engine();
        // Earlier writes and commands must be handled first.
        engine.collect();
        let node = &mut engine.node;
        match request {
            ClientRequest::Depart { has_writes } => {
                node.ops.router.departures.note(connection.0, node.cx.view.now.mono_us);
                if has_writes {
                    node.ops.router.routes.drain_unsent(connection.0);
                    node.ops.abandon_writes(&mut node.cx);
                }
            }
            ClientRequest::PutBack(reply) => {
                let now: Now = node.cx.view.now;
                engine.input(now, |engine| super::put_backs::begin(&mut engine.node, reply, false));
            }
            ClientRequest::CountRepeatedRead => node.cx.stats.reads_repeated += 1,
            ClientRequest::CountLargeWrite => node.cx.stats.large_writes_split += 1,
            ClientRequest::NoTouch(is_on) => engine.set_no_touch(connection, is_on),
            ClientRequest::Answer(query, count) => node.answer_query(query, Tally::of(count)),
            request => node.clients.request(&mut node.cx, connection, request),
        }
    }

    fn take_pushes(&mut self, replied_before: u64) -> Pushes {
        let connection = ConnectionId(self.sink);
        let engine: &mut Engine = self.engine();
        // The connection's own writes may have invalidated keys, and the keys that its scripts have read must be
        // registered before those reads end.
        engine.collect();
        engine.node.clients.take_pushes(&mut engine.node.cx, connection, replied_before)
    }

    #[inline]
    fn oversight(&self) -> Oversight {
        let (engine, now) = (&*self.engine, self.now);
        let view = &engine.node.cx.view;
        Oversight { is_monitored: view.reported.commands, pause: view.pause.mode_at(now.wall_ms), now }
    }

    fn cancel(&mut self, OpId(first): OpId, count: u64) {
        self.engine.cancel(self.now, self.sink, first..first + count);
    }

    fn mono_us(&self) -> u64 {
        self.now.mono_us
    }

    fn hindered_until_us(&mut self, scope: Scope) -> u64 {
        let departures = &self.engine.node.ops.router.departures;
        match scope {
            Scope::One(partition) => departures.hindered_until_us(partition),
            Scope::Several => departures.failure_us,
        }
    }

    fn entropy(&mut self) -> u64 {
        self.engine.node.cx.process.random()
    }

    fn use_catalog(&mut self, op_id: OpId, command: CatalogCommand, out: &mut Vec<u8>) -> Submitted {
        let request_id: RequestId = self.request_id(op_id);
        let engine: &mut Engine = self.engine();
        let is_loading = engine.view().is_loading();
        let Node { cx, catalog, .. } = &mut engine.node;
        let submitted = match command {
            CatalogCommand::Query(query) if query.is_local() || !is_loading => {
                catalog.query(cx, request_id, query, out)
            }
            CatalogCommand::Update(update) => catalog.update(cx, request_id, update, out),
            CatalogCommand::Query(_) => refuse(LOADING, out),
        };
        if let Submitted::Pending(_) = submitted {
            engine.settle();
        }
        submitted
    }

    fn observe(&mut self, op_id: OpId, request: NodeRequest, out: &mut Vec<u8>) -> Submitted {
        let request_id: RequestId = self.request_id(op_id);
        self.engine.input(self.now, |engine| match request {
            NodeRequest::Cut(request) => {
                engine.node.cuts.begin(&mut engine.node.cx, request_id, request);
                Submitted::Pending(0)
            }
            NodeRequest::Pull(pull) => {
                engine.pull_records(&pull, out);
                Submitted::Done
            }
        })
    }

    fn users_state(&self) -> ringdove_session::UsersState {
        self.engine.view().users_state()
    }

    fn cache_script(&mut self, body: &[u8]) -> Result<ScriptHash, String> {
        let engine: &mut Engine = self.engine();
        engine.node.catalog.cache.insert(&engine.node.cx.view.table.catalog, body)
    }

    fn find_script(&mut self, hash: &ScriptHash) -> ScriptLocation {
        let engine: &mut Engine = self.engine();
        match engine.node.catalog.find_script(&engine.node.cx.view, hash) {
            Some(location) => location,
            None if is_cut_off_from_voters(&engine.node.cx) => ScriptLocation::Unknown,
            None => ScriptLocation::Catalog(latest_version(&engine.node.cx.view, &engine.node.cx.peers)),
        }
    }

    fn find_function(&mut self, name: &[u8]) -> TableVersion {
        let engine: &mut Engine = self.engine();
        let (table, latest) = (engine.table(), latest_version(&engine.node.cx.view, &engine.node.cx.peers));
        // Unlike a script, a function that this node knows may have been replaced in a later table.
        match table.catalog.function(name) {
            Some(_) if latest == table.version => table.catalog.version(),
            _ => latest,
        }
    }

    fn accept_loss(&mut self, loss: Loss, is_forced: bool) -> Result<usize, AcceptLossError> {
        if self.engine.view().is_refused() && !is_forced {
            return Err(AcceptLossError::Running);
        }
        self.engine.admin(self.now).accept_loss(loss)
    }

    fn forget(&mut self, member: &[u8]) -> Result<Forgetting, ForgetError> {
        self.engine.admin(self.now).forget(member)
    }

    fn resize(&mut self, op_id: OpId, resize: Resize, out: &mut Vec<u8>) -> Submitted {
        let request_id = self.request_id(op_id);
        self.engine.admin(self.now).resize(Some(request_id), resize, out)
    }

    fn mutation(&self) -> Mutation {
        self.engine.config().mutation
    }
}
