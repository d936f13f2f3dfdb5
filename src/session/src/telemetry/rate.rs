//! The recent rate of an event.

/// The time is divided into slices of this many microseconds.
const PART_US: u64 = 100_000;
/// The number of slices that count, without the present one.
const PARTS: usize = 16;

/// Counts events in each of the latest slices of time.
#[derive(Debug, Default)]
pub(super) struct Rate {
    /// A ring buffer that holds the sequence number and the event count of each slice. A slice's index is its sequence
    /// number modulo the buffer's length.
    parts: [(u64, u64); PARTS + 1],
}

impl Rate {
    /// Adds `count` events at `now_us`.
    #[inline]
    pub(super) fn add(&mut self, now_us: u64, count: u64) {
        let part = now_us / PART_US;
        let (number, so_far) = &mut self.parts[(part % (PARTS as u64 + 1)) as usize];
        if *number != part {
            (*number, *so_far) = (part, 0);
        }
        *so_far += count;
    }

    /// Events per second, over the last 1.6 s.
    pub(super) fn per_s(&self, now_us: u64) -> u64 {
        let part = now_us / PART_US;
        let latest = part.saturating_sub(PARTS as u64)..=part;
        let count: u64 =
            self.parts.iter().filter(|(number, _)| latest.contains(number)).map(|(_, count)| count).sum();
        count * 1_000_000 / (PARTS as u64 * PART_US)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_events_count() {
        let mut rate = Rate::default();
        let begins_us = 1_000_000_000;
        for tick in 0..5_000 {
            rate.add(begins_us + tick * 1_000, 3);
        }
        let ends_us = begins_us + 5_000_000;
        assert_eq!(rate.per_s(ends_us), 3_000);
        assert!((1_400..=1_600).contains(&rate.per_s(ends_us + 800_000)));
        assert_eq!(rate.per_s(ends_us + 1_700_000), 0);
    }
}
