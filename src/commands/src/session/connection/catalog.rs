//! Keeps SCRIPT and FUNCTION in order with a connection's other commands.
//!
//! A primary looks code up when it runs a script. A command that removes or replaces code therefore waits until all
//! earlier commands have replied, and later commands wait for its reply.
//!
//! The catalog belongs to no partition, so a transaction cannot change it atomically with keys. The SCRIPT and FUNCTION
//! commands that precede a transaction's last script run first. The partition then runs the other commands atomically.
//! The remaining SCRIPT and FUNCTION commands run last, unless the partition has refused the transaction. Other
//! commands about the server, such as INFO, follow after that (see `Split`).

use super::transactions::Split;
use super::{Pending, Pipeline, State, op_id};
use crate::command::{CatalogOp, CommandError, CommandList, Flags, Route, ScriptingOp, SessionOp, resolve};
use crate::op::Submitted;
use crate::session::transaction::{Destination, Transaction, is_server_command};
use crate::session::{Backend, CatalogCommand, CatalogUpdate, Host, catalog};
use ringdove_core::catalog::CatalogChange;
use ringdove_core::mutants::Mutant;
use ringdove_core::resp::{ReplyWriter, reply_len};
use std::collections::{BTreeMap, VecDeque};

/// The maximum number of SCRIPT and FUNCTION commands in a transaction with keys or scripts. Their replies are held
/// together, and each reply may contain all libraries.
const STEPS_MAX: usize = 128;

const BETWEEN_SCRIPTS: &str = "EXECABORT A transaction cannot remove or replace code between two of its scripts: send that \
                               SCRIPT or FUNCTION command first, last, or outside the transaction";
const BEFORE_WATCHED: &str = "EXECABORT A transaction that watches keys cannot flush scripts or change functions before \
                              it runs a script: send that command before MULTI";

/// A command that runs in steps, one at a time, after all earlier commands have replied.
#[derive(Debug, Default)]
pub(super) struct Sequenced {
    steps: VecDeque<Step>,
    /// Whether the first step has been submitted.
    is_waiting: bool,
    /// The replies to SCRIPT and FUNCTION, by their positions in the transaction.
    replies: BTreeMap<usize, Vec<u8>>,
    /// The partition's reply to the transaction.
    exec_reply: Option<Vec<u8>>,
    /// All commands of the transaction, if the connection has to run some of them afterwards.
    unfinished: Option<CommandList>,
}

#[derive(Debug)]
enum Step {
    /// `command` holds one SCRIPT or FUNCTION command.
    Scripting { position: usize, op: ScriptingOp, command: CommandList },
    /// The transaction, with PING in place of each command that the partition does not run.
    Exec(Transaction, Destination),
}

impl Step {
    fn scripting(position: usize, op: ScriptingOp, args: &[&[u8]]) -> Step {
        let mut command = CommandList::default();
        command.push(args);
        Step::Scripting { position, op, command }
    }

    /// Refuses a step that would have a visibly different effect if it ran before the transaction.
    fn check_early(&self, follows_script: bool, is_watching: bool) -> Result<(), CommandError> {
        let Step::Scripting { op, command, .. } = self else { return Ok(()) };
        let only_adds = *op == ScriptingOp::Catalog(CatalogOp::FunctionLoad)
            && command.next(&mut 0).is_some_and(|args| args.len() == 3);
        match op.redefines() {
            true if is_watching => Err(CommandError::Text(BEFORE_WATCHED.to_owned())),
            true if follows_script && !only_adds => Err(CommandError::Text(BETWEEN_SCRIPTS.to_owned())),
            _ => Ok(()),
        }
    }
}

