//! Removes the stray characters that editors, env files and shells leave in values, and formats values for error
//! messages.

use encoding_rs::{Encoding, UTF_8};
use std::borrow::Cow;
use std::fmt;
use std::path::{Path, PathBuf};

/// Pairs of quotes that Docker's `--env-file` and word processors leave around a value.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

/// Strips surrounding whitespace, control characters, byte-order marks and one pair of quotes from a value.
pub fn cleaned(text: &str) -> &str {
    let text = trimmed(text);
    let unquoted = QUOTES.iter().find_map(|&(open, close)| text.strip_prefix(open)?.strip_suffix(close));
    trimmed(unquoted.unwrap_or(text))
}

/// Like `cleaned`, for a path.
pub fn cleaned_path(path: PathBuf) -> PathBuf {
    path.to_str().map(|text| PathBuf::from(cleaned(text))).unwrap_or(path)
}

/// Splits a list at commas, semicolons and whitespace. The list may be in square brackets, and its items in quotes.
pub fn items(text: &str) -> impl Iterator<Item = &str> {
    let text: &str = cleaned(text);
    let text: &str = enclosed(text, '[', ']').unwrap_or(text);
    let is_quote = |c| QUOTES.iter().any(|&(open, close)| c == open || c == close);
    text.split(|c: char| matches!(c, ',' | ';') || is_blank(c))
        .map(move |item| item.trim_matches(is_quote))
        .filter(|item| !item.is_empty())
}

/// The text within one pair of brackets. `[a],[b]` has none, because its first bracket closes early.
fn enclosed(text: &str, open: char, close: char) -> Option<&str> {
    let inner: &str = text.strip_prefix(open)?.strip_suffix(close)?;
    let step = |depth: u64, it: char| (depth + u64::from(it == open)).checked_sub((it == close).into());
    inner.chars().try_fold(0, step).map(|_| inner)
}

fn trimmed(text: &str) -> &str {
    text.trim_matches(is_blank)
}

/// Whether `c` is whitespace, a control character, or a zero-width character such as the byte-order mark.
fn is_blank(c: char) -> bool {
    c.is_whitespace() || c.is_control() || matches!(c, '\u{feff}' | '\u{200b}'..='\u{200f}' | '\u{2060}')
}

/// A value in a message, in backticks and with its invisible characters escaped.
pub struct Quoted<'a>(pub &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", revealed(self.0))
    }
}

/// A key or a message that cannot control a terminal, begin a line or reorder one. Text in any script stays legible.
pub fn visible(text: &str) -> String {
    escaped(text, |c| {
        let is_bidirectional = matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        c.is_control() || is_bidirectional || matches!(c, '\u{2028}' | '\u{2029}')
    })
}

/// A refused value with all its invisible characters escaped, because any of them may be the mistake.
pub fn revealed(text: &str) -> String {
    escaped(text, |c| !matches!(c, '"' | '\'' | '\\'))
}

fn escaped(text: &str, may_escape: fn(char) -> bool) -> String {
    let mut shown = String::new();
    for c in text.chars() {
        match may_escape(c) {
            true => shown.extend(c.escape_debug()),
            false => shown.push(c),
        }
    }
    shown
}

/// Like `visible`, for a key or an argument. A byte that is not part of a UTF-8 character appears as `\xNN`.
pub fn visible_bytes(bytes: &[u8]) -> String {
    let shown = |chunk: std::str::Utf8Chunk<'_>| {
        format!("{}{}", visible(chunk.valid()), chunk.invalid().escape_ascii())
    };
    bytes.utf8_chunks().map(shown).collect()
}

/// Like `revealed`, for a path.
pub fn visible_path(path: &Path) -> String {
    revealed(&path.to_string_lossy())
}

/// The content of a file as UTF-8 without its byte-order mark, if it is text in the encoding that such a mark names. Any other content
/// stays unchanged, because a password may have any bytes.
pub fn utf8(content: &[u8]) -> Cow<'_, [u8]> {
    match Encoding::for_bom(content) {
        None => Cow::Borrowed(content),
        Some((encoding, mark)) if encoding == UTF_8 => Cow::Borrowed(&content[mark..]),
        Some((encoding, mark)) => encoding
            .decode_without_bom_handling_and_without_replacement(&content[mark..])
            .map_or(Cow::Borrowed(content), |text| Cow::Owned(text.into_owned().into_bytes())),
    }
}

/// Formats the path of a secret file for a message. A user may have supplied the secret itself instead of a path, so
/// the text is only shown if it is likely to be a real path.
pub fn shown_path(path: &Path) -> PathBuf {
    let is_in_directory =
        path.parent().is_some_and(|directory| directory != Path::new("") && directory.is_dir());
    match path.is_absolute() || is_in_directory || path.exists() {
        true => visible_path(path).into(),
        false => "(not shown: the value may be the secret itself instead of a file name)".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_surrounds_a_value_is_not_part_of_it() {
        for text in ["a b", " a b\r\n", "\"a b\"", "'a b'\r", "\u{feff}\"a b\"", "“a b”", "\u{a0}' a b '"]
        {
            assert_eq!(cleaned(text), "a b", "{text:?}");
        }
        for kept in ["\"a", "a'", "a\"b\"c", "it's", "\""] {
            assert_eq!(cleaned(kept), kept);
        }
        for empty in ["", " ", "\"\"", "''\r", "\u{feff}"] {
            assert_eq!(cleaned(empty), "");
        }
        assert_eq!(cleaned_path("/run/secret\r".into()), Path::new("/run/secret"));
    }

    #[test]
    fn lists_have_no_empty_items() {
        for text in ["a:1,b:2", " a:1 ,, b:2,\r", "\"a:1,b:2\"", "\"a:1\", \"b:2\"", "a:1\nb:2\n"] {
            assert!(items(text).eq(["a:1", "b:2"]), "{text:?}");
        }
        for text in ["[::1]:1;b:2", "[[::1]:1, b:2]", "'[\"[::1]:1\",\"b:2\"]'"] {
            assert!(items(text).eq(["[::1]:1", "b:2"]), "{text:?}");
        }
        assert_eq!(items(" , ").chain(items("[]")).count(), 0);
    }

    #[test]
    fn invisible_characters_are_seen_in_messages() {
        assert_eq!(
            Quoted("a\r\u{feff}\u{a0}\u{200b}é\"'\\").to_string(),
            "`a\\r\\u{feff}\\u{a0}\\u{200b}é\"'\\`"
        );
    }

    #[test]
    fn marked_encodings_become_utf8() {
        let utf16 = |to_bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            "\u{feff}dove 🕊".encode_utf16().flat_map(to_bytes).collect()
        };
        for content in
            [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), "\u{feff}dove 🕊".into(), "dove 🕊".into()]
        {
            assert_eq!(*utf8(&content), *"dove 🕊".as_bytes());
        }
        for kept in [&b"\xff\xfeodd"[..], b"\xffraw", b"caf\xe9", b"a\0b\0", b""] {
            assert_eq!(*utf8(kept), *kept);
        }
    }

    #[test]
    fn a_path_that_may_be_a_secret_is_hidden() {
        for hidden in ["hunter2", "c2VjcmV0/b2Yga2lu+ZHM="] {
            assert!(!shown_path(Path::new(hidden)).to_string_lossy().contains(&hidden[..5]));
        }
        for shown in ["/nowhere/secret", "src/no-such-file"] {
            assert_eq!(shown_path(Path::new(shown)), Path::new(shown));
        }
    }
}
