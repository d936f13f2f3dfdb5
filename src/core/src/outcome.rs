//! The id of an operation, and the ways in which an operation can end.

use serde::{Deserialize, Serialize};

/// The id that the engine's caller (the driver) gives an operation in progress. The engine returns it with the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    /// The id that the driver has given the connection.
    pub sink: u64,
    /// The number of the operation on that connection.
    pub number: u64,
}

/// The outcome of an operation that has been answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OpOutcome {
    /// The partition has answered the operation. The reply is the result, which may be an error of the command itself.
    #[default]
    Answered,
    /// The operation did not run, and never will.
    NotRun(Unavailable),
    /// It is unknown whether the operation ran.
    InDoubt,
    /// The operation is a retry, and the partition no longer remembers whether an earlier attempt ran.
    Forgotten,
}

/// Why an operation could not run before its timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unavailable {
    /// The partition is busy, for example with a long script, or is moving to another primary.
    TryAgain,
    /// Fewer than `min_copies` replicas are available.
    NoReplicas,
    /// The cluster has no majority, or the partition has no primary.
    NoPrimary,
}

impl Unavailable {
    /// The RESP error, without the leading `-`.
    pub fn resp_error(self) -> &'static str {
        match self {
            Unavailable::TryAgain => {
                "TRYAGAIN The partition is busy or is moving to another primary; retry in 100 ms"
            }
            Unavailable::NoReplicas => "NOREPLICAS Not enough live replicas to accept the write",
            Unavailable::NoPrimary => "CLUSTERDOWN No primary for this key answers",
        }
    }
}
