//! Where and in which boot of the machine a data directory was last used.

use super::folder::Folder;
use super::segment_file::simulates_power_cuts;
use crate::config::text::cleaned;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

const PLACE: &str = "place";
/// The file of [`PLACE`] until it is complete.
const NEW_PLACE: &str = "place.new";
/// When that file was made, in it: each use of the folder makes another one, so a copy has the wrong time, whichever of
/// the files were copied.
const OWN_TIME: &str = "file";

impl Folder {
    /// Records where the folder is and that this process uses it. What isn't written by itself is lost with the machine's
    /// boot, as it should.
    pub fn record_use(&self) {
        let record = || -> io::Result<()> {
            let new_path = self.path().join(NEW_PLACE);
            let mut file = File::options().write(true).create_new(true).mode(0o600).open(&new_path)?;
            let mut text = "# Where this folder was last used. If that changes, it is a copy.\n".to_owned();
            for (key, value) in [(OWN_TIME, made(&new_path)), ("boot", boot_id())] {
                text.extend(value.map(|value| format!("{key} = \"{value}\"\n")));
            }
            file.write_all(text.as_bytes())?;
            fs::rename(&new_path, self.path().join(PLACE))
        };
        // A former process may have been killed before it could rename the file.
        let _left_over = fs::remove_file(self.path().join(NEW_PLACE));
        if let Err(error) = record() {
            tracing::debug!(%error, "cannot record the place of the data folder");
        }
    }

    /// A write or a sync has failed: the system may drop unsynced bytes, as it does at a boot. The next start has to know.
    pub fn record_failure(&self) {
        // In place: the time at which the file was made has to stay.
        let place = self.path().join(PLACE);
        let recorded = fs::read_to_string(&place).and_then(|text| match text.split_once("\nboot = ") {
            Some((before, _)) => File::options().write(true).open(&place)?.set_len(before.len() as u64 + 1),
            None => Ok(()),
        });
        if let Err(error) = recorded {
            tracing::debug!(%error, "cannot record the failure in the data folder");
        }
    }
}

/// The last use of a folder: whether its data may be old, or lack the end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Past {
    /// Whether its files are copies of those that the node wrote.
    pub is_copy: bool,
    /// Whether the machine has been running ever since: then the system has everything that was written.
    pub is_same_boot: bool,
    /// Whether a node has used it.
    pub was_used: bool,
}

impl Past {
    /// Reads the record of the last use. Missing fields count as harmless: not all file systems know when a file was made.
    pub(super) fn read(path: &Path) -> Past {
        let place = path.join(PLACE);
        let text = fs::read_to_string(&place).unwrap_or_default();
        let fields: toml::Table = cleaned(&text).parse().unwrap_or_default();
        let is_other = |key: &str, now: Option<String>| {
            let before = fields.get(key).and_then(toml::Value::as_str);
            before.zip(now).map(|(before, now)| before != now)
        };
        Past {
            was_used: place.exists(),
            is_copy: is_other(OWN_TIME, made(&place)) == Some(true),
            is_same_boot: is_other("boot", boot_id()) == Some(false) && !simulates_power_cuts(),
        }
    }
}

/// When a file was made, in nanoseconds.
fn made(path: &Path) -> Option<String> {
    let made = fs::metadata(path).and_then(|metadata| metadata.created()).ok()?;
    Some(made.duration_since(std::time::UNIX_EPOCH).ok()?.as_nanos().to_string())
}

/// Identifies the time since the machine has started.
fn boot_id() -> Option<String> {
    Some(fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned())
}
