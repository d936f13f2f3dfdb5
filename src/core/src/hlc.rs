//! The hybrid logical clock that versions values.
//!
//! Each partition has one clock, with 48 bits of wall milliseconds and a 16-bit counter. The clock never goes back,
//! even if the wall clock does or another replica becomes primary.
//!
//! See Kulkarni et al., "Logical Physical Clocks and Consistent Snapshots in Globally Distributed Databases" (2014).

use crate::ids::Version;

/// A partition's clock: the highest version assigned or seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hlc(Version);

impl Hlc {
    /// Returns the next version. This is the wall time if the wall clock has advanced, and otherwise the last version
    /// plus one.
    pub fn tick(&mut self, wall_ms: u64) -> Version {
        self.0 = Version((wall_ms << 16).max(self.0.0 + 1));
        self.0
    }

    /// Advances the clock to at least `version`, which was assigned elsewhere.
    pub fn observe(&mut self, version: Version) {
        self.0 = self.0.max(version);
    }

    /// The highest version assigned or seen.
    pub fn last(self) -> Version {
        self.0
    }
}

impl Version {
    /// The highest valid version, whose wall time is in the year 4199. A higher version is corrupt, and observing it
    /// could leave the clock unable to advance.
    pub const MAX: Version = Version(1 << 62);

    /// The wall-clock part, in milliseconds since the Unix epoch.
    pub fn wall_ms(self) -> u64 {
        self.0 >> 16
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn never_goes_back() {
        let mut clock = Hlc::default();
        let a = clock.tick(1_000);
        let b = clock.tick(10);
        assert!(b > a);
        clock.observe(Version(5_000 << 16));
        assert!(clock.tick(1_000).wall_ms() >= 5_000);
    }
}
