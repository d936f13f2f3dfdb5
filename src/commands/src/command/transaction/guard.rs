//! Applies the limits of [`budget`](crate::command::budget) to a whole transaction. A transaction that exceeds its
//! budget, or whose results don't fit into memory, is undone completely.

use super::Part;
use crate::command::budget::{Budget, Limit};
use crate::command::error::CommandError;
use crate::command::execution::Execution;
use crate::command::spec::Flags;

/// Watches one transaction while its commands run.
pub(super) struct Guard<'a> {
    /// The budget that all commands share.
    pub budget: Budget<'a>,
    /// False if no command can exceed the budget. Such a transaction needs no undo log.
    is_metered: bool,
    has_undo_log: bool,
    /// The offset of the transaction's reply in the output.
    start: usize,
}

impl<'a> Guard<'a> {
    /// Begins to watch. The caller must call [`Guard::end`] unless [`Guard::check`] fails.
    pub fn begin(e: &mut Execution<'a, '_>, parts: &[Part<'_>], start: usize) -> Guard<'a> {
        let is_metered = parts.iter().any(|part| part.spec.flags.has(Flags::METERED));
        let has_undo_log = is_metered && e.spec.is_write() && !e.keys.has_undo_log();
        if has_undo_log {
            e.keys.begin_transaction();
        }
        Guard { budget: Budget::of_transaction(e.args), is_metered, has_undo_log, start }
    }

    /// Whether a command has built a long reply, and has then replaced the reply by an error.
    pub fn has_long_reply(&self) -> bool {
        self.budget.exceeded() == Some(Limit::Reply)
    }

    /// Undoes the transaction and fails if the last command has exceeded a limit.
    pub fn check(&self, e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
        let error = match self.budget.exceeded() {
            _ if !self.is_metered => return Ok(()),
            Some(Limit::Memory) => CommandError::ResultExceedsMemory,
            Some(Limit::Reply) => {
                CommandError::err("the transaction was undone, because a reply is too long")
            }
            None if e.check_work(&self.budget).is_ok() => return Ok(()),
            Some(Limit::Work) | None => CommandError::err(
                "the transaction was undone, because its commands repeat too much work; send fewer commands at a time",
            ),
        };
        if self.has_undo_log {
            e.keys.roll_back();
        }
        e.reply.out.truncate(self.start);
        Err(error)
    }

    /// Keeps the writes of the transaction.
    pub fn end(self, e: &mut Execution<'_, '_>) {
        if self.has_undo_log {
            e.keys.commit();
        }
    }
}
