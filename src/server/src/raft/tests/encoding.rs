//! Compares every message and stored value with the bytes that release 0.2.0 has for it, in both directions.

use super::super::command::{LogTypes, Snapshot};
use super::super::disk::{Disk, FILE_NAME};
use super::super::messages::{Append, Appended, Install, Installed, Transferred, Voted};
use super::super::wire::{Request, decode_response, encode_response};
use super::samples::*;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

const STATE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("state");
const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");

/// The released bytes of one kind, by name.
fn released(kind: &str) -> BTreeMap<String, Vec<u8>> {
    let sample = |line: &str| {
        let (name, hex) = line.strip_prefix(kind)?.trim_start().split_once(' ')?;
        let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap());
        Some((name.to_owned(), bytes.collect()))
    };
    include_str!("released.txt").lines().filter_map(sample).collect()
}

/// Checks the encoding of `request`, and returns the request that the released bytes decode to.
#[track_caller]
fn sent(name: &str, request: Request) -> Request {
    let bytes = &released("request")[name];
    assert_eq!(request.encode(GROUP).unwrap(), bytes[..], "{name}");
    let (group, decoded) = Request::decode(SENDER, bytes).unwrap();
    assert_eq!(group, GROUP);
    decoded
}

/// Checks the encoding of `response`, and returns the response that the released bytes decode to.
#[track_caller]
fn answered<T: Serialize + DeserializeOwned>(name: &str, response: T) -> T {
    let bytes = &released("response")[name];
    assert_eq!(encode_response(&response).unwrap(), bytes[..], "{name}");
    decode_response(bytes).unwrap()
}

#[track_caller]
fn assert_same_snapshot(actual: Snapshot, expected: Snapshot) {
    assert_eq!((actual.meta, actual.snapshot), (expected.meta, expected.snapshot));
}

#[test]
fn requests_have_the_released_encoding() {
    for (name, request) in [("append", append()), ("heartbeat", heartbeat())] {
        let Request::Append(decoded) = sent(name, Request::Append(request.clone().into())) else {
            panic!("{name}")
        };
        let AppendEntriesRequest::<LogTypes> { vote, prev_log_id, entries, leader_commit } = decoded.into();
        assert_eq!(
            (vote, prev_log_id, leader_commit),
            (request.vote, request.prev_log_id, request.leader_commit)
        );
        assert_eq!(entries, request.entries);
    }

    let plain: VoteRequest<LogTypes> = VoteRequest::new(candidate_vote(), Some(log_id(1_004)));
    let authorised = VoteRequest { leadership_transfer_from: Some(leader_vote()), ..plain.clone() };
    for (name, request) in [("vote", plain.clone()), ("transfer-vote", authorised)] {
        let Request::Vote(decoded) = sent(name, Request::Vote(request.clone().into())) else {
            panic!("{name}")
        };
        assert_eq!(decoded.into_request(Some(leader_vote())), request);
    }
    let Request::PreVote(decoded) = sent("pre-vote", Request::PreVote(plain.clone().into())) else {
        panic!()
    };
    assert_eq!(decoded.into_request(None), plain);

    for (name, snapshot) in [("snapshot", snapshot()), ("empty-snapshot", empty_snapshot())] {
        let install = Install { vote: leader_vote().into(), snapshot: snapshot.clone().into() };
        let Request::InstallSnapshot(decoded) = sent(name, Request::InstallSnapshot(install)) else {
            panic!("{name}")
        };
        assert_eq!(leader_vote(), decoded.vote.into());
        assert_same_snapshot(decoded.snapshot.into(), snapshot);
    }

    let transfer: TransferLeaderRequest<LogTypes> =
        TransferLeaderRequest::new(leader_vote(), RECEIVER, Some(log_id(1_004)));
    let Request::TransferLeader(decoded) = sent("transfer", Request::TransferLeader(transfer.clone().into()))
    else {
        panic!()
    };
    assert_eq!(transfer, decoded.into());
}

#[test]
fn responses_have_the_released_encoding() {
    let request = Append::from(append());
    let conflict =
        |hint: Option<ConflictHint<LogTypes>>| Err(AppendError::Conflict { log_id: log_id(1_000), hint });
    let results: [(&str, AppendResult<LogTypes>); 4] = [
        ("success", Ok(Some(log_id(1_004)))),
        ("partial-success", Ok(Some(log_id(1_002)))),
        ("conflict", conflict(None)),
        ("higher-vote", Err(AppendError::HigherVote(later_vote()))),
    ];
    for (name, result) in results {
        let decoded = answered(name, Appended::new(result.clone(), request.last()));
        assert_eq!(decoded.result_of(&request), Some(result));
    }
    answered("conflict", Appended::new(conflict(Some(ConflictHint::new(vec![log_id(5)]))), request.last()));

    let votes: [(&str, VoteResponse<LogTypes>); 2] = [
        ("granted", VoteResponse::new(candidate_vote(), Some(log_id(1_003)), true)),
        ("denied", VoteResponse::new(later_vote(), None, false)),
    ];
    for (name, response) in votes {
        assert_eq!(response, answered(name, Voted::from(response.clone())).into());
    }
    let installed: SnapshotResponse<LogTypes> = SnapshotResponse::new(later_vote());
    assert_eq!(installed, answered("installed", Installed::from(installed.clone())).into());
    for (name, response) in transfer_responses() {
        let decoded: TransferLeaderResponse<LogTypes> =
            answered(name, Transferred::from(response.clone())).into();
        assert_eq!(decoded, response);
    }
}

#[tokio::test]
async fn stored_values_have_the_released_encoding() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(FILE_NAME);
    let (disk, _) = Disk::open(&path).unwrap();
    for change in changes() {
        disk.write(change).await.unwrap();
    }
    disk.close().await;
    {
        let database = Database::open(&path).unwrap();
        let transaction = database.begin_read().unwrap();
        let (state, entries) =
            (transaction.open_table(STATE).unwrap(), transaction.open_table(ENTRIES).unwrap());
        let state = state.iter().unwrap().map(Result::unwrap);
        let state = state.map(|(key, value)| (key.value().to_owned(), value.value().to_vec()));
        assert_eq!(BTreeMap::from_iter(state), released("state"));
        let entries = entries.iter().unwrap().map(Result::unwrap);
        let entries = entries.map(|(index, value)| (index.value().to_string(), value.value().to_vec()));
        assert_eq!(BTreeMap::from_iter(entries), released("entries"));
    }

    // The file holds exactly the released bytes, so this reads what the release wrote.
    let (disk, saved) = Disk::open(&path).unwrap();
    disk.close().await;
    assert_eq!(
        (saved.voter, saved.writes, saved.group, saved.left),
        (Some(RECEIVER), 6, Some(GROUP), left())
    );
    assert_eq!((saved.log.vote, saved.log.purged), (Some(leader_vote()), Some(log_id(900))));
    assert_eq!(Vec::from_iter(saved.log.entries.into_values()), entries());
    assert_same_snapshot(saved.snapshot.unwrap(), snapshot());
}
