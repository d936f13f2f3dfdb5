//! The setting `sync`. [`SyncMode`] has all its values, and [`SyncPolicy`] those of Redis's `appendfsync`.

use super::{NodeConfig, SyncPolicy};
use ringdove_core::text::{Quoted, cleaned};
use std::fmt;
use std::str::FromStr;

/// When a node syncs its journal, that is, flushes it from the page cache to the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum SyncMode {
    /// Before the reply to a write that has no copy on another node, and otherwise once a second.
    #[default]
    Auto,
    /// Before the reply to a write.
    Always,
    /// Once a second.
    EverySecond,
    /// Whenever the operating system chooses to.
    Never,
}

impl SyncMode {
    /// The value of the setting.
    pub fn as_str(self) -> &'static str {
        if self == SyncMode::Auto { "auto" } else { self.policy().as_str() }
    }

    /// When the writes that have a copy on another node are synced.
    pub(super) fn policy(self) -> SyncPolicy {
        match self {
            SyncMode::Always => SyncPolicy::Always,
            SyncMode::Auto | SyncMode::EverySecond => SyncPolicy::EverySecond,
            SyncMode::Never => SyncPolicy::Never,
        }
    }
}

impl From<SyncPolicy> for SyncMode {
    fn from(policy: SyncPolicy) -> SyncMode {
        match policy {
            SyncPolicy::Always => SyncMode::Always,
            SyncPolicy::EverySecond => SyncMode::EverySecond,
            SyncPolicy::Never => SyncMode::Never,
        }
    }
}

impl FromStr for SyncMode {
    type Err = String;

    fn from_str(text: &str) -> Result<SyncMode, String> {
        match text.parse::<SyncPolicy>() {
            Ok(policy) => Ok(policy.into()),
            Err(_) if cleaned(text).eq_ignore_ascii_case("auto") => Ok(SyncMode::Auto),
            Err(_) => Err(format!("{} is not one of auto, always, everysec, no", Quoted(cleaned(text)))),
        }
    }
}

impl fmt::Display for SyncMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl NodeConfig {
    /// When the node syncs its journal.
    pub fn sync_mode(&self) -> SyncMode {
        match self.sync {
            SyncPolicy::EverySecond if self.syncs_only_copies => SyncMode::Auto,
            policy => policy.into(),
        }
    }

    /// Sets when the node syncs its journal.
    pub fn set_sync_mode(&mut self, mode: SyncMode) {
        (self.sync, self.syncs_only_copies) = (mode.policy(), mode == SyncMode::Auto);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Settings;

    fn loaded(settings: Settings) -> SyncMode {
        let settings = Settings { data: Some("d".into()), ..settings };
        NodeConfig::load(None, settings, []).expect("valid settings").sync_mode()
    }

    #[test]
    fn every_mode_can_be_parsed_and_set() {
        let mut config = NodeConfig::default();
        assert_eq!((config.sync_mode(), loaded(Settings::default())), (SyncMode::Auto, SyncMode::Auto));
        for mode in [SyncMode::Always, SyncMode::EverySecond, SyncMode::Never, SyncMode::Auto] {
            assert_eq!(mode.to_string().to_uppercase().parse(), Ok(mode));
            config.set_sync_mode(mode);
            assert_eq!(config.sync_mode(), mode);
            assert_eq!(loaded(Settings { sync_mode: Some(mode), ..Settings::default() }), mode);
        }
    }
}
