//! Serves QUIC clients. Each connection has one task, which drives a [`ClientSession`] and submits its requests to the
//! engine. The statistics and the list of clients are those of the Redis clients.

use super::NodeCore;
use super::access::Access;
use super::budget::Account;
use super::client_stream::{ClientWindows, Unsent, send_all};
use super::closing::Closing;
use super::leave_waiter::LeaveWaiter;
use super::reply_queue::{ReplyQueue, TAKEN_BYTES_MAX};
use super::resp::{Caller, CallerThread, RespServer};
use super::status_requests::StatusRequests;
use super::top::Sampler;
use crate::admin_http::AdminSource;
use ringdove_client::quic::ClientConnection;
use ringdove_commands::op::Submitted;
use ringdove_core::client_wire::frame::OFFLINE;
use ringdove_core::client_wire::view::ZONE_REQUEST;
use ringdove_core::client_wire::{
    CallId, ClientHost, ClientSession, ClusterView, Outcome, Refusal, Request, RequestHead, SessionLimits,
};
use ringdove_core::flow::{Holdings, Work};
use ringdove_core::ids::{Level, PartitionId};
use ringdove_core::outcome::{OpOutcome, Unavailable};
use ringdove_core::pubsub::Kind;
use ringdove_core::table::{MapDefaults, Table};
use ringdove_engine::node::renumbers_maps;
use ringdove_session::{Backend, Call, CallAccounts, CallUser, Calls, LoginChange};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::mpsc;

/// Serves the clients that the node's QUIC endpoint accepts, until the node ends. The endpoint stays on the links
/// thread, and the sessions are spread over all threads.
pub async fn accept(
    core: NodeCore,
    limits: SessionLimits,
    front: Arc<RespServer>,
    admin: AdminSource,
    mut clients: mpsc::UnboundedReceiver<(ClientConnection, Option<CallUser>)>,
) {
    let sampler: Arc<Sampler> = Arc::default();
    while let Some((connection, user)) = clients.recv().await {
        core.await_start().await;
        let (seat, served, admin) = (core.threads().seat(), core.clone(), admin.clone());
        let sampler: Arc<Sampler> = sampler.clone();
        front.spawn_caller(seat.thread, move |thread| async move {
            let status_requests =
                StatusRequests::new(served.clone(), admin, thread.server().clone(), sampler);
            serve(served, thread, limits, status_requests, connection, user).await;
            drop(seat);
        });
    }
}

/// Encodes the view of the partition table for a client in `zone`.
fn view_of(table: &Table, zone: Option<&str>) -> Arc<[u8]> {
    zone.map_or_else(|| ClusterView::of(table), |zone| ClusterView::from_zone(table, zone)).encode().into()
}

