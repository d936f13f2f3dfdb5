//! The eviction setting. Programs written for version 0.1 may match [`Eviction`] exhaustively, so that type keeps its
//! three policies, and [`EvictionPolicy`] has all eight.

use super::NodeConfig;
use ringdove_core::text::{Quoted, cleaned};
pub use ringdove_store::EvictionPolicy;
use std::fmt;
use std::str::FromStr;

/// The eviction policies of version 0.1. [`EvictionPolicy`] has these and five more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Eviction {
    /// Writes that need memory are refused with `OOM`.
    #[default]
    NoEviction,
    /// The least recently used keys are evicted, whether they have an expiry or not.
    AllKeysLru,
    /// The keys nearest to their expiry are evicted. If no key has an expiry, writes are refused as with `NoEviction`.
    VolatileTtl,
}

impl Eviction {
    /// All values of this type.
    pub const ALL: [Eviction; 3] = [Eviction::NoEviction, Eviction::AllKeysLru, Eviction::VolatileTtl];

    /// The value of the setting, which is also Redis's name for the policy.
    pub fn as_str(self) -> &'static str {
        EvictionPolicy::from(self).as_str()
    }

    /// The same policy as a value of this type, if there is one.
    pub(super) fn of(policy: EvictionPolicy) -> Option<Eviction> {
        Eviction::ALL.into_iter().find(|&eviction| policy == eviction.into())
    }
}

impl From<Eviction> for EvictionPolicy {
    fn from(eviction: Eviction) -> EvictionPolicy {
        match eviction {
            Eviction::NoEviction => EvictionPolicy::NoEviction,
            Eviction::AllKeysLru => EvictionPolicy::AllKeysLru,
            Eviction::VolatileTtl => EvictionPolicy::VolatileTtl,
        }
    }
}

impl FromStr for Eviction {
    type Err = String;

    fn from_str(text: &str) -> Result<Eviction, String> {
        let eviction = text.parse().ok().and_then(Eviction::of);
        eviction.ok_or_else(|| {
            format!("{} is not one of noeviction, allkeys-lru, volatile-ttl", Quoted(cleaned(text)))
        })
    }
}

impl fmt::Display for Eviction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl NodeConfig {
    /// Whether the node derives its memory limit from the memory of its machine. A witness has no entries to limit.
    pub(crate) fn has_default_memory_limit(&self) -> bool {
        self.memory_bytes_max == 0 && !self.given_keys.contains(&"max_memory") && !self.is_witness()
    }

    /// Sets the memory limit in bytes, where 0 means no limit. `None` selects the default limit.
    pub(crate) fn set_memory_limit(&mut self, bytes: Option<u64>) {
        self.memory_bytes_max = bytes.unwrap_or(0);
        self.given_keys.retain(|&key| key != "max_memory");
        self.given_keys.extend(bytes.map(|_| "max_memory"));
    }

    /// The eviction policy that the node uses.
    pub fn eviction_policy(&self) -> EvictionPolicy {
        self.eviction_override.unwrap_or(self.eviction.into())
    }

    /// Sets the eviction policy, which may be any of the eight.
    pub fn set_eviction_policy(&mut self, policy: EvictionPolicy) {
        self.eviction = Eviction::of(policy).unwrap_or_default();
        self.eviction_override = override_for(policy);
    }
}

/// The value of [`NodeConfig::eviction_override`] for a policy.
pub(super) fn override_for(policy: EvictionPolicy) -> Option<EvictionPolicy> {
    Eviction::of(policy).is_none().then_some(policy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Settings;

    #[test]
    fn the_upper_layer_decides_whichever_field_it_sets() {
        let old = || Settings { eviction: Some(Eviction::AllKeysLru), ..Settings::default() };
        let new = || Settings { eviction_policy: Some(EvictionPolicy::VolatileLfu), ..Settings::default() };
        let fields = |settings: Settings| (settings.eviction, settings.eviction_policy);
        assert_eq!(fields(old().or(new())), (Some(Eviction::AllKeysLru), Some(EvictionPolicy::AllKeysLru)));
        assert_eq!(fields(new().or(old())), (None, Some(EvictionPolicy::VolatileLfu)));
    }

    #[test]
    fn every_policy_can_be_parsed_and_set() {
        let mut config = NodeConfig::default();
        for &policy in EvictionPolicy::ALL {
            assert_eq!(policy.as_str().to_uppercase().parse(), Ok(policy));
            config.set_eviction_policy(policy);
            assert_eq!(config.eviction_policy(), policy);
        }
        config.eviction = Eviction::AllKeysLru;
        assert_eq!(config.eviction_policy(), EvictionPolicy::AllKeysLru);
    }
}
