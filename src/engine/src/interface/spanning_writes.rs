//! Runs `MSET`, `DEL` and `UNLINK` atomically on the keys of several slots, and also `LMOVE` at a single node.
//!
//! A single node writes all keys in one step if it can (`one_step.rs`). Any other such write becomes a distributed transaction, possibly
//! together with other writes (`router/combiner.rs`). This node coordinates the transaction if it leads one of the partitions, which saves
//! a round trip. The transaction has a [`WriteId`] in the place of a client, and that id counts as gone once one of the clients has.

use super::{Engine, one_step};
use crate::context::Refusal;
use crate::node::Node;
use crate::router::combiner::Write;
use crate::waiting::{Parked, ReplyTo, WaitReason, WriteId};
use ringdove_commands::command::distributed::{Form, RequestWriter, SPEC};
use ringdove_commands::op::{Op, OpenedOp, OwnedOp, ReplyBytes, Submitted};
use ringdove_core::ids::PartitionId;
use ringdove_core::outcome::RequestId;
use ringdove_core::table::Table;

/// Runs the write of a local client, with the result of [`Engine::submit`].
pub(super) fn submit(engine: &mut Engine, client: RequestId, op: &Op<'_>, out: &mut Vec<u8>) -> Submitted {
    let (now, op) = (engine.node.cx.view.now, &op.resolve(engine.table()));
    let describe = |engine: &Engine| Write::new(client, op, &engine.table().places, now.mono_us);
    let write: Option<Write> = (engine.node.ops.router.combiner.len() > 0).then(|| describe(engine));
    let is_held: bool = write.as_ref().is_some_and(|write| engine.node.ops.router.combiner.holds_back(write));
    if !is_held && let Some(submitted) = one_step::write(engine, client, op, out) {
        return submitted;
    }
    if !engine.node.ops.has_room_to_wait(&engine.node.cx) {
        let reply: ReplyBytes = refusal(&mut engine.node, client, WaitReason::Overload);
        out.extend_from_slice(&reply);
        return Submitted::Failed(reply.outcome());
    }
    engine.schedule.stir(now);
    match write.unwrap_or_else(|| describe(engine)) {
        write if is_held => engine.node.ops.router.combiner.enqueue(write),
        write => start(&mut engine.node, vec![write]),
    }
    Submitted::Pending(0)
}

fn refusal(Node { cx, .. }: &mut Node, client: RequestId, reason: WaitReason) -> ReplyBytes {
    cx.stats.expired_patience += 1;
    Refusal::NotRun(reason).reply(&cx.view, client, PartitionId(0))
}

fn partitions_of<'a>(op: &Op<'a>, table: &'a Table) -> impl Iterator<Item = PartitionId> + use<'a> {
    let spread = table.spread_of(op.map);
    op.spec.keys.of(op.args).map(move |key| spread.partition(key))
}

/// Queues the transaction for these writes, which the next steps send.
fn start(Node { cx, ops, .. }: &mut Node, writes: Vec<Write>) {
    let (view, mut request) = (&cx.view, RequestWriter::default());
    let opened: Vec<OpenedOp<'_>> =
        writes.iter().filter_map(|it| it.op.encoded().open(&view.table.places)).collect();
    let commands: Vec<Op<'_>> = opened.iter().map(OpenedOp::as_op).collect();
    commands.iter().for_each(|op| request.command(view.table.places.name_of(op.map), op.args));
    let partitions = || commands.iter().flat_map(|op| partitions_of(op, &view.table));
    let home: Option<PartitionId> =
        partitions().find(|&id| view.is_led_here(id)).or_else(|| partitions().next());
    // The wait for other writes counts toward the timeout, and several writes leave half of the rest to their repetitions.
    let since_us: u64 = writes.iter().map(|write| write.since_us).min().unwrap_or(view.now.mono_us);
    let left_us: u64 = (since_us + view.config.op_timeout_us).saturating_sub(view.now.mono_us);
    let (form, left_us) = if writes.len() == 1 { (Form::One, left_us) } else { (Form::All, left_us / 2) };
    let op: OwnedOp = request.with_words(&[SPEC.name.as_bytes(), b"RUN", form.word()], |args| {
        let op = Op::new(SPEC, home.unwrap_or(PartitionId(0)), commands[0].map, commands[0].proto, args);
        OwnedOp::new(&op, &view.table.places)
    });
    let (id, deadline_us) = (ops.router.next_write_id(), view.now.mono_us + left_us);
    ops.waiting.add_step(Parked::new(
        id.reply_to(0),
        op,
        deadline_us,
        WaitReason::Unspecified,
        view.now.mono_us,
    ));
    drop(commands);
    drop(opened);
    ops.router.combiner.start(id, writes);
}

