//! Compaction statistics: how many bytes were rewritten, and how long runs of compaction take.

use std::time::{Duration, Instant};

/// Steps that are closer together than this belong to the same run. Gaps are normal, because only some writes trigger a
/// step.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Collects statistics about compaction steps.
#[derive(Debug, Default)]
pub struct Compaction {
    bytes: u64,
    latest: Option<Run>,
    /// The duration of the run before `latest`.
    before: Option<Duration>,
}

/// A series of compaction steps without a long pause.
#[derive(Debug)]
struct Run {
    began: Instant,
    stepped: Instant,
}

/// Compaction statistics for status output and metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionStatus {
    /// Total bytes rewritten.
    pub bytes: u64,
    /// How long the present run has taken so far; `None` while there is none.
    pub running: Option<Duration>,
    /// How long the last complete run took.
    pub last: Option<Duration>,
}

impl Compaction {
    /// Counts a step that wrote this many bytes.
    pub fn count(&mut self, bytes: u64, now: Instant) {
        if bytes == 0 {
            return;
        }
        self.bytes += bytes;
        match &mut self.latest {
            Some(run) if now.duration_since(run.stepped) < PAUSE_MAX => run.stepped = now,
            latest => {
                self.before = latest.replace(Run { began: now, stepped: now }).map(|run| run.duration());
            }
        }
    }

    /// The statistics as of `now`.
    pub fn status(&self, now: Instant) -> CompactionStatus {
        let is_running = |run: &&Run| now.duration_since(run.stepped) < PAUSE_MAX;
        let running = self.latest.as_ref().filter(is_running).map(|run| now.duration_since(run.began));
        let last = match running {
            Some(_) => self.before,
            None => self.latest.as_ref().map(Run::duration),
        };
        CompactionStatus { bytes: self.bytes, running, last }
    }
}

impl Run {
    fn duration(&self) -> Duration {
        self.stepped.duration_since(self.began)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_that_follow_each_other_are_one_run() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let status = |bytes, running: Option<u64>, last: Option<u64>| CompactionStatus {
            bytes,
            running: running.map(Duration::from_millis),
            last: last.map(Duration::from_millis),
        };
        let mut compaction = Compaction::default();
        compaction.count(0, at(0));
        assert_eq!(compaction.status(at(0)), status(0, None, None), "nothing was written");
        compaction.count(10, at(1_000));
        compaction.count(20, at(2_500));
        assert_eq!(compaction.status(at(3_000)), status(30, Some(2_000), None));
        assert_eq!(compaction.status(at(4_500)), status(30, None, Some(1_500)), "it has ended");
        compaction.count(5, at(9_000));
        assert_eq!(compaction.status(at(9_100)), status(35, Some(100), Some(1_500)));
    }
}
