//! Parses the TOML configuration file into `Settings`. Error messages quote the offending line, but hide anything that
//! may be a secret.

use super::names::{known, misspelt, place_of_secret, spelled, unknown};
use super::sources::Origin;
use super::{ConfigError, Settings, redis_conf};
use ringdove_core::text::{cleaned, utf8};
use std::collections::BTreeMap;
use std::path::Path;
use toml::de::{DeTable, DeValue};

/// The placeholder in messages for text that may be a secret.
const HIDDEN: &str = "…";

/// Reads a TOML file, noting the line of every key. With `only`, the function ignores all other keys.
pub(super) fn read(
    path: &Path,
    only: Option<&[&str]>,
    origins: &mut BTreeMap<&'static str, Origin>,
) -> Result<Settings, ConfigError> {
    let content =
        std::fs::read(path).map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })?;
    let refused = |line: usize, text: String, reason: String| ConfigError::Line {
        path: path.to_owned(),
        line,
        text,
        reason,
    };
    let content = utf8(&content);
    let text = std::str::from_utf8(&content).map_err(|error| {
        let line = content[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count() + 1;
        refused(line, HIDDEN.to_owned(), "is not UTF-8: save the file with UTF-8 encoding".to_owned())
    })?;
    // Normalise line endings, and the non-breaking spaces that come with text copied from web pages.
    let text = text.replace("\r\n", "\n").replace('\r', "\n").replace('\u{a0}', " ");
    let text = text.as_str();
    let refused = |at: usize, key: Option<&str>, reason: String| {
        let start = text[..at].rfind('\n').map_or(0, |newline| newline + 1);
        let line = text[start..].lines().next().unwrap_or_default();
        refused(line_at(text, at), shown(line, key), reason)
    };
    let table = DeTable::parse(text).map_err(|error| {
        let at = error.span().map_or(0, |span| span.start).min(text.len());
        let start = text[..at].rfind('\n').map_or(0, |newline| newline + 1);
        let name = name_in(text[start..].lines().next().unwrap_or_default());
        let name: Option<&str> = name.filter(|name| known(name).is_none());
        match name.filter(|name| place_of_secret(name).or(redis_conf::advice(name)).is_some()) {
            Some(name) => refused(at, Some(name), unknown("key", name)),
            None => {
                refused(at, None, redis_conf::explain(text).unwrap_or_else(|| error.message().to_owned()))
            }
        }
    })?;

    let mut settings = Settings::default();
    for (name, value) in table.get_ref() {
        let at = name.span().start;
        let name = name.get_ref().as_ref();
        if only.is_some_and(|keys| known(name).is_none_or(|key| !keys.contains(&key))) {
            continue;
        }
        let refused = |at, reason| refused(at, Some(name), reason);
        let key = known(name).ok_or_else(|| refused(at, unknown("key", name)))?;
        if origins.contains_key(key) {
            return Err(refused(at, format!("`{}` is set twice", spelled(key))));
        }
        let words = words(value.get_ref()).map_err(|reason| refused(at, reason))?;
        let set = settings.set(key, words.iter().map(String::as_str));
        set.map_err(|reason| refused(value.span().start, reason))?;
        origins.insert(key, Origin::Line(path.to_owned(), line_at(text, at)));
    }
    Ok(settings)
}

/// Formats a line for an error message. The value is shown only if the line names a setting that is not about
/// credentials, and no word in the line suggests a secret. `key` is the line's key, if the line could be parsed.
fn shown(line: &str, key: Option<&str>) -> String {
    let line = line.trim_end();
    let named = key.or_else(|| name_in(line).filter(|name| known(name).is_some()));
    let setting = named.and_then(|name| known(name).or_else(|| misspelt(name)));
    let is_of_secret = |setting: &str| {
        setting.ends_with("_file")
            || matches!(setting, "certs" | "resp_tls_cert" | "resp_tls_key" | "resp_tls_ca_cert")
    };
    let is_harmless = setting.is_some_and(|setting| !is_of_secret(setting))
        && line
            .split(|c: char| !c.is_alphanumeric() && !matches!(c, '-' | '_'))
            .all(|word| place_of_secret(word).is_none());
    match named {
        _ if is_harmless => line.to_owned(),
        Some(_) if !line.contains('=') => HIDDEN.to_owned(),
        Some(name) => format!("{name} = {HIDDEN}"),
        None => HIDDEN.to_owned(),
    }
}

/// Returns the text before the equals sign, if it looks like the name of a setting. The check is needed because the
/// line may be part of a multi-line value.
fn name_in(line: &str) -> Option<&str> {
    let name = cleaned(line.split_once('=')?.0);
    let fits = |c: char| c.is_ascii_lowercase() || matches!(c, '-' | '_');
    ((1..=24).contains(&name.len()) && name.chars().all(fits)).then_some(name)
}

/// Converts a scalar or an array of scalars to the strings that would be passed to the equivalent flag.
fn words(value: &DeValue<'_>) -> Result<Vec<String>, String> {
    let word = |value: &DeValue<'_>| match value {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Integer(number) => Ok(number.to_string().replace('_', "")),
        DeValue::Float(number) => Ok(number.to_string()),
        DeValue::Boolean(truth) => Ok(truth.to_string()),
        DeValue::Datetime(_) | DeValue::Array(_) | DeValue::Table(_) => {
            Err(format!("is of type {}, which no setting accepts", value.type_str()))
        }
    };
    match value {
        DeValue::Array(items) => items.iter().map(|item| word(item.get_ref())).collect(),
        single => Ok(vec![word(single)?]),
    }
}

fn line_at(text: &str, at: usize) -> usize {
    text[..at].matches('\n').count() + 1
}
