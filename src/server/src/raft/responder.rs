//! Passes the requests of other voters to openraft, and encodes its responses.

use super::command::{Raft, Vote};
use super::messages::{Appended, Campaign, Install, Installed, Transferred, Voted};
use super::wire::{Request, encode_response};
use bytes::Bytes;

/// Serves a request. Returns `None` if openraft has stopped.
pub(super) async fn respond(raft: &Raft, request: Request) -> Option<Bytes> {
    match request {
        Request::Append(append) => {
            let last = append.last();
            encode_response(&Appended::new(raft.append_entries(append.into()).await.ok()?, last))
        }
        Request::Vote(campaign) => encode_response(&vote(raft, campaign).await?),
        Request::PreVote(campaign) => {
            encode_response(&Voted::from(raft.pre_vote(campaign.into_request(None)).await.ok()?))
        }
        Request::InstallSnapshot(Install { vote, snapshot }) => {
            let response = raft.install_full_snapshot(vote.into(), snapshot.into()).await.ok()?;
            encode_response(&Installed::from(response))
        }
        Request::TransferLeader(transfer) => {
            let response = raft.handle_transfer_leader(transfer.into()).await.ok()?;
            if let Err(reason) = &response {
                tracing::info!(%reason, "this node cannot succeed the Raft leader, so the voters elect one after a timeout");
            }
            encode_response(&Transferred::from(response))
        }
    }
}

async fn vote(raft: &Raft, campaign: Campaign) -> Option<Voted> {
    let mut own: Option<Vote> = None;
    if campaign.is_transfer {
        let candidate = campaign.vote.leader;
        tracing::info!(term = candidate.term, voter = %candidate.voter, "the Raft leader's successor asks for a vote");
        // If the vote changes before openraft handles the request, it no longer authorises the campaign.
        own = Some(raft.with_raft_state(|state| *state.vote_ref()).await.ok()?);
    }
    raft.vote(campaign.into_request(own)).await.ok().map(Voted::from)
}
