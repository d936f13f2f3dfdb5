//! The lines of `ringdove status` on the role of the cluster, and on the standbys and exports that follow it.

use ringdove_core::text::visible;
use ringdove_server::admin_http::{ClusterStatus, StandbyView, SubscriberView};
use std::fmt::{Result, Write as _};

/// The silence of a standby or an export is mentioned once it has lasted this long.
const SILENCE_MS: u64 = 15_000;

pub fn write(status: &ClusterStatus, text: &mut String) -> Result {
    status.standby.iter().try_for_each(|standby| write_role(standby, text))?;
    status.followed_by.iter().try_for_each(|subscriber| write_subscriber(subscriber, text))
}

/// Writes why the cluster refuses writes, and how far a standby is behind.
fn write_role(standby: &StandbyView, text: &mut String) -> Result {
    let source: String = match (&standby.source, &*standby.role) {
        (Some(source), _) => visible(source),
        (None, "switching") => {
            return writeln!(text, "read-only: a successor is about to take this cluster's place");
        }
        (None, _) => {
            return writeln!(
                text,
                "retired: a successor has taken this cluster's place. Point all clients to it"
            );
        }
    };
    let lag = standby.lag_ms.map(|lag_ms| format!(", {:.1} s behind", lag_ms as f64 / 1e3));
    let copy = standby.copied_percent.map(|percent| format!(", copying keys ({percent} %)"));
    writeln!(text, "standby of {source}{}{}", lag.unwrap_or_default(), copy.unwrap_or_default())?;
    match standby.equal_age_ms {
        _ if standby.is_out_of_service => {
            writeln!(text, "not ready for clients: the first copy is incomplete")?
        }
        Some(age_ms) => writeln!(text, "last found equal to its source {} s ago", age_ms / 1_000)?,
        None if standby.lag_ms.is_some() => writeln!(text, "not verified against its source yet")?,
        None => {}
    }
    Ok(())
}

/// The line avoids the word "behind", for which scripts wait at a cluster that is becoming a standby itself.
fn write_subscriber(subscriber: &SubscriberView, text: &mut String) -> Result {
    write!(text, "followed by {}", visible(&subscriber.name))?;
    match (subscriber.silent_ms, subscriber.lag_ms) {
        (silent_ms @ SILENCE_MS.., _) => writeln!(text, ", silent for {} s", silent_ms / 1_000),
        (_, Some(lag_ms)) => writeln!(text, ", with a lag of {:.1} s", lag_ms as f64 / 1e3),
        (_, None) => writeln!(text, ", in its first copy"),
    }
}
