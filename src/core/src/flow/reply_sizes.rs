//! Predicts the lengths of the replies that other nodes will send, so that the budget has room when those replies arrive.

/// The length that is assumed for the reply to a command that the client has not sent before.
pub const UNKNOWN_REPLY_BYTES: usize = 256 << 10;
/// Each reply lowers the remembered length by this fraction, so a client whose values vary is judged by the long ones.
const DECAY: usize = 64;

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
}

impl ReplySizes {
    /// Finds a command by its name in the command table. A new command starts with the `assumed` length.
    #[inline]
    pub fn of(&mut self, command: &'static str, assumed: usize) -> (CommandIndex, ReplySize) {
        let at: usize =
            self.0.iter().position(|size| std::ptr::eq(size.command, command)).unwrap_or_else(|| {
                self.0.push(ReplySize { command, seen: 0, assumed });
                self.0.len() - 1
            });
        (CommandIndex(at as u16), self.0[at])
    }

    /// What is known of a command.
    pub fn get(&self, command: &'static str) -> Option<ReplySize> {
        self.0.iter().find(|size| std::ptr::eq(size.command, command)).copied()
    }

    /// Notes the length of a reply.
    #[inline]
    pub fn note(&mut self, index: CommandIndex, bytes: usize) {
        let size: &mut ReplySize = &mut self.0[usize::from(index.0)];
        size.seen = bytes.max(size.seen - size.seen / DECAY);
        size.assumed /= 2;
    }
}