async fn serve(
    core: NodeCore,
    thread: CallerThread,
    limits: SessionLimits,
    mut status_requests: StatusRequests,
    connection: ClientConnection,
    user: Option<CallUser>,
) {
    let ClientConnection { hello, addr, mut send, mut recv, connection } = connection;
    tracing::debug!(%addr, name = %hello.name, "client connected");
    let sink = ReplyQueue::timed();
    let number = core.open_sink(sink.clone());
    let woken: Arc<ReplyQueue> = sink.clone();
    let account: Account = core.budget().open(move || woken.wake.notify());
    let settle = |session: &mut ClientSession| {
        let holdings: Holdings = session.holdings();
        sink.outlet(&account).settle(session.meter(), holdings);
    };
    let mut windows = ClientWindows::new(connection.clone(), core.budget().clone());
    let mut tables = core.tables();
    // The client takes the ids of its maps from this table's cluster.
    let mut announced: Arc<Table> = tables.borrow_and_update().clone();
    let first_view = view_of(&announced, None);
    let mut zone: Option<String> = None;
    let mut session = ClientSession::new(limits, first_view);
    *session.meter() = core.budget().meter();
    let mut calls = Calls::at_primaries(user).with_address(addr);
    let mut caller: Caller = thread.register(number, addr, &hello.name, calls.user_name());
    let mut maps = AwaitedMaps::default();
    let mut leave_waiter = LeaveWaiter::new(core.clone());
    let mut closing = Closing::new(&core);
    let mut out = Vec::new();
    let (mut summary, mut has_changed) = (core.summary(), false);
    let result = loop {
        if sink.messages().has_overflowed() {
            tracing::warn!(%addr, "closed a client whose unread messages exceed --max-subscriber-buffer");
            break Ok(());
        }
        if caller.is_killed() {
            break Ok(());
        }
        if status_requests.is_awaited() {
            status_requests.answer_one(&mut session).await;
        }
        let shared = session.take_output(&mut out);
        if out.is_empty() {
            caller.report(0, 0);
        } else {
            let Ok(waited_us) = core.commit(std::mem::take(&mut has_changed)).await else { break Ok(()) };
            caller.report(waited_us, out.len() + shared.bytes());
            windows.note(out.len() + shared.bytes(), calls.is_observer());
            let sent = tokio::select! {
                biased;
                sent = send_all(&mut send, (&out[..], shared), &sink, &mut session, &account, calls.is_observer()) => sent,
                () = caller.killed() => Err(Unsent::Lost),
            };
            match sent {
                Ok(()) => settle(&mut session),
                Err(Unsent::Overflow) => continue,
                Err(Unsent::Lost) => break Ok(()),
                Err(Unsent::Overdrawn) => {
                    core.budget().note_overdraft(addr);
                    break Ok(());
                }
                Err(Unsent::Stalled) => {
                    core.budget().note_obstruction(addr);
                    break Ok(());
                }
            }
            ringdove_core::frame::empty(&mut out);
        }
        if session.wants_input() && session.meter().is_obstructive() {
            core.budget().note_obstruction(addr);
            break Ok(());
        }
        if calls.is_closing() && session.in_flight() == 0 && !leave_waiter.has_answered() {
            // Closing the connection would discard the replies that the client has not received yet.
            if send.finish().is_ok() {
                let _gone = tokio::time::timeout(RECEIPT_TIMEOUT, send.stopped()).await;
            }
            break Ok(());
        }
        crate::scheduler::yield_if_due().await;
        let has_messages_due = sink.messages().bytes() > 0 && session.takes_messages();
        let chunk;
        let input: &[u8];
        tokio::select! {
            read = recv.read_chunk(256 << 10, true), if session.wants_input() => match read {
                Ok(Some(read)) => {
                    chunk = read.bytes;
                    input = &chunk;
                }
                _ => break Ok(()),
            },
            () = sink.wake() => input = &[],
            () = caller.killed() => continue,
            _ = connection.closed(), if !session.wants_input() => break Ok(()),
            () = std::future::ready(()), if session.is_behind() || has_messages_due => input = &[],
            () = std::future::ready(()), if status_requests.is_awaited() => continue,
            () = closing.begun(), if !calls.is_closing() => {
                calls.close(&mut core.access(&mut summary, number));
                caller.unlist();
                input = &[];
            }
            () = leave_waiter.due(), if leave_waiter.is_awaited() => {
                leave_waiter.answer(&mut session);
                continue;
            }
            changed = tables.changed() => {
                if changed.is_err() {
                    break Ok(());
                }
                let table = tables.borrow_and_update().clone();
                if renumbers_maps(&announced, &table) {
                    break Ok(());
                }
                announced = table.clone();
                // The client subscribes again, and is told why that fails.
                if table.catalog.out_of_service().is_some()
                    && core.inspect(|engine, _| !engine.registry().counts(number).is_none())
                {
                    break Ok(());
                }
                session.push_view(view_of(&table, zone.as_deref()));
                let awaited = maps.0.len();
                maps.open(&table, &mut session);
                // Wait until the new maps are on disk, so that their ids can't be given to other maps after a power
                // failure.
                if maps.0.len() < awaited && core.wait_all_synced().await.is_err() {
                    break Ok(());
                }
                if !calls.has_user() {
                    continue;
                }
                input = &[];
            }
        }
        windows.note(input.len(), calls.is_observer());
        // The writes that fill the budget may be waiting for an observer to end its pause.
        if calls.is_observer() || calls.is_closing() {
            session.meter().exempt();
        }
        account.offer(session.meter());
        let maps_awaited = maps.0.len();
        let received = {
            let mut host = Host {
                calls: &mut calls,
                accounts: &mut caller.accounts,
                maps: &mut maps,
                leave_waiter: &mut leave_waiter,
                status_requests: &mut status_requests,
                zone: &mut zone,
                denied: Vec::new(),
                work: None,
                core: &core,
                access: core.access(&mut summary, number),
            };
            // Requests that are on their way would reach other maps. On a new connection, the client translates their ids.
            if !host.follow_users() || renumbers_maps(&announced, host.access.table()) {
                break Ok(());
            }
            host.accounts.begin_turn(host.access.now());
            let mut taken_bytes: usize = 0;
            while let Some((operation, reply)) = sink.next() {
                has_changed = true;
                taken_bytes += reply.len();
                if let Some(executions) = &sink.executions {
                    executions.take(|operation, us| host.accounts.note_execution(host.calls, operation, us));
                }
                if let Some((request_id, reply)) = host.calls.reply(operation, reply, &mut host.access) {
                    host.accounts.note_reply(request_id, &reply);
                    let outcome = outcome_of(reply.outcome(), host.calls);
                    session.complete(CallId(request_id), outcome, host.payload(outcome, &reply));
                }
                if taken_bytes >= TAKEN_BYTES_MAX {
                    sink.wake.notify();
                    break;
                }
            }
            let received = session.receive(input, &mut host);
            host.denied.iter().for_each(|(id, error)| session.complete(*id, Outcome::Ok, error.as_bytes()));
            if sink.take_missed() {
                session.may_have_missed();
            }
            while session.takes_messages()
                && let Some(message) = sink.messages().next()
            {
                session.put_message(&message);
            }
            host.maps.open(host.access.table(), &mut session);
            host.accounts.end_turn(&|| core.mono_us());
            has_changed |= host.access.finish();
            received
        };
        settle(&mut session);
        if maps.0.len() < maps_awaited && core.wait_all_synced().await.is_err() {
            break Ok(());
        }
        if let Err(error) = received {
            break Err(error);
        }
    };
    core.with(|engine, now| {
        engine.stop_waiting(now, number);
        if session.in_flight() > 0 {
            engine.abandon_writes(now);
        }
    });
    if let Err(error) = &result {
        tracing::warn!(%addr, %error, "closed a client after a protocol error");
    }
    ClientConnection::hang_up(&connection, if result.is_ok() { "done" } else { "protocol error" });
    let (meter, running) = (std::mem::take(session.meter()), session.running());
    drop((closing, caller, leave_waiter, session, out));
    sink.outlet(&account).close(&core, number, meter, running).await;
}

