//! Measures a transaction after each command, and undoes it completely once it exceeds a limit. The limits apply to its
//! reply and to its writes as a whole, and include every [limit](CommandError::is_limit) that one of its commands meets.
//!
//! The undo log makes a short transaction about a third more expensive, so a transaction that cannot reach a limit is
//! not measured.

use super::Part;
use crate::command::budget::Budget;
use crate::command::error::CommandError;
use crate::command::execution::Execution;
use crate::command::spec::{CommandSpec, Flags};
use crate::command::table::type_level;
use ringdove_core::ids::Level;
use ringdove_core::limits::OPERATION_BYTES_MAX;
use ringdove_store::KeyspaceContext;
use ringdove_store::record::OPERATION_RECORDS_BYTES_MAX;

/// The maximum bytes of records that a transaction or a script may write. It leaves room for
/// the deduplication record of an exactly-once write.
pub(in crate::command) const WRITTEN_BYTES_MAX: usize = OPERATION_RECORDS_BYTES_MAX - (128 << 10);
/// A transaction of [bounded](CommandSpec::is_bounded) commands is measured only if it has more words or bytes than this.
/// The most that such a command yields is a key of 64 KiB for two words, as RANDOMKEY does.
const UNMEASURED_WORDS_MAX: usize = 1_024;
const UNMEASURED_BYTES_MAX: usize = 1 << 20;
/// The most bytes that a bounded command adds to an argument that it stores, as a lock does to its owner.
const STORED_OVERHEAD_BYTES: usize = 64;

/// Watches one transaction while its commands run.
pub(super) struct Guard<'a> {
    /// The budget that all commands share.
    pub budget: Budget<'a>,
    /// False if the transaction cannot reach a limit.
    is_measured: bool,
    /// False if the transaction is not measured, if it only reads, or if the caller keeps an undo log.
    has_undo_log: bool,
    /// The offset of the transaction's reply in the output.
    start: usize,
    /// The size of the log after the previous command.
    logged_bytes: usize,
    /// The size of the records that count toward [`WRITTEN_BYTES_MAX`].
    written_bytes: usize,
}

impl<'a> Guard<'a> {
    /// Begins to watch. The caller must call [`Guard::end`] unless [`Guard::check`] fails.
    pub fn begin(e: &mut Execution<'a, '_>, parts: &[Part<'_>]) -> Guard<'a> {
        let is_measured: bool = may_meet_limit(e.args, parts, e.keys.context());
        let has_undo_log = is_measured && e.spec.is_write() && !e.keys.has_undo_log();
        if has_undo_log {
            e.keys.begin_transaction();
        }
        let (start, logged_bytes) = (e.reply.out.len(), e.keys.logged_bytes());
        let budget = Budget::of_transaction(e.args);
        Guard { budget, is_measured, has_undo_log, start, logged_bytes, written_bytes: 0 }
    }

    /// Undoes the transaction and fails if it exceeds a limit now that `command` has run.
    pub fn check(&mut self, e: &mut Execution<'_, '_>, command: &CommandSpec) -> Result<(), CommandError> {
        if !self.is_measured {
            debug_assert_eq!(self.budget.check_limits(), Ok(()), "{} is not bounded", command.name);
            return Ok(());
        }
        let before = std::mem::replace(&mut self.logged_bytes, e.keys.logged_bytes());
        if counts_records(command) {
            self.written_bytes += self.logged_bytes.saturating_sub(before);
        }
        let Some(error) = self.exceeded(e) else { return Ok(()) };
        if self.has_undo_log {
            e.keys.roll_back();
        }
        e.reply.out.truncate(self.start);
        Err(error)
    }

    /// The error for the limit that the transaction has exceeded, if there is one.
    fn exceeded(&self, e: &Execution<'_, '_>) -> Option<CommandError> {
        let reason = match self.budget.check_limits().err().map(|error| *error) {
            Some(CommandError::ReplyTooLong | CommandError::TooManyRepeats) => {
                "was undone, because a reply is too long"
            }
            None if self.written_bytes > WRITTEN_BYTES_MAX => {
                "is too large: its writes exceed 64 MiB, so it was undone; send fewer commands at a time"
            }
            None if e.reply.out.len() - self.start > OPERATION_BYTES_MAX => {
                "is too large: its reply exceeds 64 MiB, so it was undone; send fewer commands at a time"
            }
            None if e.check_work(&self.budget).is_ok() => return None,
            Some(CommandError::TooMuchWork) | None => {
                "was undone, because its commands repeat too much work; send fewer commands at a time"
            }
            Some(error) => return Some(error.undoing()),
        };
        Some(CommandError::limit(format_args!("the transaction {reason}")))
    }

    /// Keeps the writes of the transaction.
    pub fn end(self, e: &mut Execution<'_, '_>) {
        if self.has_undo_log {
            e.keys.commit();
        }
    }
}

/// Whether a transaction with these `words` may reach a limit.
fn may_meet_limit(words: &[&[u8]], parts: &[Part<'_>], context: &KeyspaceContext<'_>) -> bool {
    let KeyspaceContext { limits, level, .. } = *context;
    let word_bytes_max: usize = (limits.value_bytes_max as usize)
        .saturating_sub(STORED_OVERHEAD_BYTES)
        .min(limits.key_bytes_max as usize);
    let bytes: usize = words.iter().map(|word| word.len()).sum();
    let lacks_level = |Part { spec, .. }: &Part<'_>| {
        spec.check_level(level).is_err() || spec.group.kinds.iter().any(|&kind| type_level(kind) > level)
    };
    words.len() > UNMEASURED_WORDS_MAX
        || bytes > UNMEASURED_BYTES_MAX
        || (bytes > word_bytes_max && words.iter().any(|word| word.len() > word_bytes_max))
        || !parts.iter().all(|part| part.spec.is_bounded(part.args))
        // The newest level lacks nothing, so the search can be skipped.
        || (level < Level::NEWEST && parts.iter().any(lacks_level))
}

/// Whether the records of a command count toward [`WRITTEN_BYTES_MAX`]. The budget bounds those of a metered command on
/// collections, such as SUNIONSTORE. The records of such an operation may span several messages.
fn counts_records(command: &CommandSpec) -> bool {
    !(command.flags.has(Flags::METERED) && command.group.kinds.iter().any(|kind| kind.is_aggregate()))
}
