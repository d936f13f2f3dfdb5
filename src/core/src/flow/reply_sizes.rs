//! Predicts the lengths of the replies that other nodes will send, so that the budget has room when those replies arrive.

/// The length that is assumed for the reply to a command that the client has not sent before.
pub const UNKNOWN_REPLY_BYTES: usize = 256 << 10;
/// Each reply lowers the remembered length by this fraction, so a client whose values vary is judged by the long ones.
const DECAY: usize = 64;
/// A command that reads more values than this is *wide*. Its reply is predicted from the number of those values.
pub const FEW_VALUES_MAX: usize = 8;
/// The length that is guessed for each value of a client's first wide command.
const GUESSED_VALUE_BYTES: usize = 64 << 10;
/// The limit on a guess. Most guesses are far too high, so several must fit into the budget.
const GUESSED_BYTES_MAX: usize = 2 << 20;
/// The limit on a prediction from the values of an earlier reply.
const SCALED_BYTES_MAX: usize = 16 << 20;

/// The recent lengths of one client's replies, for each command.
#[derive(Debug, Default)]
pub(super) struct ReplySizes(Vec<ReplySize>);

/// Names a command in [`ReplySizes`].
#[derive(Clone, Copy, Debug)]
pub(super) struct CommandIndex(u16);

#[derive(Clone, Copy, Debug)]
pub(super) struct ReplySize {
    command: &'static str,
    /// The longest recent reply.
    pub seen: usize,
    /// The initial assumption, which each reply halves.
    pub assumed: usize,
    /// The average length of the values in the latest reply to a wide command.
    pub value_bytes: Option<u32>,
    /// The values of the latest wide command, from its admission until its charge. A command that replies at once is not charged.
    pub uncharged_values: u32,
}

impl ReplySize {
    /// The likely length of this many values.
    pub fn of_values(&self, values: usize) -> usize {
        match self.value_bytes {
            Some(bytes) => values.saturating_mul(bytes as usize).min(SCALED_BYTES_MAX),
            None => values.saturating_mul(GUESSED_VALUE_BYTES).min(GUESSED_BYTES_MAX),
        }
    }
}

impl ReplySizes {
    /// Finds a command by its name in the command table. A new command starts with the `assumed` length.
    #[inline]
    pub fn of(&mut self, command: &'static str, assumed: usize) -> (CommandIndex, ReplySize) {
        let at: usize =
            self.0.iter().position(|size| std::ptr::eq(size.command, command)).unwrap_or_else(|| {
                self.0.push(ReplySize { command, seen: 0, assumed, value_bytes: None, uncharged_values: 0 });
                self.0.len() - 1
            });
        (CommandIndex(at as u16), self.0[at])
    }

    /// What is known of a command.
    pub fn get(&self, command: &'static str) -> Option<ReplySize> {
        self.0.iter().find(|size| std::ptr::eq(size.command, command)).copied()
    }

    /// Sets [`ReplySize::uncharged_values`].
    pub fn set_uncharged(&mut self, index: CommandIndex, values: usize) {
        self.0[usize::from(index.0)].uncharged_values = values.try_into().unwrap_or(u32::MAX);
    }

    /// Notes the length of a reply. `values` is 0 unless the command is wide.
    #[inline]
    pub fn note(&mut self, index: CommandIndex, bytes: usize, values: u32) {
        let size: &mut ReplySize = &mut self.0[usize::from(index.0)];
        size.seen = bytes.max(size.seen - size.seen / DECAY);
        size.assumed /= 2;
        if let Some(average) = bytes.checked_div(values as usize) {
            size.value_bytes = average.try_into().ok();
        }
    }
}
