//! The limits that Redis does not have, for reports to the operator.
//!
//! Client libraries hide many errors, so a node reports the limits that its clients meet. A limit may be enforced by the
//! connection, by a primary, by a coordinator or by the interpreter, often on another node. The client's node sees every
//! error reply, so it recognises the limits by the texts of their errors, at no cost to the commands that succeed.
//!
//! The texts only select the name and the remedy. [`CommandError::is_limit`](super::CommandError::is_limit) alone decides what undoes
//! a script or a transaction, and every such error is reported, whether or not its text is listed here.

use super::error::UNDONE;

/// A limit, or several related ones that have the same remedy.
#[derive(Debug)]
pub struct Limit {
    /// Completes the words "the limit on".
    pub name: &'static str,
    /// What the operator can do.
    pub remedy: &'static str,
    /// The beginnings of the error texts. A `*` stands for any text, and occurs at most once.
    errors: &'static [&'static str],
}

/// Only this many bytes of an error are searched, because a script can return an error of any length.
const SEARCHED_BYTES_MAX: usize = 512;

/// The first limit that matches an error applies.
const LIMITS: &[Limit] = &[
    Limit {
        name: "the size of a key",
        remedy: "Use shorter names, or raise --max-key-size, which allows up to 64 KiB.",
        errors: &["ERR key exceeds maximum", "KEYTOOLARGE", "ERR group or consumer name exceeds maximum"],
    },
    Limit {
        name: "the size of a value",
        remedy: "Store smaller values, or raise --max-value-size, which allows up to 64 MiB.",
        errors: &[
            "ERR string exceeds maximum",
            "ENTRYTOOLARGE",
            "ERR stream entry exceeds maximum",
            "ERR Insufficient memory, transient memory for LCS",
            "ERR Bad data format, or the value exceeds",
        ],
    },
    Limit {
        name: "the size of a field or a member",
        remedy: "Raise --max-value-size, which allows up to 64 MiB.",
        errors: &["ERR field or member exceeds maximum"],
    },
    Limit {
        name: "the size of a command",
        remedy: "Send fewer or shorter arguments at a time.",
        errors: &[
            "ERR argument list exceeds maximum",
            "ERR command exceeds maximum",
            "ERR inline command exceeds maximum",
            "ERR The command is too long to be forwarded",
            "ERR The script was aborted*because the arguments of a command",
        ],
    },
    Limit {
        name: "the size of a reply",
        remedy: "Read less at a time. Let a job queue move its due jobs in batches.",
        errors: &[
            "ERR reply exceeds maximum",
            "ERR the result repeats more than",
            "ERR value is out of range, a command can draw",
            "ERR the transaction was undone, because a reply",
            "ERR the transaction is too large: its reply",
            "ERR The reply is too long",
            "ERR The script was aborted*because its reply",
        ],
    },
    Limit {
        name: "the size of a script's or a transaction's writes",
        remedy: "Write less at a time. Let a job queue move its due jobs in batches.",
        errors: &[
            "ERR the transaction is too large",
            "ERR The script wrote or published more than",
            "ERR The script's undo log exceeded",
        ],
    },
    Limit {
        name: "the watched keys, subscriptions or tracked prefixes of a connection",
        remedy: "Use fewer of them on each connection.",
        errors: &[
            "ERR no more than* keys can be watched",
            "ERR a connection has at most",
            "ERR A client may track at most",
        ],
    },
    Limit {
        name: "stored scripts, functions and users",
        remedy: "Remove function libraries or users, or load less at a time. docs/scripts.md lists the limits.",
        errors: &[
            "ERR The *function libraries would exceed their limit",
            "ERR Error registering functions*a library may ",
            "EXECABORT A transaction with keys or scripts may have at most",
        ],
    },
    Limit {
        name: "the size of an operation on several slots",
        remedy: "Give the keys a common hash tag, use a database from 1 to 15, or send less at a time.",
        errors: &[
            "CROSSSLOT An operation on keys of several slots may send",
            "CROSSSLOT A * of several slots may have at most",
            "CROSSSLOT Keys in request don't hash to the same slot, and their values exceed",
        ],
    },
    Limit {
        name: "repeated work",
        remedy: "Name each key once, and send fewer commands at a time.",
        errors: &[
            "ERR the command repeats too much work",
            "ERR the transaction was undone, because its commands repeat",
        ],
    },
    Limit {
        name: "the memory for a large result",
        remedy: "Add nodes, raise maxmemory or delete keys.",
        errors: &["OOM *The result does not fit", "OOM the next layer of the filter"],
    },
    Limit {
        name: "the time of a script or a transaction",
        remedy: "Do less work at a time, or raise --op-timeout.",
        errors: &["ERR The script ran for more than", "ERR An operation on keys of several slots may run"],
    },
    Limit {
        name: "the code or the memory of a script",
        remedy: "Let the script handle less data at a time. docs/scripts.md lists the limits.",
        errors: &["ERR The script was aborted and", "ERR Error compiling *: the source code "],
    },
    Limit {
        name: "the length of a pattern or a channel",
        remedy: "Use at most 1,024 bytes.",
        errors: &[
            "ERR a pattern may have at most",
            "ERR The channel's name or the message is too long",
            "ERR a channel or pattern has at most",
        ],
    },
    Limit {
        name: "documents, paths or filters",
        remedy: "docs/json-and-bloom.md lists the limits.",
        errors: &[
            "ERR the name of a member may have at most",
            "ERR one command may write at most",
            "ERR a path may have at most",
            "ERR the regular expression is too long",
            "ERR a filter may have at most",
        ],
    },
    // A command alone may be a client's probe for the feature.
    Limit {
        name: "the features of the cluster's level",
        remedy: "Upgrade all nodes, and let the level rise.",
        errors: &["ERR * or later. The script or transaction"],
    },
];

/// The limit of an undone script or transaction whose error matches none of [`LIMITS`].
const UNLISTED: Limit = Limit {
    name: "a command in a script or a transaction",
    remedy: "The error names the limit.",
    errors: &[],
};

impl Limit {
    /// The limit that the text of an error reply reports, if there is one. `error` begins with the error code.
    pub fn named_by(error: &[u8]) -> Option<&'static Limit> {
        let is_undone: bool = error.trim_ascii_end().ends_with(UNDONE.as_bytes());
        let error: &[u8] = &error[..error.len().min(SEARCHED_BYTES_MAX)];
        let matches = |pattern: &&str| {
            let (start, later) = pattern.split_once('*').unwrap_or((pattern, ""));
            error.strip_prefix(start.as_bytes()).is_some_and(|rest| {
                later.is_empty() || rest.windows(later.len()).any(|part| part == later.as_bytes())
            })
        };
        // Most errors, such as `WRONGTYPE` or `MOVED`, differ from all patterns in their first byte.
        let may_match = |pattern: &&&str| pattern.as_bytes().first() == error.first();
        let listed = LIMITS.iter().find(|limit| limit.errors.iter().filter(may_match).any(matches));
        listed.or(is_undone.then_some(&UNLISTED))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::CommandError;

    #[test]
    fn every_error_that_undoes_a_script_is_reported() {
        let name =
            |error: CommandError| Limit::named_by(error.to_string().as_bytes()).map(|limit| limit.name);
        assert_eq!(name(CommandError::limit("a new limit").undoing()), Some(UNLISTED.name));
        assert_eq!(name(CommandError::ValueTooLong.undoing()), Some("the size of a value"));
        assert_eq!(name(CommandError::ResultExceedsMemory.undoing()), Some("the memory for a large result"));
        assert_eq!(name(CommandError::err("syntax error")), None);
    }
}
