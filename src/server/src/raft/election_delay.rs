//! Lengthens the election timeout while the disks of the voters are slow.
//!
//! An election takes several syncs in turn: the candidate syncs its vote, the voters sync theirs, and the winner syncs the
//! result before it sends its first heartbeat. openraft's election timeout is fixed, and includes the voter's own syncs.
//! With slow disks, each voter would therefore start another election as soon as it had taken part in one.
//!
//! A voter therefore waits in proportion to its own sync time. The voter cannot measure the disks of other voters, and
//! so also waits longer after each failed election. Neither rule delays the first election on fast disks.

use super::command::{Raft, Vote};
use super::config::LogConfig;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// After a sync, the voter waits this many times as long. The next step of the election is a sync on another voter,
/// which may have to wait for an earlier sync there.
const SYNCS_AWAITED: u32 = 3;
/// The longest delay, so that a disk that has hung once does not postpone the next election for minutes.
const DELAY_MAX: Duration = Duration::from_secs(15);

/// Keeps one openraft instance from starting elections. The instance still votes. Clones share the delay.
#[derive(Clone, Debug, Default)]
pub(super) struct ElectionDelay {
    state: watch::Sender<State>,
    /// The longest random wait before a campaign.
    election: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    is_syncing: bool,
    until: Option<Instant>,
    /// The number of terms in which this voter has voted since it last knew a leader, and the last of those terms.
    elections: u32,
    term: u64,
}

impl ElectionDelay {
    pub fn new(config: &LogConfig) -> ElectionDelay {
        ElectionDelay { state: Default::default(), election: Duration::from_millis(config.election_ms_max) }
    }

    /// Delays the next election after this many failed attempts. By default, that is not at all at first, then for 3 s, then for 15 s.
    pub fn back_off(&self, failures: u32) {
        self.extend(self.election.saturating_mul(4_u32.saturating_pow(failures) - 1));
    }

    /// Awaits a sync during which openraft handles no messages, and delays elections in proportion to its duration.
    pub async fn during<T>(&self, sync: impl Future<Output = T>) -> T {
        let began = Instant::now();
        // Elections must be disabled before the sync ends, because openraft checks its timer at once.
        self.state.send_modify(|state| state.is_syncing = true);
        let result = sync.await;
        self.extend(began.elapsed() * SYNCS_AWAITED);
        self.state.send_modify(|state| state.is_syncing = false);
        result
    }

    /// Notes a new vote of this voter. A committed vote names a leader, which ends all delays.
    pub fn note_vote(&self, vote: &Vote) {
        let State { elections, term, .. } = *self.state.borrow();
        if vote.committed {
            self.state.send_replace(State::default());
        } else if vote.leader_id.term > term {
            self.state.send_modify(|state| {
                (state.elections, state.term) = (elections.saturating_add(1), vote.leader_id.term);
            });
            self.back_off(elections);
        }
    }

    /// Starts no election within `delay` from now.
    fn extend(&self, delay: Duration) {
        let until = Some(Instant::now() + delay.min(DELAY_MAX));
        self.state.send_modify(|state| state.until = state.until.max(until));
    }

    /// Disables and enables the elections of `raft`. Never returns.
    pub async fn enforce(self, raft: Raft) {
        let mut states = self.state.subscribe();
        loop {
            let State { is_syncing, until, .. } = *states.borrow_and_update();
            let until = until.filter(|&until| until > Instant::now());
            raft.runtime_config().elect(!is_syncing && until.is_none());
            // Waiting for a change cannot fail, because `self` holds the sender.
            match until {
                Some(until) => drop(tokio::time::timeout_at(until, states.changed()).await),
                None => drop(states.changed().await),
            }
        }
    }
}
