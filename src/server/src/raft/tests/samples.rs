//! The values whose encodings `released.txt` holds, in openraft's types. No two fields have the same value, so that
//! swapped fields change the bytes.

use super::super::command::{
    Address, LeaderId, LogCommand, LogEntry, LogId, LogTypes, Membership, Snapshot, SnapshotMeta,
    StoredMembership, Vote,
};
use super::super::disk::Change;
use super::super::wire::GroupId;
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, TransferLeaderError, TransferLeaderResponse};
use ringdove_core::ids::{Incarnation, NodeId, VoterId};
use ringdove_core::table::{ClusterSettings, Survival, Table, TableChange};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub const SENDER: VoterId = VoterId(0xF123_4567_89AB_CDEF);
pub const RECEIVER: VoterId = VoterId(7);
pub const GROUP: GroupId = GroupId { incarnation: Incarnation(0x0102_0304_0000_0005), founder: VoterId(600) };

pub fn leader_vote() -> Vote {
    Vote::new_committed(300, SENDER)
}

pub fn candidate_vote() -> Vote {
    Vote::new(301, SENDER)
}

pub fn later_vote() -> Vote {
    Vote::new_committed(302, RECEIVER)
}

pub fn log_id(index: u64) -> LogId {
    LogId { leader_id: LeaderId { term: 299, node_id: VoterId(9) }, index }
}

/// Two sets of voters, and a learner.
fn membership() -> Membership {
    let nodes: BTreeMap<VoterId, Address> = [
        (SENDER, "10.0.0.1:7379"),
        (RECEIVER, "[fd00::2]:7380"),
        (VoterId(9), "10.0.0.3:1"),
        (VoterId(11), "10.0.0.4:2"),
    ]
    .map(|(voter, address)| (voter, Address(address.parse().unwrap())))
    .into();
    let voter_sets =
        vec![BTreeSet::from([SENDER, VoterId(9)]), BTreeSet::from([SENDER, RECEIVER, VoterId(9)])];
    Membership::new(voter_sets, nodes).unwrap()
}

fn table() -> Table {
    let settings = ClusterSettings { partitions: 4, replicas: 3, min_copies: 2, survival: Survival::Auto };
    Table { level: ringdove_core::ids::Level(2), ..Table::new(GROUP.incarnation, settings) }
}

/// An entry of each kind.
pub fn entries() -> Vec<LogEntry> {
    let change = |node: u64| vec![TableChange::RemoveMember(NodeId(node))];
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Membership(membership()),
        EntryPayload::Normal(LogCommand::Begin { table: Box::new(table()), first: change(12) }),
        EntryPayload::Normal(LogCommand::Change(change(13))),
    ];
    (1_001..).zip(payloads).map(|(index, payload)| LogEntry { log_id: log_id(index), payload }).collect()
}

pub fn append() -> AppendEntriesRequest<LogTypes> {
    AppendEntriesRequest {
        vote: leader_vote(),
        prev_log_id: Some(log_id(1_000)),
        entries: entries(),
        leader_commit: Some(log_id(998)),
    }
}

pub fn heartbeat() -> AppendEntriesRequest<LogTypes> {
    AppendEntriesRequest { vote: leader_vote(), prev_log_id: None, entries: Vec::new(), leader_commit: None }
}

pub fn snapshot() -> Snapshot {
    let last_membership = StoredMembership::new(Some(log_id(800)), membership());
    let meta = SnapshotMeta { last_log_id: Some(log_id(990)), last_membership };
    Snapshot { meta, snapshot: Some(Arc::new(table())) }
}

pub fn empty_snapshot() -> Snapshot {
    Snapshot { meta: SnapshotMeta::default(), snapshot: None }
}

pub fn transfer_responses() -> [(&'static str, TransferLeaderResponse<LogTypes>); 3] {
    let (expected, actual) = (Some(log_id(1_004)), Some(log_id(1_003)));
    [
        ("transferred", Ok(())),
        (
            "vote-changed",
            Err(TransferLeaderError::VoteChanged { expected: leader_vote(), actual: later_vote() }),
        ),
        ("log-not-flushed", Err(TransferLeaderError::LogNotFlushed { expected, actual })),
    ]
}

pub fn left() -> Vec<GroupId> {
    vec![GroupId { incarnation: Incarnation(3), founder: SENDER }]
}

/// Changes that write every key of the file.
pub fn changes() -> Vec<Change> {
    vec![
        Change::Reset { voter: RECEIVER, left: left() },
        Change::Group(GROUP),
        Change::Vote(leader_vote()),
        Change::Append(entries()),
        Change::Snapshot(snapshot()),
        Change::Purge(log_id(900)),
    ]
}
