//! The task that changes the Raft voters to those chosen by the controller (the leader's component that manages the
//! cluster).

use super::command::{Address, LogTypes, Membership, Raft};
use super::instance::RaftInstance;
use super::raft_log::RaftLog;
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, RaftError};
use openraft::metrics::WaitError;
use ringdove_core::ids::VoterId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;

pub(super) type Metrics = openraft::RaftMetrics<LogTypes>;

/// The voters that the leader of a term wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DesiredVoters {
    /// The request is valid only in this term, because the next leader makes its own decision.
    pub(super) term: u64,
    pub(super) voters: BTreeMap<VoterId, Address>,
}

/// Why the voters are not yet as desired.
#[derive(Debug, thiserror::Error)]
enum ChangeError {
    #[error(transparent)]
    Raft(#[from] RaftError<LogTypes, ClientWriteError<LogTypes>>),
    #[error(transparent)]
    Stopped(#[from] Fatal<LogTypes>),
    #[error("not in time: {0}")]
    Waited(#[from] WaitError),
    #[error("no majority in time")]
    Timeout(#[from] tokio::time::error::Elapsed),
}

/// Applies the latest desired voters, one change at a time, and retries after a failure.
pub(super) async fn follow(log: RaftLog, mut desired: watch::Receiver<Option<DesiredVoters>>) {
    let retry = Duration::from_millis(log.config().heartbeat_ms * 2);
    let timeout = Duration::from_millis(log.config().membership_ms);
    let mut transfers: u32 = 0;
    loop {
        let target = desired.borrow_and_update().clone();
        let mut settled = true;
        if let Some(target) = target {
            let instance = log.instance();
            if leads(&instance.raft, target.term) {
                // A newer request interrupts this change. The next change starts from whichever membership has been
                // reached by then, which may be joint.
                tokio::select! {
                    result = change(&instance, &target.voters, &mut transfers, timeout) => if let Err(error) = result {
                        tracing::info!(%error, "cannot change the Raft voters yet; trying again");
                        settled = false;
                    },
                    _ = desired.changed() => continue,
                }
            }
        }
        let changed = if settled {
            desired.changed().await
        } else {
            tokio::time::timeout(retry, desired.changed()).await.unwrap_or(Ok(()))
        };
        if changed.is_err() {
            return;
        }
    }
}

fn leads(raft: &Raft, term: u64) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    metrics.state.is_leader() && metrics.current_term == term
}

/// Changes the voters to `voters`, and removes all other nodes. If the leader itself is to be removed, it only
/// transfers the leadership to a remaining voter, which then makes the change. Removing the leader directly would stall
/// commits: openraft doesn't let a leader without a vote commit, and the other voters would elect a new leader only
/// after a timeout. `transfers` counts the attempts at such a transfer.
async fn change(
    instance: &RaftInstance,
    voters: &BTreeMap<VoterId, Address>,
    transfers: &mut u32,
    timeout: Duration,
) -> Result<(), ChangeError> {
    let raft = &instance.raft;
    let wanted: BTreeSet<VoterId> = voters.keys().copied().collect();
    let metrics = raft.metrics().borrow_watched().clone();
    let successor = successor(&metrics, |id| wanted.contains(&id));
    if !wanted.contains(&metrics.id)
        && let Some(successor) = successor
    {
        // openraft lets the leader campaign again after one election timeout, so the leader would beat a successor with a
        // slow disk every time.
        instance.election_delay.back_off(*transfers);
        *transfers = transfers.saturating_add(1);
        raft.trigger().transfer_leader(successor).await?;
        raft.wait(Some(timeout))
            .metrics(|metrics| !metrics.state.is_leader(), "the lead is handed over")
            .await?;
        return Ok(());
    }
    *transfers = 0;

    let membership: Membership = leave_joint_membership(raft, &wanted, timeout).await?;
    let known: BTreeSet<VoterId> = membership.nodes().map(|(id, _)| *id).collect();
    let newcomers: BTreeMap<VoterId, Address> =
        voters.iter().filter(|(id, _)| !known.contains(id)).map(|(id, address)| (*id, *address)).collect();
    if !newcomers.is_empty() {
        submit(raft, ChangeMembers::AddNodes(newcomers), true, timeout).await?;
    }
    // Remove learners that were meant to become voters but are no longer wanted.
    let unwanted_learners: BTreeSet<VoterId> =
        membership.non_write_voter_ids().filter(|id| !wanted.contains(id)).collect();
    if !unwanted_learners.is_empty() {
        submit(raft, ChangeMembers::RemoveNodes(unwanted_learners), false, timeout).await?;
    }

    let current: BTreeSet<VoterId> = membership.voter_ids().collect();
    if current == wanted {
        return Ok(());
    }
    // A node must catch up before it gets a vote: without the log it can't help to commit, and this change itself
    // would hang.
    let promoted: Vec<VoterId> = wanted.difference(&current).copied().collect();
    caught_up(raft, &promoted, timeout).await?;
    submit(raft, ChangeMembers::ReplaceAllVoters(wanted), false, timeout).await
}

/// Ends the joint membership that an interrupted change has left, and returns a membership with a single set of voters.
///
/// Every change begins from a single set. From a joint membership, openraft would add the wanted voters as a further set,
/// and each commit would then need a majority of every set.
async fn leave_joint_membership(
    raft: &Raft,
    wanted: &BTreeSet<VoterId>,
    timeout: Duration,
) -> Result<Membership, ChangeError> {
    loop {
        // Unlike the metrics, this answer includes the effect of every request that an interrupted change has sent.
        let membership: Membership =
            raft.with_raft_state(|state| state.membership_state.effective().membership().clone()).await?;
        let sets: &[BTreeSet<VoterId>] = membership.get_joint_config();
        let [_, .., incoming] = sets else { return Ok(membership) };
        let voters: &BTreeSet<VoterId> = if sets.contains(wanted) { wanted } else { incoming };
        submit(raft, ChangeMembers::ReplaceAllVoters(voters.clone()), false, timeout).await?;
    }
}

/// Picks the next leader: the voter with the longest log among those that `may_lead` accepts.
pub(super) fn successor(metrics: &Metrics, may_lead: impl Fn(VoterId) -> bool) -> Option<VoterId> {
    let matched = |id: &VoterId| metrics.replication.as_ref().and_then(|matched| *matched.get(id)?);
    metrics.membership_config.membership().voter_ids().filter(|&id| may_lead(id)).max_by_key(matched)
}

/// Waits until `learners` have all entries that are in the log now.
async fn caught_up(raft: &Raft, learners: &[VoterId], timeout: Duration) -> Result<(), ChangeError> {
    let last_index = raft.metrics().borrow_watched().last_log_index;
    let reached = |id: &VoterId, matched: &BTreeMap<VoterId, Option<super::command::LogId>>| {
        matched.get(id).is_some_and(|log_id| log_id.map(|log_id| log_id.index) >= last_index)
    };
    raft.wait(Some(timeout))
        .metrics(
            |metrics| match &metrics.replication {
                Some(matched) => learners.iter().all(|id| reached(id, matched)),
                // The local node is no longer the leader. Stop waiting, and let the membership change fail.
                None => true,
            },
            "newcomers have the log",
        )
        .await?;
    Ok(())
}

async fn submit(
    raft: &Raft,
    change: ChangeMembers<VoterId, Address>,
    retain: bool,
    timeout: Duration,
) -> Result<(), ChangeError> {
    // openraft refuses a change until the first entry of this leader is committed. Waiting for that entry is much
    // shorter than waiting for the next attempt.
    let is_established = |metrics: &Metrics| {
        !metrics.state.is_leader()
            || metrics.local_committed.is_some_and(|id| id.leader_id == metrics.vote.leader_id)
    };
    raft.wait(Some(timeout)).metrics(is_established, "the leader's first entry is committed").await?;
    tokio::time::timeout(timeout, raft.change_membership(change, retain)).await??;
    Ok(())
}