impl Sequenced {
    /// Divides a transaction that contains commands about scripts, functions or the server into steps.
    pub(super) fn of_transaction(
        mut transaction: Transaction,
        destination: Destination,
    ) -> Result<Sequenced, CommandError> {
        let commands = std::mem::take(&mut transaction.commands);
        let (mut steps, mut later) = (VecDeque::new(), VecDeque::<Step>::new());
        let (mut at, mut follows_script) = (0, false);
        while let Some(args) = commands.next(&mut at) {
            match resolve(&args)?.route {
                Route::Session(SessionOp::Scripting(op)) => {
                    if steps.len() + later.len() == STEPS_MAX {
                        return Err(CommandError::Text(format!(
                            "EXECABORT A transaction with keys or scripts may have at most {STEPS_MAX} SCRIPT and FUNCTION commands"
                        )));
                    }
                    later.push_back(Step::scripting(transaction.commands.len(), op, &args));
                    transaction.commands.push(&[b"PING"]);
                    continue;
                }
                route if is_server_command(route) => {
                    transaction.commands.push(&[b"PING"]);
                    continue;
                }
                Route::Script(_) => {
                    let is_watching = !transaction.watched.is_empty();
                    later.iter().try_for_each(|step| step.check_early(follows_script, is_watching))?;
                    steps.append(&mut later);
                    follows_script = true;
                }
                _ => {}
            }
            transaction.commands.push(&args);
        }
        let unfinished = transaction.has_server_commands.then_some(commands);
        steps.push_back(Step::Exec(transaction, destination));
        steps.append(&mut later);
        Ok(Sequenced { steps, unfinished, ..Sequenced::default() })
    }

    /// Combines the replies of all steps.
    fn into_reply(mut self) -> Vec<u8> {
        let Some(reply) = self.exec_reply else { return self.replies.into_values().flatten().collect() };
        let (head, mut rest) = reply.split_at(header_len(&reply));
        let (mut whole, mut position) = (head.to_vec(), 0);
        while !self.replies.is_empty()
            && let Some(length) = reply_len(rest)
        {
            whole.extend_from_slice(self.replies.remove(&position).as_deref().unwrap_or(&rest[..length]));
            (rest, position) = (&rest[length..], position + 1);
        }
        whole.extend_from_slice(rest);
        whole
    }
}

/// The length of the first line of a reply.
pub(super) fn header_len(reply: &[u8]) -> usize {
    reply.iter().position(|&byte| byte == b'\n').map_or(reply.len(), |at| at + 1)
}

impl Pipeline {
    /// Begins a subcommand of SCRIPT or FUNCTION.
    pub(super) fn begin_scripting(
        &mut self,
        op: ScriptingOp,
        args: &[&[u8]],
        wants_reply: bool,
        host: &mut impl Host,
    ) {
        if op.redefines() && !self.pending.is_empty() {
            let steps = VecDeque::from([Step::scripting(0, op, args)]);
            return self.begin_sequenced(Sequenced { steps, ..Sequenced::default() }, wants_reply, host);
        }
        let (op_id, proto) = (op_id(self.next, 0), self.session.proto());
        match catalog::submit(op_id, op, args, proto, host.backend(), &mut self.scratch) {
            Submitted::Done | Submitted::Failed(_) => self.push_scratch(wants_reply),
            Submitted::Pending(bytes) => {
                self.pending_bytes += bytes;
                self.push(State::Waiting(bytes), wants_reply);
                // The node finds a script as soon as its SCRIPT LOAD has begun, so later commands need not wait.
                self.barrier = op != ScriptingOp::Catalog(CatalogOp::ScriptLoad);
            }
        }
    }

    /// Begins a command that changes the catalog. Later commands wait for its reply.
    pub(super) fn change_catalog(&mut self, change: CatalogChange, wants_reply: bool, host: &mut impl Host) {
        let command = CatalogCommand::Update(CatalogUpdate::of(change));
        match host.backend().use_catalog(op_id(self.next, 0), command, &mut self.scratch) {
            Submitted::Done | Submitted::Failed(_) => self.push_scratch(wants_reply),
            Submitted::Pending(bytes) => {
                self.pending_bytes += bytes;
                self.push(State::Waiting(bytes), wants_reply);
                self.barrier = true;
            }
        }
    }

