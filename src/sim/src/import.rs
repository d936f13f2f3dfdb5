//! Simulates `ringdove import --follow` and `ringdove promote`, with the production observer and a second cluster as the standby.
//!
//! The import runs in the source's virtual time. The standby has a time of its own, and runs whenever the import waits for it.
//! At each cut, the standby is compared with the source's digest, and with the history of two clients (`witnesses.rs`).

mod random_run;
mod wire;
mod witnesses;

pub(crate) use random_run::RandomImport;

use crate::checks::Violation;
use crate::cluster::{Cluster, Step};
use crate::random::Random;
use crate::testing::SECOND_US;
use ringdove_core::ids::{MapId, NodeId, PartitionId};
use ringdove_core::mutants::Mutation;
use ringdove_core::observer::{self, Change, Cut, CutMode, CutRequest, HOME, Request};
use ringdove_core::outcome::RequestId;
use ringdove_core::role::{ClusterRole, ImportId, RoleChange};
use ringdove_engine::interface::EngineSink;
use ringdove_observer::{Ending, Error, Follower, Opened, Options};
use ringdove_session::{Call, Calls};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use wire::{Answer, Port, Wire, Wish};
use witnesses::{WITNESS_SINK, Witnesses};

/// The token of the import's timers in the source, and the sink of its requests.
pub const TOKEN: u64 = u64::MAX - 3;
const SINK: u64 = 1 << 59;
/// A request fails if it is not answered within this time.
const TIMEOUT_US: u64 = 8 * SECOND_US;

type Running<T> = Pin<Box<dyn Future<Output = Result<T, Error>>>>;

/// A running command, and its result once it has ended.
struct Task<T>(Option<Running<T>>, Option<Result<T, Error>>);

impl<T> Task<T> {
    const NONE: Task<T> = Task(None, None);

    fn new(future: impl Future<Output = Result<T, Error>> + 'static) -> Task<T> {
        Task(Some(Box::pin(future)), None)
    }

    fn poll(&mut self) {
        if let Some(Poll::Ready(result)) =
            self.0.as_mut().map(|it| it.as_mut().poll(&mut Context::from_waker(Waker::noop())))
        {
            *self = Task(None, Some(result));
        }
    }
}

/// What happens on the link to the source at some time.
enum Due {
    Arrival(PartitionId, Request),
    Answer(Answer),
    Timeout,
}

/// An import, with its standby.
pub struct Import {
    /// The standby.
    pub target: Cluster,
    /// The options of the next import that starts.
    pub options: Options,
    /// The one-way delay of the link to the source.
    pub delay_us: u64,
    /// Whether that link drops all requests.
    pub is_cut_off: bool,
    /// The chance that the import is killed and started again after it has sent a request to the standby.
    pub kills_per_million: u32,
    /// The import is killed when it is about to send the standby a request for which this holds.
    pub dies_before: fn(&Request) -> bool,
    /// Whether the two clients write.
    pub has_witnesses: bool,
    /// Whether the source may have lost acknowledged writes without noting it, so that the clients' history proves nothing.
    pub may_lose: bool,
    /// The number of cuts that the standby has reached.
    pub cuts: u64,
    /// The bytes that the import has received from the source.
    pub received_bytes: u64,
    wire: Rc<RefCell<Wire>>,
    random: Random,
    follower: Task<Ending>,
    switch: Task<()>,
    promotion: Task<Opened>,
    due: BTreeMap<(u64, u64), Due>,
    /// The time of the earliest timer that is set in the source.
    wake_us: u64,
    witnesses: Witnesses,
}

/// Submits a command at the primary of `partition`, or at any running node. Returns the reply if it came at once.
fn submit(
    cluster: &mut Cluster,
    random: &mut Random,
    partition: Option<PartitionId>,
    id: RequestId,
    args: &[Vec<u8>],
) -> Option<Vec<u8>> {
    let running: Vec<NodeId> = cluster.live().into_iter().filter(|&node| cluster.runs(node)).collect();
    let primary =
        cluster.agreed().zip(partition).and_then(|(table, id)| table.assignment(id)).map(|it| it.primary);
    let node = primary
        .filter(|node| running.contains(node) && random.per_million(900_000))
        .or_else(|| random.pick(&running));
    let Some(node) = node else { return Some(b"-CLUSTERDOWN no node runs\r\n".to_vec()) };
    let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
    let call = Call { number: id.number, map: MapId(0), exactly_once: None, args: &args };
    cluster.input(node, |engine, now| {
        let (mut sink, mut out) = (EngineSink { engine, now, sink: id.sink }, Vec::new());
        Calls::at_primaries(None).submit(&call, &mut sink, &mut out).outcome().map(|_| out)
    })
}

