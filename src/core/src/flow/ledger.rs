//! The node's side of flow control: the sum of all clients' charges, and the queues of the clients that wait for room.
//!
//! Bytes are *active* if the node will release them by itself. The other bytes are the input of waiting clients, and the
//! bytes that are *set aside* because their client is slow to send or to read. A client's demand is *light* or *heavy*, or it consists
//! of *long replies*, which can take minutes to read. Each of these classes has a queue. The first client of a queue gets its turn if all
//! bytes together take less than three quarters of the budget, or if the active bytes of its class take less than one quarter.
//!
//! **Invariant:** a client waits only while its own class has active bytes. Every wait therefore ends, a command of any size
//! gets a turn, and heavy clients never stop light clients. A long command keeps its class and its place in the queue until the
//! command has begun, so the node completes partly read commands before admitting new commands.

use crate::hashed_map::HashedMap;
use std::collections::BTreeSet;

/// The bytes of slow clients are set aside up to this sum. Further bytes count as active.
pub const SET_ASIDE_BYTES_MAX: usize = 128 << 20;
/// The largest demand of a light client.
pub(super) const LIGHT_BYTES_MAX: usize = 128 << 10;
/// A grant exceeds the next command by this much, so that a pipeline of short commands continues in batches.
const HEADROOM_BYTES: usize = 32 << 10;
/// A guessed cost is divided by this for its place in the queue, because the command is probably light.
const GUESS_DISCOUNT: usize = 32;

/// Identifies a client in a [`Ledger`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccountId(pub u64);

/// What a client holds and needs. The default is the demand of a client that is idle or gone.
#[derive(Clone, Copy, Debug, Default)]
pub struct Demand {
    /// The charges of the commands in flight, and the replies that are about to be sent.
    pub(super) running: usize,
    /// The bytes of commands that have not begun, and of replies that the client does not read.
    pub(super) buffered: usize,
    /// The bytes by which the unsent replies exceed their charges.
    pub(super) surplus: usize,
    /// The cost of the next command, as far as it is known. That cost includes the command's buffered bytes.
    pub(super) next: usize,
    /// Whether `next` is mostly a guess.
    pub(super) is_guess: bool,
    /// The number of the next command.
    pub(super) command: u64,
    /// Whether the client has room for the next command already.
    pub(super) has_room: bool,
    /// Whether the buffered bytes wait for the client.
    pub(super) is_slow: bool,
    /// Whether the demand consists of long replies.
    pub(super) has_long_replies: bool,
}

/// The answer to a [`Demand`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Verdict {
    /// The bytes that are reserved for the client's next commands.
    pub(super) grant: usize,
    pub(super) is_set_aside: bool,
    /// Whether the client is slow, and slow clients hold more than [`SET_ASIDE_BYTES_MAX`].
    pub(super) is_excessive: bool,
    /// See [`Meter::overdraft_bytes`](super::Meter::overdraft_bytes).
    pub(super) overdraft: usize,
    /// Whether any client waits.
    pub(super) is_contended: bool,
}

/// The statistics of a [`Ledger`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The bytes that are charged or reserved for work in progress.
    pub used_bytes: usize,
    /// The unread replies and unfinished commands of slow clients, which are not part of `used_bytes`.
    pub set_aside_bytes: usize,
    /// The size of the budget.
    pub limit_bytes: usize,
    /// The number of clients that are waiting for the budget.
    pub slowed_clients: usize,
    /// How often a client has had to wait.
    pub slowdowns: u64,
    /// The total time during which any client was waiting.
    pub slowed_us: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Running,
    Waiting,
    /// The client has been given its turn, and has not learned that yet.
    Called,
    SetAside,
}

#[derive(Clone, Copy, Debug, Default)]
struct Account {
    demand: Demand,
    stage: Stage,
    grant: usize,
    /// The position of the next command in the queue of its class.
    place: Option<u64>,
}

impl Account {
    fn class(&self) -> usize {
        let Demand { running, buffered, next, has_long_replies, .. } = self.demand;
        if has_long_replies { 2 } else { usize::from(running + next.max(buffered) > LIGHT_BYTES_MAX) }
    }
}

#[derive(Debug, Default)]
struct Class {
    active: usize,
    queue: BTreeSet<(u64, AccountId)>,
    /// The highest place that has had its turn. A client is placed behind it by the size of its demand, as in fair queueing.
    served: u64,
}

/// The budget of one node.
#[derive(Debug, Default)]
pub struct Ledger {
    limit: usize,
    accounts: HashedMap<Account>,
    /// The light clients, the heavy ones, and those with long replies.
    classes: [Class; 3],
    /// The buffered bytes of the clients that wait.
    waiting: usize,
    set_aside: usize,
    /// The surplus of all clients, and the number of clients that have any.
    surplus: usize,
    surplus_clients: usize,
    /// The part of `set_aside` that is no surplus.
    predicted_aside: usize,
    slowdowns: u64,
    slowed_us: u64,
    updated_us: u64,
}

impl Ledger {
    /// An unused budget of this size.
    pub fn new(limit_bytes: usize) -> Ledger {
        Ledger { limit: limit_bytes, ..Ledger::default() }
    }

    /// The bytes that clients may take without asking. There are none while a client waits.
    pub fn free_bytes(&self) -> usize {
        (self.limit - self.limit / 4).saturating_sub(self.used_bytes() + self.set_aside)
    }

    /// Whether the memory for slow clients is full, so that replies have no room beyond their charges.
    pub fn is_exhausted(&self) -> bool {
        let beyond_budget: usize = self.set_aside + self.used_bytes().saturating_sub(self.limit);
        beyond_budget.max(self.surplus + self.predicted_aside) >= SET_ASIDE_BYTES_MAX
    }