const ZONE_BYTES_MAX: usize = 1_024;
/// How long a stopping node waits for a client to acknowledge its last replies. The client may be dead.
const RECEIPT_TIMEOUT: Duration = Duration::from_secs(1);

/// The names of the maps that a client is waiting for, with the ids of its requests.
#[derive(Default)]
struct AwaitedMaps(BTreeMap<String, Vec<CallId>>);

impl AwaitedMaps {
    /// Answers the pending requests for each map that now exists in `table`, or that can no longer be created.
    fn open(&mut self, table: &Table, session: &mut ClientSession) {
        self.0.retain(|name, requests| {
            let map = table.permanent_map_id(name);
            if map.is_none() && table.accepts_map(name) {
                return true;
            }
            for request_id in requests.drain(..) {
                match map {
                    Some(map) => session.map_opened(request_id, map),
                    None => session.complete(
                        request_id,
                        Outcome::Refused(Refusal::MapRefused),
                        table.map_refusal().as_bytes(),
                    ),
                }
            }
            false
        });
    }
}

/// Converts the engine's `OpOutcome` of a request to the `Outcome` of the client protocol.
fn outcome_of(op_outcome: OpOutcome, calls: &Calls) -> Outcome {
    match op_outcome {
        OpOutcome::Answered => Outcome::Ok,
        OpOutcome::NotRun(Unavailable::TryAgain) if calls.is_closing() => {
            Outcome::Refused(Refusal::ShuttingDown)
        }
        OpOutcome::NotRun(Unavailable::TryAgain) => Outcome::TryAgain { retry_ms: 100 },
        OpOutcome::NotRun(Unavailable::NoReplicas) => Outcome::Refused(Refusal::NoReplicas),
        OpOutcome::NotRun(Unavailable::NoPrimary) => Outcome::Refused(Refusal::ClusterDown),
        OpOutcome::InDoubt => Outcome::InDoubt,
        OpOutcome::Forgotten => Outcome::Refused(Refusal::Forgotten),
    }
}

