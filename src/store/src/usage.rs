//! How recently and how often an entry was used. Eviction relies on these figures, which each replica keeps for itself
//! in five bytes of the entry's header.

/// The access clock ticks `1 << MINUTE_BITS` times per minute, or about every 59 ms. A cache under heavy load can replace
/// its whole contents within a few seconds, so a clock of whole seconds could not tell its entries apart.
const MINUTE_BITS: u32 = 10;
/// The same for a second.
const SECOND_BITS: u32 = 4;
/// `TICKS` ticks of the access clock take `TICKS_MS` milliseconds.
const TICKS: u64 = 32;
const TICKS_MS: u64 = 1_875;
/// The length of a tick, rounded up.
pub(crate) const TICK_MS_MAX: u64 = TICKS_MS.div_ceil(TICKS);
/// The longest idle time that can be recorded, about three years. The clock wraps around after eight years, and half of
/// its range stands for times in the future, which occur when the wall clock is set back.
const IDLE_MS_MAX: u64 = 3 * 365 * 86_400_000;

/// The frequency of a new entry. It is above zero, so that the entry isn't the first to be evicted.
const FREQUENCY_NEW: u8 = 5;
/// How quickly increments of the frequency become rarer. This is the default of Redis's `lfu-log-factor`.
const LOG_FACTOR: u64 = 10;

/// The time of an entry's last use, and the frequency of its uses.
///
/// The frequency is a logarithmic counter like that of Redis: a use increments it with a probability that falls as the
/// counter grows, and the counter drops by one at the start of every minute.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The low bits of the access clock at the last use.
    pub(crate) tick: u32,
    /// The counter at the last use.
    pub(crate) frequency: u8,
}

#[inline(always)]
fn tick_at(wall_ms: u64) -> u64 {
    wall_ms.wrapping_mul(TICKS) / TICKS_MS
}

impl Usage {
    /// The usage of an entry that is created at the wall time `now_ms`.
    #[inline(always)]
    pub fn new(now_ms: u64) -> Usage {
        Usage { tick: tick_at(now_ms) as u32, frequency: FREQUENCY_NEW }
    }

    /// The usage of an entry that was last used `idle_ms` before `now_ms`. Without a `frequency`, the entry has that of a
    /// new entry.
    pub fn restored(now_ms: u64, idle_ms: u64, frequency: Option<u8>) -> Usage {
        let used = Usage::new(now_ms.saturating_sub(idle_ms.min(IDLE_MS_MAX)));
        Usage { frequency: frequency.unwrap_or(used.frequency), ..used }
    }

    /// The full value of the access clock at the last use, which is at most its value at `now_ms`.
    fn full_tick(self, now_ms: u64) -> u64 {
        let now = tick_at(now_ms);
        let elapsed = (now as u32).wrapping_sub(self.tick).cast_signed();
        now.saturating_sub(u64::try_from(elapsed).unwrap_or(0))
    }

    /// The milliseconds from the last use until `now_ms`. The result may be up to 59 ms too long.
    pub fn idle_ms(self, now_ms: u64) -> u64 {
        now_ms.saturating_sub((self.full_tick(now_ms) * TICKS_MS).div_ceil(TICKS))
    }

    /// Whether the last use was in the same tick of the access clock as `now_ms`.
    #[inline(always)]
    pub fn is_current(self, now_ms: u64) -> bool {
        self.tick == tick_at(now_ms) as u32
    }

    /// Whether the last use was in the same second as `now_ms`. A second of the access clock has 0.94 s.
    #[inline(always)]
    pub fn is_in_same_second(self, now_ms: u64) -> bool {
        (self.tick ^ tick_at(now_ms) as u32) >> SECOND_BITS == 0
    }

    /// The frequency at the wall time `now_ms`.
    pub fn frequency(self, now_ms: u64) -> u8 {
        let minutes = (tick_at(now_ms) >> MINUTE_BITS) - (self.full_tick(now_ms) >> MINUTE_BITS);
        self.frequency.saturating_sub(u8::try_from(minutes).unwrap_or(u8::MAX))
    }

