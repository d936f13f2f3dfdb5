//! The number of threads that serve clients.

use ringdove_core::text::{Quoted, cleaned};
use std::num::NonZeroUsize;
use std::str::FromStr;

/// How many threads serve clients, written as `auto` or as a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ThreadCount {
    /// One thread for each core that the process may use, up to [`ThreadCount::MAX`]. The CPU limit of a container and
    /// the affinity mask of the process are taken into account.
    Auto,
    /// This many threads, from 1 to [`ThreadCount::MAX`].
    Fixed(usize),
}

impl ThreadCount {
    /// The maximum number of threads.
    pub const MAX: usize = 64;

    /// The number of threads on this machine.
    pub fn resolve(self) -> usize {
        match self {
            ThreadCount::Auto => {
                std::thread::available_parallelism().map_or(1, NonZeroUsize::get).min(Self::MAX)
            }
            ThreadCount::Fixed(count) => count,
        }
    }
}

impl FromStr for ThreadCount {
    type Err = String;

    fn from_str(text: &str) -> Result<ThreadCount, String> {
        let text = cleaned(text);
        match text.parse() {
            Ok(count @ 1..=ThreadCount::MAX) => Ok(ThreadCount::Fixed(count)),
            _ if text.eq_ignore_ascii_case("auto") => Ok(ThreadCount::Auto),
            _ => {
                Err(format!("{} is neither `auto` nor a whole number from 1 to {}", Quoted(text), Self::MAX))
            }
        }
    }
}
