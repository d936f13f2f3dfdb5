//! `ringdove export --finish`. The request and its answer pass through the target, so the command may run on any machine.

use super::batch::Batch;
use super::expiry::HOLD_MS;
use super::marker::{FORCED_RUN, MARKER, Marker, REQUEST, Request};
use super::reader::{patiently, status};
use super::refuse;
use super::script::Command;
use super::target::{Target, malformed, scanned};
use crate::observing::{ClientLink, Terminal, utc};
use ringdove_core::resp::Reply;
use ringdove_core::role::ClusterRole;
use ringdove_core::text::visible;
use ringdove_observer::Error;
use ringdove_store::elements::packed::EXPIRY_MS_MAX;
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
        Err(Error::Unavailable(why)) => return refuse(format!("{why}. {UNCERTAIN}")),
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
            return refuse(format!("no export has answered for {} s. {UNCERTAIN}", patience.as_secs()));
        }
        terminal.progress.borrow_mut().state(|| visible(&marker.state));
        target.call(Command::new("SET").args([REQUEST, &request.text(), "PX"]).number(REQUEST_MS)).await?;
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Releases the held expiries of some keys and their fields. The arguments are the bounds of a held expiry, and 1 if fields can expire.
const RELEASE: &str = "\
local function exact(at) return at > tonumber(ARGV[1]) and at <= tonumber(ARGV[2]) and string.format('%.0f', at - ARGV[1]) end
for _, key in ipairs(KEYS) do
  if ARGV[3] == '1' and redis.call('TYPE', key).ok == 'hash' then
    for _, field in ipairs(redis.call('HKEYS', key)) do
      local at = exact(redis.call('HPEXPIRETIME', key, 'FIELDS', 1, field)[1] or 0)
      if at then redis.call('HPEXPIREAT', key, at, 'FIELDS', 1, field) end
    end
  end
  local at = exact(redis.call('PEXPIRETIME', key))
  if at then redis.call('PEXPIREAT', key, at) end
end";

/// Makes a target usable without its cluster.
pub async fn force(mut target: Target, terminal: &Terminal) -> Result<String, Error> {
    let abilities = target.abilities().await?;
    if target.marker().await?.is_none() {
        return refuse("it has no unfinished export");
    }
    // A running export changes the marker in each round, so this may take several attempts.
    let marker: Marker = patiently(Duration::from_secs(10), async || {
        let Some(marker) = target.admit().await? else { return refuse("it has been emptied") };
        let mut batch = Batch::default();
        batch.push(&Command::new("HSET").args([MARKER, "run"]).number(FORCED_RUN));
        target.run(batch).await.map(|_| marker)
    })
    .await?;
    for database in (0..abilities.databases).rev() {
        target.call(Command::new("SELECT").number(database)).await?;
        let mut cursor: Option<Vec<u8>> = Some(b"0".to_vec());
        while let Some(from) = cursor {
            terminal.progress.borrow_mut().state(|| format!("setting the expiries in database {database}"));
            let reply: Reply = target.call(Command::new("SCAN").arg(from).args(["COUNT", "1000"])).await?;
            let (next, keys) = scanned(&reply).ok_or_else(malformed)?;
            let script = Command::new("EVAL").arg(RELEASE).number(keys.len()).args(keys);
            target
                .call(
                    script.number(HOLD_MS).number(EXPIRY_MS_MAX).number(u8::from(abilities.has_field_expiry)),
                )
                .await?;
            cursor = (next != b"0").then(|| next.to_vec());
        }
    }
    target.call(Command::new("UNLINK").args([MARKER, REQUEST])).await?;
    Ok(match marker.moment_ms {
        0 => "the first copy was not complete, so keys may be missing".to_owned(),
        ms => format!(
            "the target had every write up to {}. Later transactions, and large values that were being sent, may be incomplete",
            utc(ms)
        ),
    })
}
