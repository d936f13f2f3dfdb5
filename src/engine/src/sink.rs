//! Connects client sessions to the engine.

use crate::interface::Engine;
use ringdove_commands::op::{Lookup, Op, Submitted};
use ringdove_commands::session::{
    Backend, CatalogCommand, ClientRequest, ClusterRequest, OpId, Oversight, ScriptLocation,
};
use ringdove_core::clients::{ConnectionId, Pushes};
use ringdove_core::forget::{ForgetError, Forgetting};
use ringdove_core::ids::{Level, PartitionId, TableVersion};
use ringdove_core::loss::{AcceptLossError, Loss};
use ringdove_core::mutants::Mutation;
use ringdove_core::outcome;
use ringdove_core::pubsub::Publication;
use ringdove_core::resp::Proto;
use ringdove_core::script::ScriptHash;
use ringdove_core::time::Now;

/// Adapts an engine to [`Backend`] for one reply sink, such as a connection.
pub struct EngineSink<'a> {
    /// The engine.
    pub engine: &'a mut Engine,
    /// The time.
    pub now: Now,
    /// The sink that gets the replies: [`outcome::RequestId::sink`].
    pub sink: u64,
}

impl EngineSink<'_> {
    #[inline(always)]
    fn request_id(&self, OpId(number): OpId) -> outcome::RequestId {
        outcome::RequestId { sink: self.sink, number }
    }
}

impl Backend for EngineSink<'_> {
    fn partition_count(&self) -> u16 {
        self.engine.table().settings.partitions
    }

    fn partition_table(&self) -> &ringdove_core::table::Table {
        self.engine.table()
    }

    fn level(&self) -> Level {
        self.engine.table().level
    }

    #[inline(always)]
    fn submit(&mut self, request_id: OpId, mut op: Op<'_>, out: &mut Vec<u8>) -> Submitted {
        op.no_touch = self.engine.is_no_touch(ConnectionId(self.sink));
        self.engine.submit(self.now, self.request_id(request_id), &op, out)
    }

    fn publish(&mut self, request_id: OpId, publication: &Publication<'_>, out: &mut Vec<u8>) -> Submitted {
        self.engine.publish(self.now, self.request_id(request_id), publication, out)
    }

    fn prefetch(&self, keys: &[(PartitionId, u64)], writes: bool) {
        self.engine.prefetch(keys, writes);
    }

    fn find_hints(&self, lookups: &mut [Option<Lookup<'_>>]) {
        self.engine.find_hints(lookups);
    }

    fn use_hints(&self, next: Option<&Lookup<'_>>, later: Option<&Lookup<'_>>) {
        self.engine.use_hints(next, later);
    }

    fn stop_waiting(&mut self) {
        self.engine.stop_waiting(self.now, self.sink);
    }

    fn kill_scripts(&mut self, request_id: OpId, out: &mut Vec<u8>) -> Submitted {
        self.engine.kill_scripts(self.now, self.request_id(request_id), out)
    }

    fn running_script(&self) -> Option<ringdove_core::script::RunningScript> {
        self.engine.running_script()
    }

    fn ask_nodes(
        &mut self,
        op_id: OpId,
        request: ClusterRequest,
        proto: Proto,
        _: &mut Vec<u8>,
    ) -> Submitted {
        self.engine.ask_nodes(self.now, self.request_id(op_id), request, proto);
        Submitted::Pending(0)
    }

    fn request(&mut self, request: ClientRequest<'_>) {
        self.engine.request(self.now, ConnectionId(self.sink), request);
    }

    fn take_pushes(&mut self, replied_before: u64) -> Pushes {
        self.engine.take_pushes(self.now, ConnectionId(self.sink), replied_before)
    }

    #[inline]
    fn oversight(&self) -> Oversight {
        self.engine.oversight(self.now)
    }

    fn cancel(&mut self, OpId(first): OpId, count: u64) {
        self.engine.cancel(self.now, self.sink, first..first + count);
    }

    fn mono_us(&self) -> u64 {
        self.now.mono_us
    }

    fn entropy(&mut self) -> u64 {
        self.engine.random()
    }

    fn use_catalog(&mut self, op_id: OpId, command: CatalogCommand, out: &mut Vec<u8>) -> Submitted {
        self.engine.use_catalog(self.now, self.request_id(op_id), command, out)
    }

    fn users_state(&self) -> ringdove_commands::session::UsersState {
        self.engine.users_state()
    }

    fn cache_script(&mut self, body: &[u8]) -> Result<ScriptHash, String> {
        self.engine.cache_script(body)
    }

    fn find_script(&mut self, hash: &ScriptHash) -> ScriptLocation {
        self.engine.find_script(hash)
    }

    fn find_function(&mut self, name: &[u8]) -> TableVersion {
        self.engine.find_function(name)
    }

    fn accept_loss(&mut self, loss: Loss) -> Result<usize, AcceptLossError> {
        self.engine.accept_loss(self.now, loss)
    }

    fn forget(&mut self, member: &[u8]) -> Result<Forgetting, ForgetError> {
        self.engine.forget(self.now, member)
    }

    fn leave(&mut self) -> Option<usize> {
        self.engine.leave_for_good(self.now)
    }

    fn mutation(&self) -> Mutation {
        self.engine.config().mutation
    }
}