fn answer_of(reply: &[u8]) -> Answer {
    let error = || match String::from_utf8_lossy(&reply[1..]).trim_end() {
        // The cluster is still being upgraded.
        text if text.contains("until all nodes") => Error::Unavailable(text.to_owned()),
        text => Error::of_reply(text),
    };
    observer::payload(reply).map(<[u8]>::to_vec).ok_or_else(error)
}

fn timeout() -> Answer {
    Err(Error::Unavailable("no answer".to_owned()))
}

impl Import {
    /// An import that has not been started.
    pub fn new(seed: u64, target: Cluster, mutation: Mutation) -> Import {
        let (mut random, (wishes, waiting)) = (Random::new(seed ^ TOKEN), Default::default());
        let wire = Wire {
            now_us: 0,
            random: Random::new(random.next()),
            mutation,
            last_id: 0,
            wishes,
            waiting,
            reached: None,
            copy_rounds: 0,
        };
        Import {
            target,
            options: Options { source: "source".to_owned(), follows: true, ..Options::default() },
            delay_us: 200,
            is_cut_off: false,
            kills_per_million: 0,
            dies_before: |_| false,
            has_witnesses: false,
            may_lose: false,
            cuts: 0,
            received_bytes: 0,
            wire: Rc::new(RefCell::new(wire)),
            random,
            follower: Task::NONE,
            switch: Task::NONE,
            promotion: Task::NONE,
            due: BTreeMap::new(),
            wake_us: 0,
            witnesses: Witnesses::default(),
        }
    }

    fn port(&self, is_source: bool) -> Port {
        Port { wire: self.wire.clone(), is_source }
    }

    /// Starts the import, after killing the one that is running.
    pub fn start(&mut self) {
        let (source, target, options) = (self.port(true), self.port(false), self.options.clone());
        self.follower =
            Task::new(async move { Follower::start(&source, &target, &source, options).await?.run().await });
    }

    /// Kills the import.
    pub fn kill(&mut self) {
        self.follower = Task::NONE;
    }

    /// How the import has ended, if it has.
    pub fn ending(&self) -> Option<&Result<Ending, Error>> {
        self.follower.1.as_ref()
    }

    /// Starts `ringdove promote`.
    pub fn request_switch(&mut self) {
        let target: Port = self.port(false);
        self.switch =
            Task::new(
                async move { ringdove_observer::request_switch(&target, &target, 60 * SECOND_US).await },
            );
    }

    /// Pauses the source, as an import does that then dies.
    pub(crate) fn abandon_a_switch(&mut self, source: &mut Cluster) {
        let Some(attempt) = source.agreed().map(|table| table.version) else { return };
        let paused = ClusterRole::Switching { to: ImportId(0), attempt, pause_ms: 1_000 };
        let request = Request::Change(Change::Role(RoleChange::new(ClusterRole::Open, paused)));
        submit(
            source,
            &mut self.random,
            None,
            RequestId { sink: SINK, number: u64::MAX - attempt.0 },
            &request.to_args(HOME),
        );
    }

    /// Whether some node of the target refuses writes.
    pub(crate) fn is_standby(&self) -> bool {
        self.target.live().into_iter().any(|node| self.target.engine(node).table().catalog.is_read_only())
    }

    /// Interrupts `ringdove promote`.
    pub fn withdraw_switch(&mut self) {
        self.switch = Task::NONE;
    }

    /// How `ringdove promote` has ended, if it has.
    pub fn switched(&self) -> Option<&Result<(), Error>> {
        self.switch.1.as_ref()
    }

    /// Starts `ringdove promote --force`.
    pub fn promote(&mut self) {
        let target: Port = self.port(false);
        self.promotion =
            Task::new(async move { ringdove_observer::promote(&target, &target, 60 * SECOND_US).await });
    }

