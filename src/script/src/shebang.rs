//! The `#!lua` line at the start of a script or a library.

use crate::errors::excerpt;
use ringdove_core::script::{SOURCE_BYTES_MAX, ScriptFlags};

/// Redis uses this text for the names of functions, too.
pub(crate) const INVALID_NAME: &str = "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long";

/// Parses the `#!lua flags=` line of a script. Returns `None` if the script has no such line.
///
/// # Errors
/// Returns Redis's error reply, without the leading `-`.
pub fn declared_flags(body: &[u8]) -> Result<Option<ScriptFlags>, String> {
    if !body.starts_with(b"#!") {
        return Ok(None);
    }
    let line = first_line(body).ok_or("ERR Invalid script shebang")?;
    let words = words(line).ok_or("ERR Invalid engine in script shebang")?;
    if words[0] != b"#!lua" {
        return Err(format!("ERR Unexpected engine in script shebang: {}", excerpt(&words[0])));
    }
    let mut flags = ScriptFlags::default();
    for word in &words[1..] {
        let Some(names) = word.strip_prefix(b"flags=") else {
            return Err(format!("ERR Unknown lua shebang option: {}", excerpt(word)));
        };
        for name in names.split(|&byte| byte == b',').filter(|_| !names.is_empty()) {
            let unknown = || format!("ERR Unexpected flag in script shebang: {}", excerpt(name));
            flags = flags.and(ScriptFlags::named(name).ok_or_else(unknown)?);
        }
    }
    Ok(Some(flags))
}

/// Parses the `#!lua name=` line of a library.
pub(crate) fn library_name(code: &[u8]) -> Result<String, String> {
    if !code.starts_with(b"#!") {
        return Err("ERR Missing library metadata".into());
    }
    let words = first_line(code).and_then(words).ok_or("ERR Invalid library metadata")?;
    let mut name = None;
    for word in &words[1..] {
        let Some((_, value)) = word.split_at_checked(5).filter(|(key, _)| key.eq_ignore_ascii_case(b"name="))
        else {
            return Err(format!("ERR Invalid metadata value given: {}", excerpt(word)));
        };
        if name.replace(value).is_some() {
            return Err("ERR Invalid metadata value, name argument was given multiple times".into());
        }
    }
    let name = valid_name(name.ok_or("ERR Library name was not given")?).ok_or(INVALID_NAME)?;
    let engine = &words[0][2..];
    if !engine.eq_ignore_ascii_case(b"lua") {
        return Err(format!("ERR Engine '{}' not found", excerpt(engine)));
    }
    Ok(name)
}

/// Returns `name` as text, if a library or a function may have this name.
pub(crate) fn valid_name(name: &[u8]) -> Option<String> {
    let is_valid = !name.is_empty() && name.iter().all(|&byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_valid.then(|| String::from_utf8_lossy(name).into_owned())
}

/// Removes the shebang. The line break stays, so that line numbers do not change.
pub(crate) fn strip(code: &[u8]) -> &[u8] {
    if code.starts_with(b"#!") { &code[first_line(code).map_or(0, <[u8]>::len)..] } else { code }
}

fn first_line(code: &[u8]) -> Option<&[u8]> {
    memchr::memchr(b'\n', &code[..code.len().min(SOURCE_BYTES_MAX)]).map(|end| &code[..end])
}

/// Splits a line at whitespace. A word may end with a quoted part. Returns `None` if the quotes are malformed.
fn words(mut line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    while !line.is_empty() {
        let end = line.iter().position(|byte| byte.is_ascii_whitespace() || b"\"'".contains(byte));
        let mut word = line.split_off(..end.unwrap_or(line.len()))?.to_vec();
        if let [quote @ (b'"' | b'\''), rest @ ..] = line {
            let end = memchr::memchr(*quote, rest)?;
            word.extend_from_slice(&rest[..end]);
            line = &rest[end + 1..];
            if !line.first().is_none_or(u8::is_ascii_whitespace) {
                return None;
            }
        }
        words.push(word);
        line = line.trim_ascii_start();
    }
    Some(words)
}
