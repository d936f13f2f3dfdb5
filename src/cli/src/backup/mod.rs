//! `ringdove backup` writes all keys and functions of a cluster to a file, and `ringdove restore` loads such a file.
//! `ringdove restore` also reads the files of Redis: `append_only` and `manifest` convert an append-only file to a snapshot.

mod append_only;
mod directory;
pub mod functions;
mod load;
mod manifest;
mod save;
pub mod source;

pub use load::{LoadArgs, load};
pub use save::{SaveArgs, find_map_with_keys, save};

use ringdove_client::Error;
use std::time::{Duration, Instant};

/// How long a command is retried while the cluster recovers, beyond the client's own deadline.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Whether a command has failed because a node runs an earlier release, or because the cluster's level has not risen yet.
pub fn needs_upgrade(error: &Error) -> bool {
    const PHRASES: [&str; 3] = ["unknown command", "unknown subcommand", "can be used once all nodes"];
    matches!(error, Error::Command(text) if PHRASES.iter().any(|phrase| text.contains(phrase)))
}

/// Retries a command until it succeeds, fails permanently, or `RETRY_TIMEOUT` runs out. The command must be safe to repeat.
pub async fn with_retries<T>(mut command: impl AsyncFnMut() -> Result<T, Error>) -> Result<T, Error> {
    let began = Instant::now();
    loop {
        match command().await {
            Err(
                Error::TryAgain
                | Error::NoReplicas
                | Error::ClusterDown
                | Error::Unreachable(_)
                | Error::DeadlineExceeded
                | Error::InDoubt,
            ) if began.elapsed() < RETRY_TIMEOUT => tokio::time::sleep(RETRY_DELAY).await,
            result => return result,
        }
    }
}
