//! How long operations have waited, by reason.

use super::Histogram;
use std::collections::BTreeMap;

/// A histogram of the waits for each reason.
#[derive(Clone, Debug, Default)]
pub struct Waits(BTreeMap<&'static str, Histogram>);

impl Waits {
    /// A shorter wait is not counted, which spares the common case any work.
    pub const US_MIN: u64 = 1_024;

    /// Counts a wait that has ended.
    #[inline]
    pub fn note(&mut self, reason: &'static str, us: u64) {
        if us >= Waits::US_MIN {
            self.of(reason).add(us, 1);
        }
    }

    /// The histogram of one reason.
    pub fn of(&mut self, reason: &'static str) -> &mut Histogram {
        self.0.entry(reason).or_default()
    }

    /// The histograms by reason.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &Histogram)> {
        self.0.iter().map(|(reason, histogram)| (*reason, histogram))
    }
}
