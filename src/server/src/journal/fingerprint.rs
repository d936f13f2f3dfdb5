//! Detects whether a data directory was copied, or the machine rebooted, since the directory was last used.

use super::directory::Directory;
use super::segment_file::simulates_power_cuts;
use ringdove_core::text::cleaned;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

pub(super) const FINGERPRINT: &str = "place";
/// The temporary name of the [`FINGERPRINT`] file while it is being written.
const NEW_FINGERPRINT: &str = "place.new";
/// The key under which the `FINGERPRINT` file stores its own creation time. Every start recreates the file, so in a copy the
/// stored time differs from the actual one, whichever files were copied.
const OWN_TIME: &str = "file";

impl Directory {
    /// Records the creation time of the `FINGERPRINT` file and the machine's boot id. The file is not synced: if a reboot
    /// loses it, the next start correctly assumes a different boot.
    pub fn record_use(&self) {
        let record = || -> io::Result<()> {
            let new_path = self.path().join(NEW_FINGERPRINT);
            let mut file = File::options().write(true).create_new(true).mode(0o600).open(&new_path)?;
            let mut text =
                "# Where this directory was last used. If that changes, it is a copy.\n".to_owned();
            for (key, value) in [(OWN_TIME, creation_time(&new_path)), ("boot", boot_id())] {
                text.extend(value.map(|value| format!("{key} = \"{value}\"\n")));
            }
            file.write_all(text.as_bytes())?;
            fs::rename(&new_path, self.path().join(FINGERPRINT))
        };
        // A former process may have been killed before it could rename the file.
        let _left_over = fs::remove_file(self.path().join(NEW_FINGERPRINT));
        if let Err(error) = record() {
            tracing::debug!(%error, "cannot record the fingerprint of the data directory");
        }
    }

    /// Records that a write or sync failed, by erasing the boot id. The operating system may drop unsynced bytes after
    /// such a failure, so the next start must act as if the machine had rebooted.
    pub fn record_failure(&self) {
        // Truncate the file in place, to preserve its creation time.
        let fingerprint = self.path().join(FINGERPRINT);
        let recorded = fs::read_to_string(&fingerprint).and_then(|text| match text.split_once("\nboot = ") {
            Some((before, _)) => {
                File::options().write(true).open(&fingerprint)?.set_len(before.len() as u64 + 1)
            }
            None => Ok(()),
        });
        if let Err(error) = recorded {
            tracing::debug!(%error, "cannot record the failure in the data directory");
        }
    }
}

/// What is known about the previous use of a data directory. It shows whether the data may be outdated or lack its
/// latest writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PreviousUse {
    /// True if the directory's files are copies of those that the node wrote.
    pub is_copy: bool,
    /// True if the machine has not rebooted since the directory was last used, so that even unsynced writes are intact.
    pub is_same_boot: bool,
    /// True if a node has used the directory before.
    pub was_used: bool,
}

impl PreviousUse {
    /// Reads the record of the previous use. A missing creation time doesn't count as a copy, because not all file
    /// systems report one.
    pub(super) fn read(path: &Path) -> PreviousUse {
        let fingerprint = path.join(FINGERPRINT);
        let text = fs::read_to_string(&fingerprint).unwrap_or_default();
        let fields: toml::Table = cleaned(&text).parse().unwrap_or_default();
        let is_other = |key: &str, now: Option<String>| {
            let before = fields.get(key).and_then(toml::Value::as_str);
            before.zip(now).map(|(before, now)| before != now)
        };
        PreviousUse {
            was_used: fingerprint.exists(),
            is_copy: is_other(OWN_TIME, creation_time(&fingerprint)) == Some(true),
            is_same_boot: is_other("boot", boot_id()) == Some(false) && !simulates_power_cuts(),
        }
    }
}

/// The creation time of a file, in nanoseconds since the Unix epoch.
fn creation_time(path: &Path) -> Option<String> {
    let creation_time = fs::metadata(path).and_then(|metadata| metadata.created()).ok()?;
    Some(creation_time.duration_since(std::time::UNIX_EPOCH).ok()?.as_nanos().to_string())
}

/// The kernel's id for the current boot.
fn boot_id() -> Option<String> {
    Some(fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned())
}