    /// Takes the result of `ringdove promote --force`, if it has ended.
    pub fn take_opened(&mut self) -> Option<Result<Opened, Error>> {
        self.promotion.1.take()
    }

    /// The rounds in which imports have copied or compared keys.
    pub fn copy_rounds(&self) -> u64 {
        self.wire.borrow().copy_rounds
    }

    /// Whether the replies with this sink are for the import or its clients.
    pub fn owns(sink: u64) -> bool {
        matches!(sink, SINK | WITNESS_SINK)
    }

    /// Whether the source has replies that [`Import::step`] has to take.
    pub fn has_replies(source: &Cluster) -> bool {
        source.replies.iter().any(|(_, id, _)| Import::owns(id.sink))
    }

    /// Runs the source and the import until `holds`, for at most `us_max`. Returns whether it holds.
    ///
    /// # Errors
    /// If a cut is inconsistent.
    pub fn run_until(
        &mut self,
        source: &mut Cluster,
        us_max: u64,
        mut holds: impl FnMut(&mut Import, &Cluster) -> bool,
    ) -> Result<bool, Violation> {
        let end_us: u64 = source.now().mono_us + us_max;
        self.step(source)?;
        while !holds(self, source) {
            match source.step(end_us) {
                Step::Idle => return Ok(false),
                Step::Wake(TOKEN) => self.step(source)?,
                _ if Import::has_replies(source) => self.step(source)?,
                _ => {}
            }
        }
        Ok(true)
    }

    /// Does all that is due. Call it for each timer with [`TOKEN`], and whenever the source [has replies](Import::has_replies).
    ///
    /// # Errors
    /// If a cut is inconsistent.
    pub fn step(&mut self, source: &mut Cluster) -> Result<(), Violation> {
        let now_us: u64 = source.now().mono_us;
        self.wire.borrow_mut().now_us = now_us;
        loop {
            self.serve_link(source);
            self.follower.poll();
            self.switch.poll();
            self.promotion.poll();
            let reached: Option<Cut> = self.wire.borrow_mut().reached.take();
            if let Some(cut) = reached {
                self.check(&cut).map_err(|detail| Violation {
                    invariant: "a cut is one moment",
                    detail,
                    at_us: now_us,
                })?;
            }
            let wishes: Vec<(u64, Wish)> = std::mem::take(&mut self.wire.borrow_mut().wishes);
            if wishes.is_empty() && !Import::has_replies(source) {
                break;
            }
            let mut calls: Vec<(u64, Vec<Vec<u8>>, Option<PartitionId>)> = Vec::new();
            for (id, wish) in wishes {
                match wish {
                    Wish::Target(_, request) if (self.dies_before)(&request) => self.kill(),
                    Wish::Target(partition, request) => {
                        calls.push((id, request.to_args(partition).into(), Some(partition)))
                    }
                    Wish::Sleep(us) => {
                        drop(self.due.insert((now_us + us.max(1), id), Due::Answer(Ok(Vec::new()))))
                    }
                    Wish::Source(partition, request) => {
                        self.due.insert((now_us + self.delay_us, id), Due::Arrival(partition, request));
                        self.due.insert((now_us + TIMEOUT_US, id), Due::Timeout);
                    }
                }
            }
            if !calls.is_empty() {
                self.target.run(now_us.saturating_sub(self.target.now().mono_us));
                let is_killed: bool =
                    self.follower.0.is_some() && self.random.per_million(self.kills_per_million);
                // Some of the requests of a killed import never arrive.
                let sent: usize =
                    if is_killed { self.random.below(calls.len() as u64 + 1) as usize } else { calls.len() };
                for (id, _, _) in calls.split_off(sent) {
                    self.wire.borrow_mut().answer(id, timeout());
                }
                for (id, reply) in self.call_target(calls) {
                    self.wire.borrow_mut().answer(id, reply.map_or_else(timeout, |reply| answer_of(&reply)));
                }
                if is_killed {
                    self.start();
                }
            }
        }
        if let Some((&(due_us, _), _)) = self
            .due
            .first_key_value()
            .filter(|((due_us, _), _)| self.wake_us <= now_us || *due_us < self.wake_us)
        {
            self.wake_us = due_us;
            source.wake_after(due_us.saturating_sub(now_us), TOKEN);
        }
        Ok(())
    }