/// Handles the reply to a transaction, or to a part of a write in one step. The caller must then [`start_ready`].
pub(super) fn answered(Node { cx, ops, .. }: &mut Node, id: WriteId, reply: ReplyBytes) {
    let mut answer = |client: RequestId, reply: ReplyBytes| cx.queues.complete(client, reply);
    if !ops.router.held_parts.take(id, &reply, &mut answer) {
        ops.router.departures.forget(id.sink());
        ops.router.combiner.end(id, reply, &mut answer);
    }
}

/// Starts the writes that need not wait any longer.
pub(super) fn start_ready(engine: &mut Engine) {
    let (config, now_us) = (engine.config(), engine.node.cx.view.now.mono_us);
    let (impatient_us, mutation) = (now_us.saturating_sub(config.op_timeout_us / 8), config.mutation);
    while let Some(mut writes) = engine.node.ops.router.combiner.take_ready(impatient_us, mutation) {
        // No write may pass one that needs the transaction.
        let mut is_first: bool = true;
        writes.retain(|write| {
            let has_ended: bool = end_at_once(engine, write, is_first);
            is_first &= has_ended;
            !has_ended
        });
        if !writes.is_empty() {
            start(&mut engine.node, writes);
        }
    }
}

/// Drops a write that has waited for an outage after its client has gone. Otherwise, with `may_run`, tries to run the write in one step.
/// Returns whether the write needs no transaction any more.
fn end_at_once(engine: &mut Engine, write: &Write, may_run: bool) -> bool {
    let Some(opened) = write.op.encoded().open(&engine.table().places) else { return false };
    let (op, client, mut out) = (opened.as_op(), ReplyTo::Local(write.client), Vec::new());
    let Node { cx, ops, .. } = &mut engine.node;
    let departures = &mut ops.router.departures;
    let is_late: bool = departures.includes(client)
        && partitions_of(&op, &cx.view.table)
            .any(|id| departures.has_left_before_outage(client, id, write.since_us));
    let reply: ReplyBytes = if departures.drops(client, is_late) {
        refusal(&mut engine.node, write.client, WaitReason::Abandoned)
    } else {
        match may_run
            .then(|| one_step::write(engine, write.client, &op, &mut out))
            .flatten()
            .map(Submitted::outcome)
        {
            Some(Some(outcome)) => ReplyBytes::of(outcome, out),
            pending => return pending.is_some(),
        }
    };
    engine.node.cx.queues.complete(write.client, reply);
    true
}

/// Passes the departures of clients on to their transactions, and starts the writes that have waited for long enough.
pub(super) fn tick(engine: &mut Engine) {
    let Node { cx, ops, .. } = &mut engine.node;
    let departures = &mut ops.router.departures;
    if !departures.is_empty() {
        for (id, client) in ops.router.combiner.running() {
            if departures.includes(ReplyTo::Local(client)) && !departures.includes(id.reply_to(0)) {
                departures.note(id.sink(), cx.view.now.mono_us);
            }
        }
    }
    start_ready(engine);
}
