//! `ringdove export --finish --force`, which opens the target as it is.

use super::batch::Batch;
use super::expiry::HOLD_MS;
use super::marker::{FORCED_RUN, MARKER, Marker, REQUEST};
use super::probe::Probe;
use super::reader::patiently;
use super::refuse;
use super::script::Command;
use super::switch::announce_delay;
use super::target::{Target, malformed, scanned};
use crate::observing::{Terminal, utc};
use ringdove_core::resp::Reply;
use ringdove_core::text::visible;
use ringdove_observer::Error;
use ringdove_store::elements::packed::EXPIRY_MS_MAX;
use std::time::{Duration, Instant};

/// An export that has sent nothing for this long counts as idle.
const QUIET: Duration = Duration::from_secs(2);
const BOTH_OPEN: &str =
    "so two servers could accept writes. Run --finish without --force, or stop the cluster first";

/// Releases the held expiries of some keys and their fields. The arguments are the bounds of a held expiry, 1 if fields can expire,
/// and the lead of the target's clock.
const RELEASE: &str = "\
local function exact(at) return at > tonumber(ARGV[1]) and at <= tonumber(ARGV[2]) and string.format('%.0f', at - ARGV[1] + ARGV[4]) end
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

/// The defects that the operator accepts.
#[derive(Clone, Copy)]
pub struct Consent {
    pub unsupported: bool,
    pub incomplete: bool,
}

impl Consent {
    /// Refuses a target with other defects. Returns a description of the data that is incomplete, if any.
    fn check(self, marker: &Marker) -> Result<Option<String>, Error> {
        if let Some(why) = &marker.condition.objection
            && !(self.unsupported || marker.skips_unsupported)
        {
            return refuse(visible(why));
        }
        let names: Vec<String> = marker.condition.partial.iter().map(|name| visible(name)).collect();
        let defects = [
            (marker.moment_ms == 0)
                .then(|| "the first copy is not complete, so keys may be missing".to_owned()),
            (!names.is_empty()).then(|| format!("these keys are only partly written: {}", names.join(", "))),
        ];
        match defects.into_iter().flatten().reduce(|one, other| format!("{one}; {other}")) {
            Some(what) if !self.incomplete => {
                refuse(format!("{what}. To use the target anyway, add --allow-incomplete"))
            }
            what => Ok(what),
        }
    }
}

/// Refuses while the export's cluster answers, unless it has retired in favour of the target.
async fn check_cluster(probe: &Probe, marker: &Marker, terminal: &Terminal) -> Result<(), Error> {
    terminal.say("making sure that the cluster no longer serves");
    match probe.is_serving(marker, terminal).await? {
        true => {
            refuse(format!("the cluster answers and has not retired in favour of the target, {BOTH_OPEN}"))
        }
        false => Ok(()),
    }
}

async fn unfinished(target: &mut Target) -> Result<Marker, Error> {
    target.marker().await?.map_or_else(|| refuse("it has no unfinished export"), Ok)
}

/// Lets a running export send what it has, and refuses if that export still reaches the cluster.
async fn wait_for_export(target: &mut Target, terminal: &Terminal) -> Result<(), Error> {
    let (mut before, mut answers): (Marker, u32) = (unfinished(target).await?, 0);
    loop {
        tokio::time::sleep(QUIET).await;
        let after: Marker = unfinished(target).await?;
        if (after.heard_ms, after.batches) == (before.heard_ms, before.batches) {
            return Ok(());
        }
        // The cluster's last answer may have been reported late.
        answers += u32::from(after.heard_ms != before.heard_ms);
        if answers > 1 {
            return refuse(format!("a running export still reaches the cluster, {BOTH_OPEN}"));
        }
        terminal
            .progress
            .borrow_mut()
            .state(|| "waiting for the running export to send what it has".to_owned());
        before = after;
    }
}

/// Makes a target usable without its cluster.
pub async fn open(
    mut target: Target,
    probe: &Probe,
    consent: Consent,
    terminal: &Terminal,
) -> Result<String, Error> {
    let abilities = target.abilities().await?;
    check_cluster(probe, &unfinished(&mut target).await?, terminal).await?;
    let began: Instant = Instant::now();
    wait_for_export(&mut target, terminal).await?;
    if began.elapsed() > 2 * QUIET {
        // The cluster may have returned meanwhile.
        check_cluster(probe, &unfinished(&mut target).await?, terminal).await?;
    }
    // A running export changes the marker in each round, so this may take several attempts.
    let (marker, incomplete) = patiently(Duration::from_secs(10), async || {
        let Some(marker) = target.admit().await? else { return refuse("it has been emptied") };
        let incomplete: Option<String> = consent.check(&marker)?;
        let mut batch = Batch::default();
        batch.push(&Command::new("HSET").args([MARKER, "run"]).number(FORCED_RUN));
        target.run(batch).await.map(|_| (marker, incomplete))
    })
    .await?;
    announce_delay(marker.ahead_ms, terminal);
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
                    script
                        .number(HOLD_MS)
                        .number(EXPIRY_MS_MAX)
                        .number(u8::from(abilities.has_field_expiry))
                        .number(marker.ahead_ms),
                )
                .await?;
            cursor = (next != b"0").then(|| next.to_vec());
        }
    }
    target.call(Command::new("UNLINK").args([MARKER, REQUEST])).await?;
    if let Some(what) = incomplete {
        terminal.say(&format!("warning: {what}"));
    }
    Ok(match marker.moment_ms {
        0 => "the target has a part of the cluster's keys".to_owned(),
        ms => format!("the target had every write up to {}. Later transactions may be incomplete", utc(ms)),
    })
}
