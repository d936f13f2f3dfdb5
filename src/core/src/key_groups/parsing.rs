//! Reads the text form of a list of key groups.
//!
//! A cluster can never change its list, so a text that may contain a slip is refused. The error names the likely meaning.

use super::{JOB_QUEUES, KeyGroups};
use crate::text::{Quoted, cleaned, items};
use std::str::FromStr;

const DEFAULT: &str = "default";
const NONE: &str = "none";
/// The start of a list that is read literally. No group contains a brace.
const EXACT: &str = "exact{";

/// The text that stands for exactly these groups.
pub fn text_of(groups: &[String]) -> String {
    let text: String = if groups.is_empty() { NONE.to_owned() } else { groups.join(",") };
    if text.parse().ok() == KeyGroups::new(groups.to_vec()).ok() { text } else { format!("{EXACT}{text}}}") }
}

impl FromStr for KeyGroups {
    type Err = String;

    fn from_str(text: &str) -> Result<KeyGroups, String> {
        if let Some(list) = cleaned(text).strip_prefix(EXACT).and_then(|rest| rest.strip_suffix('}')) {
            return KeyGroups::new(list.split(',').map(String::from).collect());
        }
        let mut words: Vec<&str> = items(text).flat_map(meant_words).collect();
        match words[..] {
            [] if !text.contains('[') => {
                return Err(
                    "the list of key groups is empty; `none` stands for a list without groups".to_owned()
                );
            }
            [only] if is_any(only, &["false", "no", "off", "null"]) => words = vec![NONE],
            [only] if is_any(only, &["true", "yes", "on"]) => words = vec![DEFAULT],
            _ => {}
        }
        check_items(text).and_then(|()| of_words(&words)).map_err(|reason| {
            format!("{reason}. `exact{{A,B}}` takes each item between the commas literally")
        })
    }
}

/// Refuses an item that may be a prefix, but may as well be a comment, a variable, or a slip around the word `default`.
fn check_items(text: &str) -> Result<(), String> {
    let is_variable = |name: &str| name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
    items(text).try_for_each(|item| match meant_words(item)[..] {
        _ if item.starts_with('#') || item.starts_with("//") => {
            Err(format!("{} may begin a comment", Quoted(item)))
        }
        _ if item.strip_prefix('$').is_some_and(is_variable) => {
            Err(format!("{} may be a variable that nothing has expanded", Quoted(item)))
        }
        [word] if word.eq_ignore_ascii_case(item) => Ok(()),
        ref words => Err(format!("{} may be a slip for {}", Quoted(item), Quoted(&words.join(",")))),
    })
}

fn of_words(words: &[&str]) -> Result<KeyGroups, String> {
    let mut groups: Vec<String> =
        words.iter().filter(|word| ![DEFAULT, NONE].contains(word)).map(|&word| word.to_owned()).collect();
    if !words.contains(&DEFAULT) {
        let mentions_default = |word: &&&str| word.to_ascii_lowercase().contains(DEFAULT);
        return match words.iter().find(mentions_default).filter(|_| !words.contains(&"bull:")) {
            Some(word) => {
                Err(format!("{} may lack a comma, and the list has no default groups", Quoted(word)))
            }
            None => KeyGroups::new(groups),
        };
    }
    groups.extend(JOB_QUEUES.map(String::from));
    KeyGroups::new(groups).map(KeyGroups::with_later_defaults)
}

fn is_any(word: &str, words: &[&str]) -> bool {
    words.iter().any(|other| word.eq_ignore_ascii_case(other))
}

/// The words of one item. Signs such as `+`, `/` and `[` may be part of a prefix, so they only separate or surround words beside
/// `default`. The usual signs of keys never do, and neither do the slashes of a path such as `app/default/`.
fn meant_words(item: &str) -> Vec<&str> {
    let meant = |word| match word {
        _ if resembles_default(word) => DEFAULT,
        _ if is_any(word, &[NONE]) => NONE,
        _ => word,
    };
    let is_sign = |it: char| !it.is_alphanumeric() && !":_-.*{}".contains(it);
    let rest: &str = item.trim_start_matches(|it| is_sign(it) && it != '/');
    if resembles_default(rest.trim_end_matches(|it| is_sign(it) && (!it.is_ascii() || ")]>".contains(it)))) {
        return vec![DEFAULT];
    }
    let signs = rest.chars().filter(|&it| is_sign(it) && (it != '/' || rest.matches('/').count() == 1));
    signs
        .map(|sign| rest.split(sign).filter(|part| !part.is_empty()).map(meant).collect::<Vec<&str>>())
        .find(|parts| parts.len() > 1 && parts.contains(&DEFAULT))
        .unwrap_or_else(|| vec![meant(item)])
}

/// Whether a word of letters is `default`, apart from its case and one wrong, missing, added or swapped letter.
fn resembles_default(word: &str) -> bool {
    word.bytes().all(|it| it.is_ascii_alphabetic())
        && strsim::osa_distance(&word.to_ascii_lowercase(), DEFAULT) <= 1
}
