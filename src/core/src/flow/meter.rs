//! One client's side of flow control.

use super::ledger::{Demand, Verdict};
use super::reply_sizes::{CommandIndex, RecentReplies, ReplySizes};
use super::{OPERATION_BYTES, Scope, cost_of};
use std::sync::Arc;

/// A client may always have work of this cost in progress. The ledger does not hear of it, so clients with short commands
/// neither wait nor write to memory that threads share.
const FREE_BYTES: usize = 8 << 10;
/// The input that a connection may always buffer.
const INPUT_BYTES: usize = 32 << 10;
/// The surplus that a connection may always hold.
const SURPLUS_BYTES: usize = 32 << 10;
/// The most that a client takes in one turn without asking the ledger.
const OFFER_BYTES_MAX: usize = 1 << 20;
/// The copies of another node's reply: in the frame, and on the way to the client.
const REPLY_COPIES: usize = 2;

/// What determines the charge of a pending command, apart from the length of its request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Work {
    /// The command's name in the command table.
    pub name: &'static str,
    /// An upper bound on the operations into which the command has been split; 0 for a single operation.
    pub parts: usize,
    /// The values that a [wide](super::FEW_VALUES_MAX) command reads; 0 for any other command.
    pub values: usize,
    /// The length of the reply, if the node holds that reply already; otherwise 0.
    pub held_bytes: usize,
    /// Whether the reply may be as long as a value.
    pub returns_data: bool,
    /// Whether the reply may be [withheld](super::Withheld).
    pub is_tentative: bool,
}

/// What a command in flight has been charged.
#[derive(Clone, Copy, Debug, Default)]
pub struct Charge {
    bytes: u32,
    reply_bytes: u32,
    /// The values that a wide command reads; otherwise 0.
    values: u32,
    command: Option<CommandIndex>,
}

/// The memory of a client, apart from its commands in flight.
#[derive(Clone, Copy, Debug, Default)]
pub struct Holdings {
    /// The bytes of commands that have not begun.
    pub input: usize,
    /// The bytes of replies that have not been sent.
    pub output: usize,
    /// The bytes of the replies that have arrived and whose commands are still charged, without the longest reply.
    pub arrived: usize,
    /// A number that changes whenever a command or a transaction has begun.
    pub command: u64,
    /// The partitions of the oldest command in flight, if they are known.
    pub awaited_scope: Option<Scope>,
    /// Whether the output waits because the client does not read.
    pub is_unread: bool,
    /// Whether the commands in flight no longer count, because `output` includes their replies or because they wait for the
    /// client too.
    pub is_answered: bool,
}

/// Adds up the charges of one client, and decides whether its next command may begin. A meter admits everything until its
/// first [offer](Meter::offer).
#[derive(Debug)]
pub struct Meter {
    in_flight: usize,
    /// The predicted lengths of the replies in flight.
    expected: usize,
    /// The bytes by which unsent replies exceed their charges. The longest reply is left out, because it may have any length.
    surplus: usize,
    /// The bytes that `surplus` leaves out.
    longest: usize,
    /// The cost of the next command, if that command has been refused, or is long and incomplete.
    next: usize,
    is_next_complete: bool,
    /// See [`Meter::describe_next`].
    next_scope: Option<Scope>,
    is_next_announced: bool,
    /// See [`Meter::foresee`].
    foreseen: usize,
    /// An upper bound on the charge for any command's reply.
    reply_cost_max: usize,
    /// The limit on the sum of the charges, the output and the next command.
    window: usize,
    /// The part of the window that does not depend on an offer.
    granted: usize,
    /// The running bytes that the ledger knows; `None` if the ledger has no account of the client.
    reported: Option<usize>,
    verdict: Verdict,
    /// The number of replies, which wraps around.
    replies: u32,
    reply_sizes: ReplySizes,
}

impl Default for Meter {
    fn default() -> Meter {
        Meter {
            in_flight: 0,
            expected: 0,
            surplus: 0,
            longest: 0,
            next: 0,
            is_next_complete: false,
            next_scope: None,
            is_next_announced: false,
            foreseen: 0,
            reply_cost_max: 0,
            window: usize::MAX,
            granted: FREE_BYTES,
            reported: None,
            verdict: Verdict::default(),
            replies: 0,
            reply_sizes: ReplySizes::default(),
        }
    }
}

impl Meter {
    pub(super) fn new(node: Arc<RecentReplies>) -> Meter {
        Meter { reply_sizes: ReplySizes::new(node), ..Meter::default() }
    }

    /// Lets the client use a part of the ledger's [free bytes](super::Ledger::free_bytes) in its next turn.
    #[inline]
    pub fn offer(&mut self, free_bytes: usize) {
        let offered: usize = match free_bytes == 0 || self.verdict.is_stalled {
            true => 0,
            false => self.reported.unwrap_or(0) + free_bytes.min(OFFER_BYTES_MAX),
        };
        self.window = self.granted.max(offered);
    }

