//! The errors with which commands are refused, and their RESP error texts.

use super::budget::REPEATED_BYTES_MAX;
use ringdove_core::ids::Level;
use ringdove_core::pubsub::SubscribeError;
use thiserror::Error;

/// The maximum bytes of a reply that consists of many values.
pub const REPLY_BYTES_MAX: usize = 512 << 20;

/// The longest string that Redis accepts by default. Ringdove's own limit is lower.
pub const REDIS_VALUE_BYTES_MAX: usize = 512 << 20;

/// Follows the error of a limit that has ended a script or a transaction.
pub(super) const UNDONE: &str = ". The script or transaction has ended, and its writes were undone";

/// A command that was refused *before* it changed anything. Its `Display` is the RESP error.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CommandError {
    /// There is no command of this name. The error text quotes the name and the arguments.
    #[error("ERR unknown command '{name}', with args beginning with: {arguments}")]
    UnknownCommand {
        /// The name as sent, at most 128 bytes of it.
        name: String,
        /// The first arguments, quoted: about 128 bytes at most.
        arguments: String,
    },
    /// No subcommand of this name.
    #[error("ERR unknown subcommand '{name}'. Try {container} HELP.")]
    UnknownSubcommand {
        /// The subcommand as sent.
        name: String,
        /// The command, in upper case.
        container: String,
    },
    /// Too few or too many arguments.
    #[error("ERR wrong number of arguments for '{0}' command")]
    Arity(&'static str),
    /// Arguments that don't follow the command's grammar.
    #[error("ERR syntax error")]
    Syntax,
    /// The keys are in several slots, but the command requires them to share one.
    #[error(
        "CROSSSLOT Keys in request don't hash to the same slot: give them a common {{tag}}, or use a database from 1 to 15"
    )]
    CrossSlot,
    /// The keys that a script declares are in several slots.
    #[error(
        "CROSSSLOT Keys in request don't hash to the same slot: give the script's keys a common hash tag such as \
         {{queue}}, use a database from 1 to 15, or create the cluster with --together 0"
    )]
    ScriptCrossSlot,
    /// A running script has reached beyond the keys that it may use.
    #[error("{}", .0.error)]
    CrossSlotInScript(Box<super::CrossSlotScript>),
    /// No script has the given hash.
    #[error("NOSCRIPT No matching script. Please use EVAL.")]
    NoScript,
    /// A feature needs a level that the cluster has not reached. The feature is named in the plural.
    #[error("ERR {} are not available until all nodes of the cluster run ringdove {}", .0, .1.release())]
    NeedsUpgrade(&'static str, Level),
    /// The keys of a read are in several slots, and their values are too large to be copied to one node.
    #[error(
        "CROSSSLOT Keys in request don't hash to the same slot, and their values exceed {bytes_max} bytes: give them a \
         common {{tag}}, or use a database from 1 to 15"
    )]
    CopiesTooLong {
        /// The maximum size, in bytes.
        bytes_max: usize,
    },
    /// The key holds a value of another type than the command works on.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    /// Not a 64-bit signed integer.
    #[error("ERR value is not an integer or out of range")]
    NotInteger,
    /// Not a floating-point number.
    #[error("ERR value is not a valid float")]
    NotFloat,
    /// The sum does not fit 64 bits.
    #[error("ERR increment or decrement would overflow")]
    Overflow,
    /// The decrement's negation does not fit 64 bits.
    #[error("ERR decrement would overflow")]
    DecrementOverflow,
    /// The result of a floating-point increment is NaN or infinite.
    #[error("ERR increment would produce NaN or Infinity")]
    NotFinite,
    /// An expiry that is not positive, or overflows.
    #[error("ERR invalid expire time in '{0}' command")]
    InvalidExpire(&'static str),
    /// A negative offset.
    #[error("ERR offset is out of range")]
    Offset,
    /// A value exceeds the maximum length.
    #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")]
    ValueTooLong,
    /// A key exceeds the maximum length.
    #[error("ERR key exceeds maximum allowed size ({bytes_max} bytes)")]
    KeyTooLong {
        /// The maximum size, in bytes.
        bytes_max: usize,
    },
    /// A reply exceeds the maximum length.
    #[error("ERR reply exceeds maximum allowed size ({} bytes)", REPLY_BYTES_MAX)]
    ReplyTooLong,
    /// A result repeats too many bytes of stored values.
    #[error("ERR the result repeats more than {} MiB of values", REPEATED_BYTES_MAX >> 20)]
    TooManyRepeats,
    /// The work of a command would be far larger than its data.
    #[error("ERR the command repeats too much work on its data; name each key once, or split the command")]
    TooMuchWork,
    /// A result that is to be stored does not fit within the memory limit.
    #[error(
        "OOM command not allowed when used memory > 'maxmemory'. The result does not fit, so nothing was written."
    )]
    ResultExceedsMemory,
    /// One part of a command that spans several partitions returned a reply of an unexpected type.
    #[error("ERR unexpected reply from a part of the command")]
    UnexpectedReply,
    /// The key must exist and does not.
    #[error("ERR no such key")]
    NoSuchKey,
    /// The source and the destination of COPY or MOVE are the same.
    #[error("ERR source and destination objects are the same")]
    SameObject,
    /// There is no database with this index.
    #[error("ERR DB index is out of range")]
    DatabaseIndex,
    /// A database index that is not a 32-bit number.
    #[error("ERR value is out of range, value must between -2147483648 and 2147483647")]
    NotInt,
    /// An invalid SCAN cursor.
    #[error("ERR invalid cursor")]
    Cursor,
    /// The option NX was combined with XX, GT or LT.
    #[error("ERR NX and XX, GT or LT options at the same time are not compatible")]
    ExpireNx,
    /// The options GT and LT were combined.
    #[error("ERR GT and LT options at the same time are not compatible")]
    ExpireGtLt,
    /// An unknown option of the EXPIRE family.
    #[error("ERR Unsupported option {0}")]
    Option(String),
    /// A lock lease that is not a positive number of milliseconds.
    #[error("ERR invalid lease in '{0}' command")]
    Lease(&'static str),
    /// The command is answered by connections and has no meaning at a partition.
    #[error("ERR command '{0}' does not run at a partition")]
    NotForPartitions(&'static str),
    /// A subscription exceeds a limit.
    #[error(transparent)]
    Subscribe(#[from] SubscribeError),
    /// Any other [limit that Redis does not have](CommandError::is_limit). The text begins with the error code.
    #[error("{0}")]
    Limit(String),
    /// Any other error. The text begins with the error code, such as `ERR`.
    #[error("{0}")]
    Text(String),
}

impl CommandError {
    /// Creates an error with the code `ERR` and this text.
    pub fn err(text: impl std::fmt::Display) -> CommandError {
        CommandError::Text(format!("ERR {text}"))
    }

    /// Like [`CommandError::err`], for a limit that Redis does not have. [`Limit`](super::Limit) names the remedy.
    #[cold]
    pub fn limit(text: impl std::fmt::Display) -> CommandError {
        CommandError::Limit(format!("ERR {text}"))
    }

    /// Whether the command was refused because of a limit that Redis does not have. Programs do not expect such an error
    /// between two of their writes, so it undoes the whole script or transaction.
    pub fn is_limit(&self) -> bool {
        use CommandError::*;
        matches!(
            self,
            Limit(_)
                | KeyTooLong { .. }
                | ValueTooLong
                | ReplyTooLong
                | TooManyRepeats
                | TooMuchWork
                | ResultExceedsMemory
                | NeedsUpgrade(..)
        )
    }

    /// The error of a limit for a command that needs `bytes` bytes. If Redis would refuse that many too, it is an ordinary error.
    pub fn unless_redis_refuses(self, bytes: usize) -> CommandError {
        if bytes <= REDIS_VALUE_BYTES_MAX { self } else { CommandError::Text(self.to_string()) }
    }

    /// The error of a script or a transaction that is undone because one of its commands has met this limit.
    #[cold]
    pub(super) fn undoing(self) -> CommandError {
        match self {
            CommandError::ResultExceedsMemory => self,
            _ => CommandError::Limit(format!("{self}{UNDONE}")),
        }
    }
}
