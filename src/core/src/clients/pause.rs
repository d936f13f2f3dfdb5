//! CLIENT PAUSE, which is stored as a setting in the catalog.

use crate::catalog::{Catalog, CatalogChange};

/// The name of the setting. Its value is the mode and the end of the pause, as in `write 1798360000000`.
const SETTING: &str = "client-pause";

/// Which commands a pause holds back. The modes are ordered from the weaker to the stronger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PauseMode {
    /// Commands that may change keys or publish messages.
    Write,
    /// All commands.
    All,
}

/// A pause of all clients of a cluster. The default is a pause that has long ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause {
    /// Which commands wait.
    pub mode: PauseMode,
    /// When the pause ends, in milliseconds of the cluster's time.
    pub until_ms: u64,
}

impl Default for Pause {
    fn default() -> Pause {
        Pause { mode: PauseMode::Write, until_ms: 0 }
    }
}

impl Pause {
    /// The latest pause that the catalog records. It may have ended.
    pub fn of(catalog: &Catalog) -> Pause {
        let parse = |(mode, until_ms): (&str, &str)| {
            let mode = if mode == "all" { PauseMode::All } else { PauseMode::Write };
            Some(Pause { mode, until_ms: until_ms.parse().ok()? })
        };
        catalog.setting(SETTING).and_then(|value| value.split_once(' ')).and_then(parse).unwrap_or_default()
    }

    /// The mode, if the pause is in effect at this time.
    #[inline]
    pub fn mode_at(self, wall_ms: u64) -> Option<PauseMode> {
        (wall_ms < self.until_ms).then_some(self.mode)
    }

    /// The change that starts this pause. As in Redis, a pause never shortens or weakens one that is in effect.
    pub fn start(mut self, catalog: &Catalog, wall_ms: u64) -> CatalogChange {
        let current = Pause::of(catalog);
        if let Some(mode) = current.mode_at(wall_ms) {
            self = Pause { mode: self.mode.max(mode), until_ms: self.until_ms.max(current.until_ms) };
        }
        let mode = if self.mode == PauseMode::All { "all" } else { "write" };
        CatalogChange::Configure([(SETTING.to_owned(), Some(format!("{mode} {}", self.until_ms)))].into())
    }

    /// The change that ends any pause.
    pub fn end() -> CatalogChange {
        CatalogChange::Configure([(SETTING.to_owned(), None)].into())
    }
}
