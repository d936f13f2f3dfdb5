//! `ringdove export --finish`. The request and its answer pass through the target, so the command may run on any machine.

use super::marker::{MARKER, Marker, REQUEST, Request};
use super::reader::{patiently, status};
use super::refuse;
use super::script::Command;
use super::target::Target;
use crate::observing::{ClientLink, Terminal};
use ringdove_core::role::ClusterRole;
use ringdove_core::text::visible;
use ringdove_observer::Error;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(20);
/// A request is withdrawn this long after its process has ended.
const REQUEST_MS: u64 = 2_000;
const UNCERTAIN: &str =
    "Keep clients away from the target, make sure that the export with --follow runs, and try again";

/// Asks the running export for its final step, and waits for the outcome.
pub async fn request(
    mut target: Target,
    link: &ClientLink,
    request: Request,
    patience: Duration,
    terminal: &Terminal,
) -> Result<String, Error> {
    let cluster = patiently(patience, async || status(link).await).await?;
    let marker: Marker = patiently(patience, async || match (target.marker().await?, &cluster.role) {
        (Some(marker), _) => Ok(marker),
        (None, ClusterRole::Retired { .. }) => {
            refuse("the cluster has retired already, and the target has no unfinished export")
        }
        (None, _) => Err(Error::Unavailable(
            "no export has written to it yet. Start one with --follow, and wait until it has caught up"
                .to_owned(),
        )),
    })
    .await?;
    if !marker.follows {
        return refuse("its export runs without --follow, and ends by itself");
    }
    if !marker.cluster.same_lineage(cluster.incarnation) {
        return refuse("it holds the export of another cluster than the one at --quic");
    }
    match wait(&mut target, request, patience, terminal).await {
        Err(Error::Unavailable(why)) => {
            let verdict: &str = withdraw(link, request, patience).await;
            return refuse(format!("{why}. {verdict}. {UNCERTAIN}"));
        }
        outcome => {
            let _expires_anyway = target.call(Command::new("UNLINK").arg(REQUEST)).await;
            outcome?;
        }
    }
    match patiently(patience, async || status(link).await).await?.role {
        ClusterRole::Retired { to } if to == marker.id => {
            Ok("the cluster has retired, and the target has every write that it has acknowledged".to_owned())
        }
        _ => {
            refuse(format!("another client has removed the key `{MARKER}`, and the cluster has not retired"))
        }
    }
}

/// Lets the request expire and a pause end, after which the request cannot retire the cluster. Says what has become of the cluster.
async fn withdraw(link: &ClientLink, request: Request, patience: Duration) -> &'static str {
    tokio::time::sleep(Duration::from_millis(REQUEST_MS)).await;
    let verdict = patiently(patience + Duration::from_millis(request.pause_ms), async || {
        match status(link).await?.role {
            ClusterRole::Switching { .. } => Err(Error::Unavailable("its writes are paused".to_owned())),
            ClusterRole::Retired { .. } => Ok("The cluster has retired, and refuses clients"),
            _ => Ok("The cluster has not retired"),
        }
    });
    verdict.await.unwrap_or("The cluster may have retired; see `ringdove status`")
}

/// Keeps the request alive until the marker is gone.
async fn wait(
    target: &mut Target,
    request: Request,
    patience: Duration,
    terminal: &Terminal,
) -> Result<(), Error> {
    let (mut round, mut heard): (u64, Instant) = (0, Instant::now());
    while let Some(marker) = target.marker().await? {
        if marker.failed == request.id {
            return refuse(format!(
                "{}. The cluster has not retired, and the export continues",
                visible(&marker.failure)
            ));
        }
        if std::mem::replace(&mut round, marker.round) != marker.round {
            heard = Instant::now();
        } else if heard.elapsed() > patience {
            return Err(Error::Unavailable(format!("no export has answered for {} s", patience.as_secs())));
        }
        terminal.progress.borrow_mut().state(|| visible(&marker.state));
        target.call(Command::new("SET").args([REQUEST, &request.text(), "PX"]).number(REQUEST_MS)).await?;
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}
