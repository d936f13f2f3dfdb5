//! The limits that the commands of a node's clients have exceeded. The driver takes them, and reports them to the operator.

use ringdove_commands::command::Limit;

/// The most bytes of an error that are kept.
const ERROR_BYTES_MAX: usize = 256;

/// The commands that have exceeded one limit.
#[derive(Clone, Debug)]
pub struct Exceeded {
    /// The limit.
    pub limit: &'static Limit,
    /// The number of commands.
    pub count: u64,
    /// The name of the last command, if it is known.
    pub command: Option<&'static str>,
    /// The beginning of the last error. A script may have written it.
    pub error: String,
}

/// At most one entry for each limit.
#[derive(Debug, Default)]
pub(super) struct ExceededLimits(Vec<Exceeded>);

impl ExceededLimits {
    pub fn note(&mut self, limit: &'static Limit, command: Option<&'static str>, error: &[u8]) {
        let error: String =
            String::from_utf8_lossy(error[..error.len().min(ERROR_BYTES_MAX)].trim_ascii_end()).into_owned();
        let earlier: Option<Exceeded> = self.0.extract_if(.., |it| it.limit.name == limit.name).next();
        self.0.push(Exceeded { limit, count: earlier.map_or(0, |it| it.count) + 1, command, error });
    }

    pub fn take(&mut self) -> Vec<Exceeded> {
        std::mem::take(&mut self.0)
    }
}