    /// Passes the requests and the replies that are due on the link to the source.
    fn serve_link(&mut self, source: &mut Cluster) {
        let now_us: u64 = source.now().mono_us;
        let mut replies: Vec<(u64, Vec<u8>)> = Vec::new();
        while let Some(entry) = self.due.first_entry().filter(|entry| entry.key().0 <= now_us) {
            match entry.remove_entry() {
                ((_, id), Due::Answer(answer)) => self.wire.borrow_mut().answer(id, answer),
                ((_, id), Due::Timeout) => self.wire.borrow_mut().answer(id, timeout()),
                (_, Due::Arrival(..)) if self.is_cut_off => {}
                ((_, number), Due::Arrival(partition, request)) => {
                    if matches!(request, Request::Cut(CutRequest { mode: CutMode::Freeze, .. })) {
                        self.witnesses.cut_begins(self.has_witnesses);
                    }
                    let id = RequestId { sink: SINK, number };
                    let reply =
                        submit(source, &mut self.random, Some(partition), id, &request.to_args(partition));
                    replies.extend(reply.map(|reply| (number, reply)));
                }
            }
        }
        for (_, id, reply) in source.replies.extract_if(.., |(_, id, _)| Import::owns(id.sink)) {
            match id.sink {
                SINK => replies.push((id.number, reply.to_vec())),
                _ => self.witnesses.take_reply(id.number, &reply),
            }
        }
        for (id, reply) in replies {
            self.received_bytes += reply.len() as u64;
            self.due.insert((now_us + self.delay_us, id), Due::Answer(answer_of(&reply)));
        }
        self.witnesses.write(source, &mut self.random);
    }

    /// Sends commands to the standby, and runs it until they are answered. A reply is `None` after a timeout.
    fn call_target(
        &mut self,
        calls: Vec<(u64, Vec<Vec<u8>>, Option<PartitionId>)>,
    ) -> BTreeMap<u64, Option<Vec<u8>>> {
        let target: &mut Cluster = &mut self.target;
        let mut replies: BTreeMap<u64, Option<Vec<u8>>> = BTreeMap::new();
        for (number, args, partition) in calls {
            replies.insert(
                number,
                submit(target, &mut self.random, partition, RequestId { sink: SINK, number }, &args),
            );
        }
        let end_us: u64 = target.now().mono_us + TIMEOUT_US;
        loop {
            for (_, id, reply) in target.replies.extract_if(.., |(_, id, _)| id.sink == SINK) {
                replies.entry(id.number).and_modify(|slot| *slot = Some(reply.to_vec()));
            }
            if replies.values().all(Option::is_some) || matches!(target.step(end_us), Step::Idle) {
                return replies;
            }
        }
    }

    fn call_one(&mut self, args: Vec<Vec<u8>>) -> Option<Vec<u8>> {
        self.wire.borrow_mut().last_id += 1;
        let number: u64 = self.wire.borrow().last_id;
        self.call_target(vec![(number, args, None)]).remove(&number)?
    }

    /// Checks the standby, which claims to hold this cut.
    fn check(&mut self, cut: &Cut) -> Result<(), String> {
        self.cuts += 1;
        let look = Request::Cut(CutRequest::look());
        let own: Option<Cut> = self
            .call_one(look.to_args(HOME).into())
            .and_then(|reply| observer::decode(observer::payload(&reply)?)?);
        if let Some(own) =
            own.filter(|own| cut.totals.digest.is_some() && own.totals.digest != cut.totals.digest)
        {
            return Err(format!("the standby has {:?}, and the source {:?}", own.totals, cut.totals));
        }
        if self.may_lose || cut.positions.iter().any(|&(history, _)| history.0 > 1) {
            return Ok(());
        }
        let witnesses: Witnesses = std::mem::take(&mut self.witnesses);
        let checked: Result<(), String> = witnesses.check(|command| {
            let reply: String =
                String::from_utf8(self.call_one(command.split(' ').map(Vec::from).collect())?).ok()?;
            if reply == "_\r\n" {
                Some(0)
            } else {
                reply.lines().last()?.trim_start_matches(':').parse().ok()
            }
        });
        self.witnesses = witnesses;
        checked
    }
}
