//! A histogram of durations with 8 buckets per doubling, so that a percentile is at most an eighth too high.

/// The base-2 logarithm of the number of buckets per doubling.
const STEP_BITS: u32 = 3;
const STEPS: usize = 1 << STEP_BITS;
/// Durations are capped at this many microseconds, which is about 71 minutes.
const US_MAX: u64 = u32::MAX as u64;
const BUCKETS: usize = (32 - STEP_BITS as usize + 1) * STEPS;

/// A histogram of durations, in microseconds.
#[derive(Clone, Debug)]
pub struct Histogram {
    counts: Box<[u64; BUCKETS]>,
    sum_us: u64,
}

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram { counts: Box::new([0; BUCKETS]), sum_us: 0 }
    }
}

/// Durations below 8 µs have a bucket each. Above that, the three bits after the highest one select the bucket.
#[inline]
fn bucket_of(us: u64) -> usize {
    let us = us.min(US_MAX) as usize;
    match us.checked_ilog2().and_then(|log| log.checked_sub(STEP_BITS)) {
        None => us,
        Some(shift) => (shift as usize + 1) * STEPS + ((us >> shift) & (STEPS - 1)),
    }
}

/// The longest duration of a bucket.
fn end_of(bucket: usize) -> u64 {
    match (bucket / STEPS).checked_sub(1) {
        None => bucket as u64,
        Some(shift) => ((((bucket & (STEPS - 1)) | STEPS) as u64 + 1) << shift) - 1,
    }
}

impl Histogram {
    /// Adds `count` durations of `us` each.
    #[inline]
    pub fn add(&mut self, us: u64, count: u64) {
        self.counts[bucket_of(us)] += count;
        self.sum_us += us * count;
    }

    /// Adds the durations of another histogram.
    pub fn merge(&mut self, other: &Histogram) {
        self.counts.iter_mut().zip(other.counts.iter()).for_each(|(count, more)| *count += more);
        self.sum_us += other.sum_us;
    }

    /// The durations that have been added since an `earlier` state of this histogram. A reset in between leaves some out.
    pub fn since(mut self, earlier: &Histogram) -> Histogram {
        let counts = self.counts.iter_mut().zip(earlier.counts.iter());
        counts.for_each(|(count, before)| *count = count.saturating_sub(*before));
        Histogram { sum_us: self.sum_us.saturating_sub(earlier.sum_us), ..self }
    }

    /// The sum of the durations, in microseconds.
    pub fn sum_us(&self) -> u64 {
        self.sum_us
    }

    /// The number of durations below `us`, which is exact if `us` is a power of two.
    pub fn count_below(&self, us: u64) -> u64 {
        self.counts[..bucket_of(us)].iter().sum()
    }

    /// How many durations there are.
    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The duration that `percent` percent of the recorded durations don't exceed; 0 if the histogram is empty.
    pub fn percentile(&self, percent: f64) -> u64 {
        let wanted = (self.total() as f64 * percent / 100.0).ceil().max(1.0) as u64;
        let mut seen = 0;
        let reaches = |count: &u64| {
            seen += count;
            seen >= wanted
        };
        self.counts.iter().position(reaches).map_or(0, end_of)
    }

    /// The cumulative number of durations up to each power of two. Powers that add no durations are left out.
    pub fn doublings(&self) -> Vec<(u64, u64)> {
        let (mut found, mut seen) = (Vec::new(), 0);
        for (row, counts) in self.counts.chunks(STEPS).enumerate() {
            // The first row has eight durations, which span four doublings. Each other row is one doubling.
            let parts: &[(std::ops::Range<usize>, u64)] = match row {
                0 => &[(0..2, 1), (2..3, 2), (3..5, 4), (5..8, 8)],
                _ => &[(0..STEPS, (STEPS as u64 * 2) << (row - 1))],
            };
            for (range, bound) in parts {
                let count: u64 = counts[range.clone()].iter().sum();
                if count > 0 {
                    seen += count;
                    found.push((*bound, seen));
                }
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_hold_their_durations() {
        let mut last = 0;
        for us in (0..5_000).chain([1 << 20, US_MAX - 1, US_MAX, u64::MAX]) {
            let (bucket, us) = (bucket_of(us), us.min(US_MAX));
            assert!(bucket >= last, "{us}");
            last = bucket;
            assert!(us <= end_of(bucket) && end_of(bucket) - us <= us / 8, "{us} in {bucket}");
        }
        assert_eq!(last, BUCKETS - 1);
    }

    #[test]
    fn percentiles_and_doublings() {
        let mut histogram = Histogram::default();
        assert_eq!((histogram.percentile(50.0), histogram.doublings()), (0, vec![]));
        histogram.add(3, 98);
        histogram.add(1_000, 1);
        histogram.add(50_000, 1);
        assert_eq!(histogram.percentile(50.0), 3);
        assert!((1_000..=1_125).contains(&histogram.percentile(99.0)));
        assert!((50_000..=56_250).contains(&histogram.percentile(99.9)));
        assert_eq!(histogram.doublings(), [(4, 98), (1_024, 99), (65_536, 100)]);
        assert_eq!(
            (histogram.total(), histogram.count_below(1_024), histogram.count_below(512)),
            (100, 99, 98)
        );
        let earlier = histogram.clone();
        histogram.add(7, 2);
        let recent = histogram.since(&earlier);
        assert_eq!((recent.total(), recent.sum_us(), recent.percentile(99.0)), (2, 14, 7));
    }
}