    /// The statistics at this time.
    pub fn usage(&self, now_us: u64) -> Usage {
        let slowed_clients: usize = self.slowed_clients();
        let recent_us: u64 = if slowed_clients > 0 { now_us.saturating_sub(self.updated_us) } else { 0 };
        Usage {
            used_bytes: self.used_bytes(),
            set_aside_bytes: self.set_aside,
            limit_bytes: self.limit,
            slowed_clients,
            slowdowns: self.slowdowns,
            slowed_us: self.slowed_us + recent_us,
        }
    }

    /// Replaces the demand of a client. Calls `wake` for each other client whose turn has come, and that client has to state
    /// its demand again.
    pub fn update(
        &mut self,
        now_us: u64,
        id: AccountId,
        demand: Demand,
        wake: &mut dyn FnMut(AccountId),
    ) -> Verdict {
        (self.slowed_us, self.updated_us) = (self.usage(now_us).slowed_us, now_us.max(self.updated_us));
        let old: Account = self.remove(id);
        let is_excessive: bool = demand.is_slow && self.set_aside + demand.buffered > SET_ASIDE_BYTES_MAX;
        if demand.running + demand.buffered + demand.surplus + demand.next > 0 {
            self.insert(id, self.successor(old, demand));
        }
        while let Some(called) = self.call_next() {
            if called != id {
                wake(called);
            }
        }
        let is_contended: bool = self.slowed_clients() > 0;
        let overdraft: usize = self.overdraft(demand.surplus);
        let Some(account) = self.accounts.get_mut(&id.0) else { return Verdict::default() };
        match account.stage {
            Stage::Called => account.stage = Stage::Running,
            Stage::Waiting => self.slowdowns += u64::from(old.stage != Stage::Waiting),
            Stage::Running | Stage::SetAside => {}
        }
        Verdict {
            grant: account.grant,
            is_set_aside: account.stage == Stage::SetAside,
            is_excessive,
            overdraft,
            is_contended,
        }
    }

    /// The overdraft for a client with this surplus. A client with less than half the average is spared.
    fn overdraft(&self, surplus: usize) -> usize {
        let room: usize = SET_ASIDE_BYTES_MAX.saturating_sub(self.predicted_aside);
        if 2 * surplus * self.surplus_clients < self.surplus { 0 } else { self.surplus.saturating_sub(room) }
    }

    /// The state of an account after its demand has changed.
    fn successor(&self, old: Account, demand: Demand) -> Account {
        let mut new = Account { demand, ..Account::default() };
        let continues: bool = demand.next + demand.buffered > 0
            && (old.demand.command == demand.command || matches!(old.stage, Stage::Waiting | Stage::Called));
        let kept: usize = if continues { old.grant } else { 0 };
        new.place = old.place.filter(|_| continues && old.class() == new.class());
        if demand.is_slow && self.set_aside < SET_ASIDE_BYTES_MAX {
            new.stage = Stage::SetAside;
        } else if demand.next <= kept {
            new.grant = kept;
        } else {
            let next: usize = if demand.is_guess { demand.next / GUESS_DISCOUNT } else { demand.next };
            new.place.get_or_insert(self.classes[new.class()].served + (demand.running + next) as u64);
            match demand.has_room {
                true => new.grant = demand.next + HEADROOM_BYTES,
                false => new.stage = Stage::Waiting,
            }
        }
        new
    }

    /// Gives the next waiting client its turn, if there is room.
    fn call_next(&mut self) -> Option<AccountId> {
        let (is_free, quarter): (bool, usize) = (self.free_bytes() > 0, self.limit / 4);
        let class: &mut Class = self
            .classes
            .iter_mut()
            .find(|class| !class.queue.is_empty() && (is_free || class.active <= quarter))?;
        let &(place, id) = class.queue.first()?;
        class.served = class.served.max(place);
        let account: Account = self.remove(id);
        self.insert(
            id,
            Account { stage: Stage::Called, grant: account.demand.next + HEADROOM_BYTES, ..account },
        );
        Some(id)
    }

    fn insert(&mut self, id: AccountId, account: Account) {
        self.count(&account, |sum, bytes| *sum += bytes);
        if let (Stage::Waiting, Some(place)) = (account.stage, account.place) {
            self.classes[account.class()].queue.insert((place, id));
        }
        self.accounts.insert(id.0, account);
    }

    fn remove(&mut self, id: AccountId) -> Account {
        let account: Account = self.accounts.remove(&id.0).unwrap_or_default();
        self.count(&account, |sum, bytes| *sum -= bytes);
        if let (Stage::Waiting, Some(place)) = (account.stage, account.place) {
            self.classes[account.class()].queue.remove(&(place, id));
        }
        account
    }

    /// Calls `apply` with each sum to which an account contributes.
    fn count(&mut self, account: &Account, apply: fn(&mut usize, usize)) {
        let active: &mut usize = &mut self.classes[account.class()].active;
        apply(active, account.demand.running);
        let sum: &mut usize = match account.stage {
            Stage::Running | Stage::Called => active,
            Stage::Waiting => &mut self.waiting,
            Stage::SetAside => &mut self.set_aside,
        };
        let Demand { buffered, surplus, .. } = account.demand;
        apply(sum, buffered.max(account.grant));
        apply(&mut self.surplus, surplus);
        apply(&mut self.surplus_clients, usize::from(surplus > 0));
        if account.stage == Stage::SetAside {
            apply(&mut self.predicted_aside, buffered.saturating_sub(surplus));
        }
    }

    fn used_bytes(&self) -> usize {
        self.classes.iter().map(|class| class.active).sum::<usize>() + self.waiting
    }

    fn slowed_clients(&self) -> usize {
        self.classes.iter().map(|class| class.queue.len()).sum()
    }
}