/// Carries out a session's requests on the engine.
struct Host<'a> {
    calls: &'a mut Calls,
    accounts: &'a mut CallAccounts,
    maps: &'a mut AwaitedMaps,
    leave_waiter: &'a mut LeaveWaiter,
    status_requests: &'a mut StatusRequests,
    /// The zone that the client has stated.
    zone: &'a mut Option<String>,
    /// The requests for new maps that the client's user may not make, with their error replies.
    denied: Vec<(CallId, String)>,
    /// See [`ClientHost::pending_work`].
    work: Option<Work>,
    core: &'a NodeCore,
    access: Access<'a>,
}

impl Host<'_> {
    /// Adopts the current permissions of the client's user. Returns false if the connection has to be closed.
    fn follow_users(&mut self) -> bool {
        match self.calls.follow_users(self.access.table()) {
            LoginChange::None => true,
            LoginChange::Permissions => {
                self.calls.cancel_all(&mut self.access);
                self.calls.may_keep_subscriptions(self.access.sink(), self.access.registry())
            }
            LoginChange::Revoked => false,
        }
    }

    /// The payload to send with an outcome: the reply for `Outcome::Ok`, otherwise the error text.
    fn payload<'r>(&self, outcome: Outcome, reply: &'r [u8]) -> &'r [u8] {
        if outcome == Outcome::Ok {
            return reply;
        }
        let error = reply.strip_prefix(b"-").unwrap_or(reply).trim_ascii_end();
        // Only the leader knows which members have data directories. Assume that all members are configured like the
        // local node.
        let config = self.access.summary().config();
        let return_us = if config.keeps_journal { config.rebuild_after_us } else { 0 };
        let offline = *self.core.0.offline.lock();
        if offline.lasts(error, return_us, self.access.mono_us()) { OFFLINE.as_bytes() } else { error }
    }
}

