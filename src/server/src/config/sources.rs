//! Merges the sources of settings, and records the origin of each value for error messages. In order of precedence, the
//! sources are flags, environment variables, the configuration file and the defaults.

use super::names::{spelled, variable_of};
use super::variables::{SECRET_VARIABLE, Variables};
use super::{ConfigError, Settings, file};
use ringdove_core::text::cleaned_path;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

/// The source of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A command-line flag.
    Flag(String),
    /// An environment variable.
    Variable(String),
    /// A line of the configuration file, counted from 1.
    Line(PathBuf, usize),
    /// The setting was not given, so its default applies.
    Default(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Flag(flag) => write!(f, "--{flag}"),
            Origin::Variable(variable) => f.write_str(variable),
            Origin::Line(path, line) => write!(f, "{}, line {line}", path.display()),
            Origin::Default(key) => write!(f, "{key} (by default)"),
        }
    }
}

/// All sources merged, with the source of each setting.
pub(super) struct Sources {
    /// The merged settings.
    pub settings: Settings,
    /// `RINGDOVE_SECRET`, if set.
    pub secret: Option<String>,
    origins: BTreeMap<&'static str, Origin>,
}

impl Sources {
    /// Reads and merges all sources. Flags override environment variables, which override the file.
    pub fn merge(
        config: Option<PathBuf>,
        flags: Settings,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Sources, ConfigError> {
        let mut origins = BTreeMap::new();
        let variables = Variables::read(environment)?;
        let file = match config.map(cleaned_path).or_else(|| variables.config.clone()) {
            Some(path) => file::read(&path, None, &mut origins)?,
            None => Settings::default(),
        };
        for key in variables.settings.keys_set() {
            origins.insert(key, Origin::Variable(variable_of(key)));
        }
        for key in flags.keys_set() {
            origins.insert(key, Origin::Flag(spelled(key)));
        }
        if variables.secret.is_some() {
            origins.entry("secret_file").or_insert(Origin::Variable(SECRET_VARIABLE.to_owned()));
        }
        let settings = flags.or(variables.settings.clone()).or(file);
        variables.check_missing(&settings)?;
        Ok(Sources { settings, secret: variables.secret, origins })
    }

    /// The source of the value of `key`.
    pub fn origin(&self, key: &str) -> Origin {
        self.origins.get(key).cloned().unwrap_or_else(|| Origin::Default(spelled(key)))
    }
}
