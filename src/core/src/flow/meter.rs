//! One client's side of flow control.

use super::ledger::{Demand, LIGHT_BYTES_MAX, Verdict};
use super::reply_sizes::{CommandIndex, ReplySize, ReplySizes};
use super::{OPERATION_BYTES, cost_of};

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
/// A client whose replies exceed this has a class of its own in the ledger.
const LONG_REPLIES_BYTES: usize = 4 << 20;
/// A client is slow once it has taken this long to send one command or one transaction.
const SLOW_US: u64 = 250_000;
/// A slow client that keeps other clients waiting may make no progress for this long.
pub const SILENT_US_MAX: u64 = 5_000_000;

/// What determines the charge of a pending command, apart from the length of its request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Work {
    /// The command's name in the command table.
    pub name: &'static str,
    /// An upper bound on the operations into which the command has been split; 0 for a single operation.
    pub parts: usize,
    /// The length of the reply, if the node holds that reply already; otherwise 0.
    pub held_bytes: usize,
    /// Whether the reply may be as long as a value.
    pub returns_data: bool,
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
    /// Whether the output waits because the client does not read.
    pub is_unread: bool,
    /// Whether the commands in flight no longer count, because `output` includes their replies or because they wait for the
    /// client too.
    pub is_answered: bool,
}

/// The progress of a long command that has not arrived completely.
#[derive(Clone, Copy, Debug)]
struct Upload {
    command: u64,
    bytes: usize,
    /// When `bytes` last changed.
    grown_us: u64,
    /// When the client becomes slow. Time in which the client waits for the budget does not count.
    slow_at_us: u64,
    seen_us: u64,
    was_slowed: bool,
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
    /// The predicted length of the reply to a refused command.
    next_reply: usize,
    is_next_complete: bool,
    is_next_guess: bool,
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
    upload: Option<Upload>,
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
            next_reply: 0,
            is_next_complete: false,
            is_next_guess: false,
            foreseen: 0,
            reply_cost_max: 0,
            window: usize::MAX,
            granted: FREE_BYTES,
            reported: None,
            verdict: Verdict::default(),
            upload: None,
            reply_sizes: ReplySizes::default(),
        }
    }
}

impl Meter {
    /// Lets the client use a part of the ledger's [free bytes](super::Ledger::free_bytes) in its next turn.
    #[inline]
    pub fn offer(&mut self, free_bytes: usize) {
        let offered: usize = match free_bytes {
            0 => 0,
            _ => self.reported.unwrap_or(0) + free_bytes.min(OFFER_BYTES_MAX),
        };
        self.window = self.granted.max(offered);
    }

    /// Admits everything from now on. The client's work is still counted.
    pub fn exempt(&mut self) {
        (self.window, self.granted) = (usize::MAX, usize::MAX);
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
            || self.admits_exactly(request_bytes, output_bytes, name())
    }

    /// While the unsent replies are shorter than the result, commands of up to this length need not ask [`Meter::admits`]. The
    /// result holds until the next charge.
    #[inline(always)]
    pub fn spare_bytes(&self, request_bytes: usize) -> usize {
        let needed: usize = self.in_flight + cost_of(request_bytes) + self.reply_cost_max;
        if self.next == 0 && needed < self.window { self.window - needed } else { 0 }
    }

    #[inline(never)]
    fn admits_exactly(
        &mut self,
        request_bytes: usize,
        output_bytes: usize,
        name: Option<&'static str>,
    ) -> bool {
        let size: Option<ReplySize> = name.and_then(|name| self.reply_sizes.get(name));
        self.is_next_guess = false;
        self.has_room(request_bytes, size.map_or(self.foreseen, |size| self.predict(size)), output_bytes)
    }