impl ClientHost for Host<'_> {
    fn prefetch(&mut self, keys: &[(PartitionId, u64)], writes: bool) {
        self.access.prefetch(keys, writes);
    }

    fn submit(&mut self, request_id: CallId, request: &Request<'_>, reply: &mut Vec<u8>) -> Option<Outcome> {
        // These requests are for the `ringdove` program. For a user, they are unknown commands.
        if !self.calls.has_user()
            && (self.leave_waiter.takes(request_id, &request.args)
                || self.status_requests.takes(request_id, &request.args))
        {
            self.work = Some(Work::default());
            return None;
        }
        if let [ZONE_REQUEST, zone] = request.args[..] {
            // No member has a longer zone.
            *self.zone = Some(String::from_utf8_lossy(&zone[..zone.len().min(ZONE_BYTES_MAX)]).into_owned());
            self.calls.use_followers(self.access.mono_us());
            reply.extend_from_slice(b"+OK\r\n");
            return Some(Outcome::Ok);
        }
        let RequestHead { map, exactly_once, .. } = request.head;
        let table = self.access.table();
        let is_known = match map.database() {
            Some(number) => number == 0 || table.level >= Level::DATABASES,
            None => table.map_definition(map).is_some(),
        };
        if !is_known {
            // A node learns the maps and the level when it joins.
            let refusal = if table.incarnation.0 == 0 { Refusal::ClusterDown } else { Refusal::UnknownMap };
            return Some(Outcome::Refused(refusal));
        }
        let reply_at = reply.len();
        let call = Call { number: request_id.0, map, exactly_once, args: &request.args };
        let submitted: Submitted =
            self.accounts.submit(self.calls, &call, &mut self.access, &|| self.core.mono_us(), reply);
        let Some(op_outcome) = submitted.outcome() else {
            self.work = self.calls.pending_work();
            return None;
        };
        let outcome = outcome_of(op_outcome, self.calls);
        if outcome != Outcome::Ok {
            let text = self.payload(outcome, &reply[reply_at..]).to_vec();
            reply.truncate(reply_at);
            reply.extend_from_slice(&text);
        }
        Some(outcome)
    }

    fn is_turn_over(&self) -> bool {
        crate::scheduler::is_turn_over()
    }

    fn width(&self, args: &[&[u8]]) -> Option<(&'static str, usize)> {
        Calls::width(args.first()?, args.len())
    }

    fn pending_work(&self) -> Option<Work> {
        self.work
    }

    fn cancel(&mut self, call_id: CallId) {
        self.calls.cancel(call_id.0, &mut self.access);
    }

    fn open_map(&mut self, request_id: CallId, name: &str, defaults: MapDefaults) {
        let (table, creation): (&Table, [&[u8]; 7]) =
            (self.access.table(), [b"RD.OPENMAP", name.as_bytes(), b"", b"", b"", b"", b""]);
        if table.permanent_map_id(name).is_none()
            && let Err(denial) = self.calls.check(&creation, table)
        {
            return self.denied.push((request_id, format!("-{denial}\r\n")));
        }
        // The request is answered once the partition table contains the map. The connection's task checks every new
        // table.
        self.maps.0.entry(name.to_owned()).or_default().push(request_id);
        self.access.with(|engine, now| engine.admin(now).open_map(name, defaults));
    }

    fn subscribe(&mut self, call_id: CallId, is_pattern: bool, name: &[u8]) -> Poll<Result<(), String>> {
        let kind = if is_pattern { Kind::Pattern } else { Kind::Channel };
        let command: [&[u8]; 2] = [if is_pattern { b"PSUBSCRIBE" } else { b"SUBSCRIBE" }, name];
        self.calls.check(&command, self.access.table()).map_err(|denial| denial.to_string())?;
        if let Some(reason) = self.access.table().catalog.out_of_service() {
            return Poll::Ready(Err(reason.refusal().to_owned()));
        }
        let (sink, registry) = (self.access.sink(), self.access.registry());
        registry.admit(sink, &[name]).map_err(|refusal| refusal.to_string())?;
        registry.subscribe(sink, kind, name);
        self.accounts.info.subscriptions = registry.counts(sink);
        if self.access.share_subscriptions(call_id.0) { Poll::Pending } else { Poll::Ready(Ok(())) }
    }

    fn view(&mut self) -> Arc<[u8]> {
        view_of(self.access.table(), self.zone.as_deref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringdove_core::client_wire::ToNode;
    use ringdove_core::client_wire::frame::{self, FromNode};
    use ringdove_core::ids::Incarnation;
    use ringdove_core::table::{ClusterSettings, MAP_COUNT_MAX, MapDefinition, Survival, TableChange};

    impl ClientHost for AwaitedMaps {
        fn prefetch(&mut self, _keys: &[(PartitionId, u64)], _writes: bool) {}
        fn submit(&mut self, _: CallId, _: &Request<'_>, _: &mut Vec<u8>) -> Option<Outcome> {
            None
        }
        fn open_map(&mut self, request_id: CallId, name: &str, _defaults: MapDefaults) {
            self.0.entry(name.to_owned()).or_default().push(request_id);
        }
        fn subscribe(&mut self, _: CallId, _: bool, _: &[u8]) -> Poll<Result<(), String>> {
            Poll::Ready(Ok(()))
        }
        fn view(&mut self) -> Arc<[u8]> {
            Arc::default()
        }
    }

    #[test]
    fn opening_too_many_maps_returns_an_error() {
        let settings =
            ClusterSettings { partitions: 1, replicas: 1, min_copies: 1, survival: Survival::Auto };
        let mut table = Table::new(Incarnation(1), settings);
        let defaults = MapDefaults::default();
        let define =
            |number| TableChange::DefineMap(MapDefinition { name: format!("map {number}"), defaults });
        table.apply(&(1..MAP_COUNT_MAX).map(define).collect::<Vec<_>>());

        let (mut maps, mut session) =
            (AwaitedMaps::default(), ClientSession::new(SessionLimits::default(), Arc::default()));
        let mut request = Vec::new();
        ToNode::OpenMap { id: 7, name: "one more", defaults }.encode(&mut request);
        session.receive(&request, &mut maps).expect("a request");
        maps.open(&table, &mut session);
        assert_eq!((session.in_flight(), maps.0.len()), (1, 1), "there is room for it");

        table.apply(&[define(MAP_COUNT_MAX)]);
        maps.open(&table, &mut session);
        assert_eq!((session.in_flight(), maps.0.len()), (0, 0));
        let mut output = Vec::new();
        session.take_output(&mut output);
        let (answer, _) = frame::split(&output, 1 << 20).expect("a frame").expect("whole");
        let refused = Outcome::Refused(Refusal::MapRefused);
        let answer = answer.from_node().expect("an answer");
        assert!(matches!(answer, FromNode::Response { id: 7, outcome, .. } if outcome == refused));
    }
}
