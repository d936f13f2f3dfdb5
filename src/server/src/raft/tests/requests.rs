//! Single requests and responses: the votes of a transfer, and input that no voter sends.

use super::super::command::{
    Address, LeaderId, LogEntry, LogId, LogTypes, Membership, Snapshot, SnapshotMeta, StoredMembership, Vote,
};
use super::super::config::ENTRIES_PER_RPC_MAX;
use super::super::forms;
use super::super::messages::{Append, Appended, Campaign, Install, Voted};
use super::super::wire::{Request, decode_response, encode_response};
use super::super::*;
use super::samples::{GROUP, RECEIVER, SENDER, append, heartbeat, leader_vote, log_id};
use openraft::EntryPayload;
use openraft::raft::VoteResponse;
use ringdove_core::ids::VoterId;
use std::collections::BTreeSet;

/// A voter that follows `SENDER` in term 300, has the entry `log_id(0)`, and whose lease outlasts the test.
async fn follower() -> RaftLog {
    let config = LogConfig { election_ms_min: 3_000_000, election_ms_max: 3_600_000, ..LogConfig::default() };
    let log = RaftLog::start(RECEIVER, config, channel().0).await.unwrap();
    let first = LogEntry { log_id: log_id(0), payload: EntryPayload::Blank };
    let request = Request::Append(Append { entries: vec![first.into()], ..heartbeat().into() });
    let response = log.handle(Route { from: SENDER, to: RECEIVER }, request.encode(GROUP).unwrap()).await;
    assert_eq!(decode_response(&response.unwrap()), Some(Appended::Success));
    log
}

async fn grants(log: &RaftLog, kind: fn(Campaign) -> Request, campaign: Campaign) -> bool {
    let route = Route { from: campaign.vote.leader.voter, to: RECEIVER };
    let response = log.handle(route, kind(campaign).encode(GROUP).unwrap()).await.unwrap();
    VoteResponse::<LogTypes>::from(decode_response::<Voted>(&response).unwrap()).vote_granted
}

#[tokio::test]
async fn only_a_transfer_to_the_next_term_overrides_the_lease() {
    let log = follower().await;
    // The candidate's id is above the leader's, so that its vote is the greater one even in the leader's term.
    let in_term = |term: u64| Campaign {
        vote: Vote::new(term, VoterId(u64::MAX)).into(),
        last: Some(log_id(0).into()),
        is_transfer: true,
    };
    assert!(!grants(&log, Request::Vote, Campaign { is_transfer: false, ..in_term(301) }).await);
    assert!(!grants(&log, Request::PreVote, in_term(301)).await);
    assert!(!grants(&log, Request::Vote, in_term(300)).await, "an earlier leader authorised it");
    assert!(!grants(&log, Request::Vote, in_term(302)).await, "a later leader authorised it");
    assert!(
        !grants(&log, Request::Vote, Campaign { last: None, ..in_term(301) }).await,
        "the log is too short"
    );
    assert!(grants(&log, Request::Vote, in_term(301)).await);
    log.shutdown().await;
}

#[tokio::test]
async fn a_request_in_the_name_of_its_receiver_is_refused() {
    let log = follower().await;
    let request =
        Request::Append(Append { vote: Vote::new_committed(400, RECEIVER).into(), ..heartbeat().into() });
    let response = log.handle(Route { from: RECEIVER, to: RECEIVER }, request.encode(GROUP).unwrap()).await;
    assert_eq!(response, Err(RpcError::Malformed("in this node's name")));
    log.shutdown().await;
}

#[tokio::test]
async fn a_snapshot_that_ends_in_a_later_term_than_its_vote_is_refused() {
    let log = follower().await;
    let meta = SnapshotMeta {
        last_log_id: Some(LogId::new(LeaderId { term: 400, node_id: SENDER }, 5)),
        last_membership: StoredMembership::new(
            None,
            Membership::new_with_defaults(vec![[SENDER].into()], []),
        ),
    };
    let snapshot = Snapshot { meta, snapshot: None }.into();
    let request = Request::InstallSnapshot(Install { vote: leader_vote().into(), snapshot });
    let response = log.handle(Route { from: SENDER, to: RECEIVER }, request.encode(GROUP).unwrap()).await;
    assert_eq!(response, Err(RpcError::Malformed("snapshot of a later leader")));
    log.shutdown().await;
}

#[test]
fn a_response_that_does_not_match_its_request_is_no_result() {
    let request = Append::from(append());
    for accepted in [None, Some(log_id(999)), Some(log_id(1_005))] {
        assert_eq!(Appended::PartialSuccess(accepted.map(Into::into)).result_of(&request), None);
    }
    assert_eq!(Appended::HigherVote(leader_vote().into()).result_of(&request), None);
    assert_eq!(
        Appended::Conflict.result_of(&heartbeat().into()),
        None,
        "the start of the log always matches"
    );
}

#[test]
fn lists_and_counters_are_bounded() {
    let decodes =
        |append: Append| Request::decode(SENDER, &Request::Append(append).encode(GROUP).unwrap()).is_ok();
    let with_entries = |count: usize, payload: EntryPayload<_, Membership>| {
        let entry = |index: u64| LogEntry { log_id: log_id(index), payload: payload.clone() }.into();
        Append { entries: (0..count as u64).map(entry).collect(), ..heartbeat().into() }
    };
    assert!(decodes(with_entries(ENTRIES_PER_RPC_MAX, EntryPayload::Blank)));
    assert!(!decodes(with_entries(ENTRIES_PER_RPC_MAX + 1, EntryPayload::Blank)));

    for (sets, nodes, is_valid) in [(16, 1_024, true), (17, 1, false), (1, 1_025, false)] {
        let membership =
            Membership::new_with_defaults(vec![BTreeSet::from([VoterId(0)]); sets], (0..nodes).map(VoterId));
        assert_eq!(
            decodes(with_entries(1, EntryPayload::Membership(membership))),
            is_valid,
            "{sets}, {nodes}"
        );
    }

    assert!(!decodes(Append { previous: Some(log_id(u64::MAX).into()), ..heartbeat().into() }));
    assert!(!decodes(Append { vote: Vote::new_committed(u64::MAX, SENDER).into(), ..heartbeat().into() }));
}

#[test]
fn a_voter_without_an_address_is_refused() {
    for (voter, is_valid) in [(SENDER, true), (RECEIVER, false)] {
        let bytes = encode_response(&(vec![vec![voter]], vec![(SENDER, Address::default())])).unwrap();
        assert_eq!(decode_response::<forms::Membership>(&bytes).is_some(), is_valid);
    }
}