    /// Whether a [wide](super::FEW_VALUES_MAX) command, which [`Meter::admits`] has accepted, also has room for its `values`. If
    /// so, the caller has to begin the command. `unknown_bytes` is as for [`Meter::charge_work`].
    pub fn admits_wide(
        &mut self,
        request_bytes: usize,
        output_bytes: usize,
        (name, values): (&'static str, usize),
        unknown_bytes: usize,
    ) -> bool {
        let (command, size) = self.reply_sizes.of(name, unknown_bytes);
        self.is_next_guess = size.value_bytes.is_none();
        // No guess is needed while this node has all keys of the client's commands.
        let is_local: bool = self.is_next_guess && size.uncharged_values > 0;
        let fits: bool = is_local
            || self.has_room(request_bytes, self.predict(size).max(size.of_values(values)), output_bytes);
        // The command has to wait in the class in which it will run, and `expected` leaves the values out.
        self.next_reply = self.predict(size);
        if fits {
            self.reply_sizes.set_uncharged(command, values);
        }
        fits
    }

    /// Whether the window has room for a complete command. If not, the client is slowed.
    fn has_room(&mut self, request_bytes: usize, reply_bytes: usize, output_bytes: usize) -> bool {
        let cost: usize = cost_of(request_bytes) + REPLY_COPIES * reply_bytes;
        let fits: bool = self.in_flight + output_bytes + cost <= self.window;
        (self.next, self.next_reply, self.is_next_complete) =
            (if fits { 0 } else { cost }, reply_bytes, true);
        fits
    }

    /// The likely length of a reply. Only a pipeline has to allow for replies that are longer than all earlier ones.
    #[inline]
    fn predict(&self, size: ReplySize) -> usize {
        size.seen.max(if self.in_flight == 0 { self.foreseen } else { size.assumed }).min(u32::MAX as usize)
    }

    /// Notes the length of the next command's reply, which has been [withheld](super::Withheld) once. No command may be in
    /// flight. The caller resets the length to 0 when that command has begun.
    pub fn foresee(&mut self, reply_bytes: usize) {
        (self.foreseen, self.next) = (reply_bytes, 0);
        self.reply_cost_max = self.reply_cost_max.max(REPLY_COPIES * reply_bytes);
    }

    /// Notes that the next command is incomplete, and has at least this length.
    #[inline]
    pub fn awaits(&mut self, request_bytes: usize) {
        self.next = if request_bytes > INPUT_BYTES { cost_of(request_bytes) } else { 0 };
        self.is_next_complete = false;
    }

    /// Whether the client has to wait, so that its next command is neither read nor begun.
    #[inline(always)]
    pub fn is_slowed(&self, output_bytes: usize) -> bool {
        self.next > 0
            && self.in_flight + output_bytes + self.next > self.window
            && (self.is_next_complete || !self.verdict.is_set_aside)
    }

    /// Charges a command that has begun and has not replied.
    #[inline]
    pub fn charge(&mut self, cost: usize) -> Charge {
        let bytes: u32 = cost.try_into().unwrap_or(u32::MAX);
        self.in_flight += bytes as usize;
        Charge { bytes, ..Charge::default() }
    }

    /// Charges a pending command with its parts and its reply. Until a command that returns data has replied a few times, each of
    /// its replies in a pipeline is assumed to have `unknown_bytes`.
    #[inline(always)]
    pub fn charge_work(&mut self, request_bytes: usize, work: Work, unknown_bytes: usize) -> Charge {
        let cost: usize = cost_of(request_bytes) + work.parts * OPERATION_BYTES;
        if work.held_bytes > 0 {
            return self.charge(cost + work.held_bytes);
        }
        let (command, size) =
            self.reply_sizes.of(work.name, if work.returns_data { unknown_bytes } else { 0 });
        let reply: usize = self.predict(size);
        self.reply_cost_max = self.reply_cost_max.max(REPLY_COPIES * size.assumed);
        self.expected += reply;
        let (values, mut charged): (u32, usize) = (size.uncharged_values, reply);
        if values > 0 {
            charged = reply.max(size.of_values(values as usize));
            self.reply_sizes.set_uncharged(command, 0);
        }
        Charge {
            reply_bytes: reply as u32,
            values,
            command: Some(command),
            ..self.charge(cost + REPLY_COPIES * charged)
        }
    }

    /// Ends the charge of a command whose reply has arrived.
    #[inline]
    pub fn release(&mut self, charge: Charge, reply_bytes: usize) {
        self.in_flight -= charge.bytes as usize;
        if let Some(command) = charge.command {
            self.expected -= charge.reply_bytes as usize;
            self.reply_sizes.note(command, reply_bytes, charge.values);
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

    /// The surplus of all clients that does not fit into the memory for slow clients, or 0 if this client has little of it.
    #[inline]
    pub fn overdraft_bytes(&self) -> usize {
        self.verdict.overdraft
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
    pub fn settle(
        &mut self,
        now_us: u64,
        holdings: Holdings,
        update: &mut dyn FnMut(Demand) -> Verdict,
    ) -> bool {
        let was_slowed: bool = self.is_slowed(holdings.output);
        self.follow_upload(now_us, &holdings);
        let demand: Option<Demand> = (!self.is_small(&holdings)).then(|| self.demand(&holdings));
        self.reported = demand.map(|demand| demand.running);
        self.verdict = update(demand.unwrap_or_default());
        if self.granted != usize::MAX {
            let reserved = self.reported.filter(|_| self.verdict.grant > 0);
            self.granted = reserved.map_or(FREE_BYTES, |running| running + self.verdict.grant);
        }
        self.window = self.granted;
        let is_slowed: bool = self.is_slowed(holdings.output);
        self.upload.iter_mut().for_each(|upload| upload.was_slowed = is_slowed);
        was_slowed && !is_slowed
    }

    fn demand(&self, holdings: &Holdings) -> Demand {
        let &Holdings { output, command, .. } = holdings;
        let input: usize = holdings.input.saturating_sub(INPUT_BYTES);
        let surplus: usize =
            (self.surplus + holdings.arrived.saturating_sub(self.in_flight)).saturating_sub(SURPLUS_BYTES);
        if holdings.is_unread {
            let running: usize = if holdings.is_answered { 0 } else { self.in_flight };
            return Demand {
                running,
                buffered: input + output,
                surplus,
                command,
                is_slow: true,
                has_long_replies: output > LONG_REPLIES_BYTES,
                ..Demand::default()
            };
        }
        let running: usize = self.in_flight + output;
        let is_refused: bool = self.next > 0 && self.is_next_complete;
        let replies: usize = output + self.expected + if is_refused { self.next_reply } else { 0 };
        let is_slow: bool =
            !is_refused && self.upload.is_some_and(|upload| upload.seen_us >= upload.slow_at_us);
        Demand {
            running,
            buffered: input,
            surplus,
            next: self.next,
            is_guess: self.is_next_guess && self.is_next_complete,
            command,
            has_room: running + self.next <= self.window,
            is_slow,
            // A long command that left its class while it waits would let that class read further commands.
            has_long_replies: replies > LONG_REPLIES_BYTES && input <= LIGHT_BYTES_MAX,
        }
    }

    fn follow_upload(&mut self, now_us: u64, &Holdings { input, command, .. }: &Holdings) {
        let is_long: bool = input > INPUT_BYTES || (self.next > 0 && !self.is_next_complete);
        let mut new = Upload {
            command,
            bytes: input,
            grown_us: now_us,
            slow_at_us: now_us + SLOW_US,
            seen_us: now_us,
            was_slowed: false,
        };
        if let Some(old) = self.upload.filter(|old| old.command == command) {
            new.slow_at_us =
                old.slow_at_us + if old.was_slowed { now_us.saturating_sub(old.seen_us) } else { 0 };
            new.grown_us = if old.was_slowed || old.bytes != input { now_us } else { old.grown_us };
        }
        self.upload = is_long.then_some(new);
    }

    /// The time after which the driver has to settle again, even if nothing has happened.
    #[inline]
    pub fn patience_us(&self) -> Option<u64> {
        let is_awaited: bool = self.upload.as_ref().is_some_and(|upload| !upload.was_slowed);
        is_awaited.then_some(if self.verdict.is_set_aside { SILENT_US_MAX } else { SLOW_US })
    }

    /// Whether the client is slow, and slow clients hold more than [`SET_ASIDE_BYTES_MAX`](super::SET_ASIDE_BYTES_MAX).
    pub fn is_excessive(&self) -> bool {
        self.verdict.is_excessive
    }

    /// Whether the client has stopped in the middle of a command, and keeps other clients waiting. The driver then closes the
    /// connection.
    #[inline]
    pub fn is_obstructive(&self) -> bool {
        let Verdict { is_excessive, is_contended, .. } = self.verdict;
        is_excessive
            && is_contended
            && self.upload.is_some_and(|upload| upload.seen_us >= upload.grown_us + SILENT_US_MAX)
    }
}