    pub(super) fn begin_sequenced(
        &mut self,
        mut sequenced: Sequenced,
        wants_reply: bool,
        host: &mut impl Host,
    ) {
        if self.pending.is_empty() && self.run_steps(&mut sequenced, self.next, host) {
            self.scratch = self.end_sequenced(sequenced, wants_reply);
            self.push_scratch(wants_reply);
            self.resume_split(host);
            return;
        }
        let overtakes: bool =
            sequenced.is_waiting && host.backend().mutation().is(Mutant::OvertakeTransaction);
        self.push(State::Sequenced(Box::new(sequenced)), wants_reply);
        self.barrier = !overtakes;
    }

    /// Continues a sequenced command if all earlier commands and steps have replied.
    #[inline]
    pub(super) fn resume_sequenced(&mut self, host: &mut impl Host) {
        if let Some(Pending { state: State::Sequenced(sequenced), .. }) = self.pending.front_mut()
            && !sequenced.is_waiting
        {
            let mut sequenced = std::mem::take(sequenced);
            match self.run_steps(&mut sequenced, self.next - self.pending.len() as u64, host) {
                true => {
                    let reply = self.end_sequenced(*sequenced, self.pending[0].wants_reply);
                    self.store_reply(0, &reply, host.now());
                }
                false => self.pending[0].state = State::Sequenced(sequenced),
            }
        }
    }

    /// Returns the reply to a sequenced command. If commands of a transaction remain to be run, returns only the header of
    /// the reply, and leaves its elements to a [`Split`].
    fn end_sequenced(&mut self, mut sequenced: Sequenced, wants_reply: bool) -> Vec<u8> {
        let unfinished = sequenced.unfinished.take();
        let mut reply = sequenced.into_reply();
        if let Some(commands) = unfinished {
            let replies = reply.split_off(header_len(&reply));
            self.split = Some(Split::after_exec(commands, replies, wants_reply));
        }
        reply
    }

    /// Runs the steps of the command with this `number` until one has to wait. Returns true if all steps have ended.
    fn run_steps(&mut self, sequenced: &mut Sequenced, number: u64, host: &mut impl Host) -> bool {
        let (op_id, proto) = (op_id(number, 0), self.session.proto());
        while let Some(step) = sequenced.steps.front() {
            let submitted = match step {
                Step::Scripting { op, command, .. } => {
                    let args = command.next(&mut 0).expect("a step holds one command");
                    catalog::submit(op_id, *op, &args, proto, host.backend(), &mut self.scratch)
                }
                Step::Exec(transaction, destination) => {
                    self.submit_transaction(op_id, transaction, *destination, host).unwrap_or_else(|error| {
                        ReplyWriter::new(&mut self.scratch, proto).error(&error.to_string());
                        Submitted::Done
                    })
                }
            };
            if let Submitted::Pending(_) = submitted {
                sequenced.is_waiting = true;
                return false;
            }
            let reply = std::mem::take(&mut self.scratch);
            self.end_step(sequenced, &reply, host);
        }
        true
    }

    /// Stores the reply to the current step.
    pub(super) fn end_step(&self, sequenced: &mut Sequenced, reply: &[u8], host: &mut impl Host) {
        sequenced.is_waiting = false;
        match sequenced.steps.pop_front() {
            Some(Step::Scripting { position, .. }) => {
                drop(sequenced.replies.insert(position, reply.to_vec()))
            }
            // An error, or null because a watched key has changed.
            Some(Step::Exec(..)) if !reply.starts_with(b"*") || reply.starts_with(b"*-") => {
                *sequenced = Sequenced { exec_reply: Some(reply.to_vec()), ..Sequenced::default() };
            }
            Some(Step::Exec(transaction, _)) if transaction.flags.has(Flags::PUBSUB) => {
                sequenced.exec_reply = Some(self.publish_all(&transaction.commands, reply, host));
            }
            Some(Step::Exec(..)) => sequenced.exec_reply = Some(reply.to_vec()),
            None => {}
        }
    }
}