    /// The usage to assume on a replica that has seen reads only since `known_since_ms`. An entry without a later use
    /// counts as having been created at that time, because it may have been read until then.
    pub(crate) fn assumed(self, now_ms: u64, known_since_ms: u64) -> Usage {
        if self.full_tick(now_ms) >= tick_at(known_since_ms) {
            return self;
        }
        let created = Usage::new(known_since_ms);
        Usage { frequency: self.frequency(known_since_ms).max(created.frequency), ..created }
    }

    /// The usage after one more use at `now_ms`. See [`Usage::assumed`] for `known_since_ms`.
    #[inline(always)]
    pub(crate) fn after_use(self, now_ms: u64, known_since_ms: u64, entropy: u64) -> Usage {
        let tick = tick_at(now_ms) as u32;
        let is_same_minute = (tick ^ self.tick) >> MINUTE_BITS == 0;
        let frequency = if is_same_minute { self.frequency } else { self.decayed(now_ms, known_since_ms) };
        let odds = u64::from(frequency.saturating_sub(FREQUENCY_NEW)) * LOG_FACTOR + 1;
        // This is true with a probability of 1 / `odds`, because it tests whether a random 32-bit number is below
        // 2^32 / `odds`.
        let is_counted = (entropy >> 32) * odds < 1 << 32;
        Usage { tick, frequency: frequency.saturating_add(u8::from(is_counted)) }
    }

    #[inline(never)]
    fn decayed(self, now_ms: u64, known_since_ms: u64) -> u8 {
        self.assumed(now_ms, known_since_ms).frequency(now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::mix;

    /// The start of a minute.
    const START_MS: u64 = 1_700_000_040_000;

    #[test]
    fn idle_times_are_exact_to_one_tick_even_when_the_clock_wraps() {
        let wrap_ms = (7 << 32) * TICKS_MS / TICKS;
        for used_ms in (START_MS..START_MS + 200).chain(wrap_ms - 100..wrap_ms + 100) {
            for idle_ms in [0, 1, 100, 10_000, IDLE_MS_MAX] {
                let measured = Usage::new(used_ms).idle_ms(used_ms + idle_ms);
                assert!((idle_ms..idle_ms + 60).contains(&measured), "{measured} instead of {idle_ms}");
            }
        }
    }

    #[test]
    fn a_clock_that_is_set_back_makes_no_entry_idle() {
        let (usage, earlier_ms) = (Usage::new(START_MS), START_MS - 365 * 86_400_000);
        assert!(usage.idle_ms(earlier_ms) < 60);
        assert_eq!(usage.frequency(earlier_ms), FREQUENCY_NEW);
    }

    #[test]
    fn the_frequency_grows_logarithmically() {
        let after = |uses: u64| {
            (0..uses).fold(Usage::new(START_MS), |usage, n| usage.after_use(START_MS, 0, mix(1, n))).frequency
        };
        assert_eq!(after(1), 6);
        assert!((14..=25).contains(&after(1_000)), "{}", after(1_000));
        assert_eq!(after(500_000), 255);
    }

    /// Regression: the frequency never fell while the entry was used more often than once a minute.
    #[test]
    fn the_frequency_falls_every_minute_even_if_the_entry_is_used() {
        let mut usage = Usage::restored(START_MS, 0, Some(100));
        assert_eq!(usage.frequency(START_MS + 600_000), 90);
        for half_minutes in 1..=20 {
            usage = usage.after_use(START_MS + half_minutes * 30_000, 0, u64::MAX);
        }
        assert_eq!(usage.frequency, 90);
    }

    #[test]
    fn an_entry_whose_reads_are_unknown_counts_as_new() {
        let (written, promoted_ms) = (Usage::new(START_MS), START_MS + 3_600_000);
        assert_eq!(written.assumed(promoted_ms + 1_000, promoted_ms), Usage::new(promoted_ms));
        assert_eq!(written.after_use(promoted_ms + 1_000, promoted_ms, 0).frequency, FREQUENCY_NEW + 1);
        assert_eq!(written.assumed(promoted_ms, START_MS - 1_000), written);
    }
}
