//! Syncs the writes that have only one copy before they are committed, under `--sync auto`.
//!
//! **Invariant:** a power cut on one machine loses no committed write. Each such write is on the primary's disk, or on a second
//! node from which the partition can continue. Three rules maintain this:
//!
//! 1. A primary without such a second node commits only synced records (`partition/primary/syncs.rs`). So does every primary in a
//!    cluster that keeps one replica of each partition, where a follower exists only during a move.
//! 2. The controller drops the last follower only after the primary has had the time to sync the records that were committed before
//!    (`controller/leader.rs`).
//! 3. The voter of a pair syncs its journal before it proposes to continue without the other member.
//!
//! The driver syncs whenever [`EngineView::awaited_sync`] names a position, and then calls [`journal_synced`]. All records that are
//! executed during one sync share the next one. Nothing but the commits waits for the disk, so heartbeats and reads of other keys continue.

use super::{Engine, EngineView};
use crate::context::NodeView;
use crate::journal::Position;
use crate::lane::{LaneId, LaneSet};
use crate::node::Output;
use crate::partition::primary::SyncRequest;
use ringdove_core::ids::Incarnation;
use ringdove_core::mutants::Mutant;
use ringdove_core::table::{MemberStatus, TableChange, TableEntry};
use ringdove_core::time::Now;

/// The syncs for which primaries wait.
#[derive(Debug, Default)]
pub(super) struct OnlyCopies {
    /// The requests, in the order in which their records were executed.
    requests: Vec<SyncRequest>,
    /// The position of the latest request, until the driver reports its sync.
    awaited: Option<Position>,
    /// The entry for the Raft log of this incarnation that waits for a sync up to this position.
    proposal: Option<(TableEntry, Incarnation, Position)>,
}

impl EngineView<'_> {
    /// The position up to which the driver has to sync the journal now, if commits wait for a sync.
    #[inline]
    pub fn awaited_sync(&self) -> Option<Position> {
        self.journal_state.only_copies.awaited
    }
}

/// Tells the engine that the journal is synced up to `synced`, and commits the writes that have waited for that.
pub fn journal_synced(engine: &mut Engine, now: Now, synced: Position) {
    engine.routine_input(now, |engine| {
        engine.journal().synced(synced);
        engine.journal_state.only_copies.awaited.take_if(|awaited| *awaited <= synced);
        commit(engine);
    });
}

/// Passes the controller's `entry` to Raft, at once unless this node is about to have the only copy of its committed records.
pub(super) fn propose(engine: &mut Engine, entry: TableEntry) {
    let NodeView { table, config, .. } = &*engine.node.cx.view;
    let drops_peer: bool = config.keeps_journal
        && config.syncs_only_copies
        && !table.requires_majority()
        && entry.iter().any(|change| matches!(change, TableChange::SetStatus(_, MemberStatus::Down)))
        && !config.mutation.is(Mutant::DropFollowerUnsynced);
    let (incarnation, state) = (table.incarnation, &mut engine.journal_state);
    let end: Option<Position> =
        drops_peer.then(|| engine.lanes.journal().map(|journal| journal.end())).flatten();
    match end.filter(|&end| end > state.synced) {
        // The controller repeats a proposal that takes long, and the repetition needs no further sync.
        Some(end) => {
            let end: Position = state.only_copies.proposal.take().map_or(end, |(.., earlier)| earlier);
            state.only_copies.proposal = Some((entry, incarnation, end));
            state.only_copies.awaited = state.only_copies.awaited.max(Some(end));
        }
        None => engine.node.cx.queues.emit(Output::Propose(entry)),
    }
}

/// Collects the requests of the primaries whose lanes are not busy.
#[inline]
pub(super) fn request(engine: &mut Engine) {
    if !engine.config().keeps_journal {
        return;
    }
    let asks = |&id: &LaneId| engine.lanes.lane(id).is_some_and(|lane| !lane.state.unsynced.is_empty());
    let asking: LaneSet = engine.lanes.active().filter(asks).fold(LaneSet::default(), LaneSet::with);
    if asking.is_empty() {
        return;
    }
    // The inbox of a lane may add records, so it is opened first. No other thread enters these lanes any more.
    asking.for_each(|id| _ = engine.lanes.lane_mut(id));
    let Some(end) = engine.lanes.journal().map(|journal| journal.end()) else {
        return;
    };
    let only_copies: &mut OnlyCopies = &mut engine.journal_state.only_copies;
    only_copies.awaited = Some(end);
    for id in asking {
        let Some(lane) = engine.lanes.lane_mut(id) else { continue };
        let mut partitions = std::mem::take(&mut lane.state.unsynced);
        let request =
            |id| lane.enter(id).and_then(|(partition, state)| SyncRequest::new(partition, state, end));
        only_copies.requests.extend(partitions.drain(..).filter_map(request));
        lane.state.unsynced = partitions;
    }
}

/// Completes the requests whose syncs have ended, except for those of busy lanes.
pub(super) fn commit(engine: &mut Engine) {
    let (synced, mut requests) =
        (engine.journal_state.synced, std::mem::take(&mut engine.journal_state.only_copies.requests));
    requests.retain(|&request| {
        if request.end > synced || engine.lanes.is_busy(request.partition) {
            return true;
        }
        let Some((partition, state)) = engine.enter(request.partition) else { return false };
        request.complete(partition, state);
        if state.notifications.is_some() {
            // A single node publishes its keyspace events in the order of their commands, also across lanes.
            let lane = engine.lanes.lane_of(request.partition);
            lane.flush();
            engine.node.collect(&mut lane.state.outbox);
        }
        false
    });
    engine.journal_state.only_copies.requests = requests;
    let proposal = engine.journal_state.only_copies.proposal.take_if(|(.., end)| *end <= synced);
    if let Some((entry, ..)) = proposal.filter(|it| it.1 == engine.table().incarnation) {
        engine.node.cx.queues.emit(Output::Propose(entry));
    }
}
