//! Logs the limits that the clients of this node have exceeded, and keeps them for the status.

use crate::admin_http::ExceededLimitView;
use ringdove_core::text::visible;
use ringdove_session::telemetry::Exceeded;
use std::collections::BTreeMap;

/// Each limit is logged at most once in this time.
const LOG_EVERY_US: u64 = 60_000_000;
/// A limit stays in the status for this long after it was last exceeded.
const KEPT_US: u64 = 600_000_000;

struct Recent {
    /// Its count covers all commands since the limit entered the status.
    exceeded: Exceeded,
    at_us: u64,
    logged_us: Option<u64>,
    /// The commands since the last message in the log.
    unlogged: u64,
}

/// The limits that were exceeded recently, by name.
#[derive(Default)]
pub(super) struct RecentLimits(BTreeMap<&'static str, Recent>);

impl RecentLimits {
    /// Adds the limits that were exceeded since the last call, and returns all recent ones.
    pub(super) fn update(&mut self, new: Vec<Exceeded>, now_us: u64) -> Vec<ExceededLimitView> {
        self.0.retain(|_, recent| now_us < recent.at_us + KEPT_US);
        for mut exceeded in new {
            let (mut unlogged, mut logged_us) = (exceeded.count, None);
            if let Some(earlier) = self.0.get(exceeded.limit.name) {
                exceeded.count += earlier.exceeded.count;
                (unlogged, logged_us) = (unlogged + earlier.unlogged, earlier.logged_us);
            }
            self.0.insert(exceeded.limit.name, Recent { exceeded, at_us: now_us, logged_us, unlogged });
        }
        self.0.values_mut().for_each(|recent| recent.log_if_due(now_us));
        self.0.values().map(|recent| recent.view(now_us)).collect()
    }
}

impl Recent {
    fn log_if_due(&mut self, now_us: u64) {
        if self.unlogged == 0 || self.logged_us.is_some_and(|at_us| now_us < at_us + LOG_EVERY_US) {
            return;
        }
        let Exceeded { limit, command, error, .. } = &self.exceeded;
        tracing::warn!(
            command,
            count = self.unlogged,
            "a command exceeded the limit on {}, and its client library may hide the error (logged once a minute). {} The error \
             was: {}",
            limit.name,
            limit.remedy,
            visible(error)
        );
        (self.logged_us, self.unlogged) = (Some(now_us), 0);
    }

    fn view(&self, now_us: u64) -> ExceededLimitView {
        let Exceeded { limit, count, command, .. } = self.exceeded;
        ExceededLimitView {
            limit: limit.name.to_owned(),
            remedy: limit.remedy.to_owned(),
            count,
            command: command.map(str::to_owned),
            age_s: now_us.saturating_sub(self.at_us) / 1_000_000,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringdove_commands::command::Limit;

    #[test]
    fn a_limit_is_counted_and_logged_until_it_is_old() {
        let error = "ERR key exceeds maximum allowed size".to_owned();
        let limit = Limit::named_by(error.as_bytes()).unwrap();
        let exceeded = |count| vec![Exceeded { limit, count, command: Some("set"), error: error.clone() }];
        let mut limits = RecentLimits::default();
        let mut update = |new, now_us| {
            let counts: Vec<u64> = limits.update(new, now_us).iter().map(|view| view.count).collect();
            (counts, limits.0.values().map(|recent| recent.unlogged).sum::<u64>())
        };
        assert_eq!(update(exceeded(2), 0), (vec![2], 0));
        assert_eq!(update(exceeded(3), 1), (vec![5], 3));
        assert_eq!(update(Vec::new(), LOG_EVERY_US), (vec![5], 0));
        assert_eq!(update(Vec::new(), KEPT_US + 1), (vec![], 0));
    }
}