    /// Admits everything from now on. The client's work is still counted.
    pub fn exempt(&mut self) {
        (self.window, self.granted, self.verdict.is_waiting) = (usize::MAX, usize::MAX, false);
    }

    /// Whether a complete command may begin beside `output_bytes` of unsent replies. If not, the client is slowed. `name`
    /// returns the command's name in the command table.
    #[inline(always)]
    pub fn admits(
        &mut self,
        request_bytes: usize,
        output_bytes: usize,
        name: impl FnOnce() -> Option<&'static str>,
    ) -> bool {
        self.next = 0;
        self.in_flight + output_bytes + cost_of(request_bytes) + self.reply_cost_max <= self.window
            || self.admits_wide(request_bytes, output_bytes, (name().unwrap_or_default(), 0))
    }

    /// While the unsent replies are shorter than the result, commands of up to this length need not ask [`Meter::admits`]. The
    /// result holds until the next charge.
    #[inline(always)]
    pub fn spare_bytes(&self, request_bytes: usize) -> usize {
        let needed: usize = self.in_flight + cost_of(request_bytes) + self.reply_cost_max;
        if self.next == 0 && needed < self.window { self.window - needed } else { 0 }
    }

    /// Like [`Meter::admits`], for a [wide](super::FEW_VALUES_MAX) command that reads this many `values`.
    #[inline(never)]
    pub fn admits_wide(
        &mut self,
        request_bytes: usize,
        output_bytes: usize,
        (name, values): (&'static str, usize),
    ) -> bool {
        let reply_bytes: usize = self.reply_sizes.predict(name, values).max(self.foreseen);
        let cost: usize = cost_of(request_bytes) + REPLY_COPIES * reply_bytes;
        let fits: bool = self.in_flight + output_bytes + cost <= self.window;
        (self.next, self.is_next_complete) = (if fits { 0 } else { cost }, true);
        if fits && values > 0 {
            self.reply_sizes.begin_wide(name);
        }
        fits
    }

    /// Notes the length of the next command's reply, which has been [withheld](super::Withheld) once. No command may be in
    /// flight. The caller resets the length to 0 when that command has begun.
    pub fn foresee(&mut self, reply_bytes: usize) {
        (self.foreseen, self.next) = (reply_bytes, 0);
        self.reply_cost_max = self.reply_cost_max.max(REPLY_COPIES * reply_bytes);
    }

    /// Notes that the next command or transaction is incomplete, and has at least this length. Only its received bytes count.
    #[inline]
    pub fn awaits(&mut self, request_bytes: usize) {
        self.next = if request_bytes > INPUT_BYTES { cost_of(request_bytes) } else { 0 };
        self.is_next_complete = false;
    }

    /// Describes the command that has just been refused or is awaited, if the ledger will hear of it. `describe` returns that command's
    /// partitions, and whether the client has announced nearly all of its length.
    #[inline]
    pub fn describe_next(&mut self, describe: impl FnOnce() -> (Option<Scope>, bool)) {
        if self.next > 0 {
            (self.next_scope, self.is_next_announced) = describe();
        }
    }

    /// Whether the client has to wait, so that its next command is neither read nor begun.
    #[inline(always)]
    pub fn is_slowed(&self, output_bytes: usize) -> bool {
        self.next > 0
            && match self.is_next_complete {
                true => self.in_flight + output_bytes + self.next > self.window,
                false => self.verdict.is_waiting,
            }
    }

    /// Charges a command that has begun and has not replied.
    #[inline]
    pub fn charge(&mut self, cost: usize) -> Charge {
        let bytes: u32 = cost.try_into().unwrap_or(u32::MAX);
        self.in_flight += bytes as usize;
        Charge { bytes, ..Charge::default() }
    }

    /// Charges a pending command with its parts and its reply.
    #[inline(always)]
    pub fn charge_work(&mut self, request_bytes: usize, work: Work) -> Charge {
        let cost: usize = cost_of(request_bytes) + work.parts * OPERATION_BYTES;
        if work.held_bytes > 0 {
            return self.charge(cost + work.held_bytes);
        }
        let (command, predicted) = self.reply_sizes.expect(&work, request_bytes);
        let [reply, paced] =
            [predicted.charged, predicted.paced].map(|bytes| bytes.max(self.foreseen).min(u32::MAX as usize));
        self.reply_cost_max = self.reply_cost_max.max(REPLY_COPIES * reply);
        self.expected += paced;
        Charge {
            reply_bytes: paced as u32,
            values: work.values.try_into().unwrap_or(u32::MAX),
            command: Some(command),
            ..self.charge(cost + REPLY_COPIES * reply)
        }
    }

    /// Ends the charge of a command whose reply has arrived.
    #[inline]
    pub fn release(&mut self, charge: Charge, reply_bytes: usize) {
        self.in_flight -= charge.bytes as usize;
        self.replies = self.replies.wrapping_add(1);
        if let Some(command) = charge.command {
            self.expected -= charge.reply_bytes as usize;
            self.reply_sizes.note(command, reply_bytes, charge.values as usize);
            self.reply_cost_max = self.reply_cost_max.max(REPLY_COPIES * reply_bytes);
            if reply_bytes > charge.bytes as usize {
                self.add_surplus(reply_bytes - charge.bytes as usize);
            }
        }
        if self.in_flight == 0 && self.is_next_complete {
            // A refused command is priced again, because the reply may have been shorter than predicted.
            self.next = 0;
        }
    }

    #[cold]
    fn add_surplus(&mut self, bytes: usize) {
        self.surplus += bytes.min(self.longest);
        self.longest = bytes.max(self.longest);
    }

    /// Notes that the released replies have left the node, except for `unsent_bytes`.
    #[inline]
    pub fn note_sent(&mut self, unsent_bytes: usize) {
        if self.longest > 0 {
            (self.surplus, self.longest) = (self.surplus.min(unsent_bytes), self.longest.min(unsent_bytes));
        }
    }

    /// Whether the client has much of the surplus, and the node's [buffers](super::Buffers) are full. The driver then closes the
    /// connection.
    #[inline]
    pub fn is_overdrawn(&self) -> bool {
        self.verdict.is_overdrawn
    }

    /// The predicted lengths of the replies in flight.
    #[inline(always)]
    pub fn expected_bytes(&self) -> usize {
        self.expected
    }

    /// Whether the ledger has an account of the client.
    #[inline]
    pub fn is_reported(&self) -> bool {
        self.reported.is_some()
    }

    /// Whether the client holds so little that [`Meter::settle`] has nothing to do.
    #[inline(always)]
    pub fn is_settled(&self, holdings: &Holdings) -> bool {
        self.reported.is_none() && self.is_small(holdings)
    }

    #[inline(always)]
    fn is_small(&self, holdings: &Holdings) -> bool {
        self.in_flight + holdings.output + holdings.arrived + self.next <= FREE_BYTES
            && holdings.input <= INPUT_BYTES
    }

    /// Reports the client's demand through `update`, which calls [`Ledger::update`](super::Ledger::update). Returns true if the
    /// client was slowed and may now continue.
    pub fn settle(&mut self, holdings: Holdings, update: &mut dyn FnMut(Demand) -> Verdict) -> bool {
        let was_slowed: bool = self.is_slowed(holdings.output);
        let demand: Option<Demand> = (!self.is_small(&holdings)).then(|| self.demand(&holdings));
        self.reported = demand.map(|demand| demand.running);
        self.verdict = update(demand.unwrap_or_default());
        if self.granted != usize::MAX {
            let reserved = self.reported.filter(|_| self.verdict.grant > 0);
            self.granted = reserved.map_or(FREE_BYTES, |running| running + self.verdict.grant);
        }
        self.window = self.granted;
        was_slowed && !self.is_slowed(holdings.output)
    }

    fn demand(&self, holdings: &Holdings) -> Demand {
        let &Holdings { input, output, arrived, command, awaited_scope, is_unread, is_answered } = holdings;
        let in_flight: usize = if is_answered { 0 } else { self.in_flight };
        let (sending, unread): (usize, usize) = if is_unread { (0, output) } else { (output, 0) };
        let next: usize = if is_unread || self.granted == usize::MAX { 0 } else { self.next };
        Demand {
            running: in_flight + sending,
            buffered: input.saturating_sub(INPUT_BYTES) + unread,
            surplus: (self.surplus + arrived.saturating_sub(self.in_flight)).saturating_sub(SURPLUS_BYTES),
            next,
            is_complete: next > 0 && self.is_next_complete,
            is_open_ended: !(self.is_next_complete || self.is_next_announced),
            next_scope: self.next_scope,
            awaited_scope,
            command,
            awaited: (in_flight > 0).then_some(self.replies),
            is_unread,
        }
    }

    /// Whether the client is slow, and slow clients hold more than [`SET_ASIDE_BYTES_MAX`](super::SET_ASIDE_BYTES_MAX).
    pub fn is_excessive(&self) -> bool {
        self.verdict.is_excessive
    }

    /// Whether the client has stopped in the middle of a command, and keeps other clients waiting. The driver then closes the
    /// connection.
    #[inline]
    pub fn is_obstructive(&self) -> bool {
        self.verdict.is_obstructive
    }
}
