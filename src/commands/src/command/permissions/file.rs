//! The format of ACL files, which is that of Redis: each line is `user NAME RULE…`.

use super::rules::{parse_rules, parse_user_name};
use ringdove_core::acl::User;
use ringdove_core::text::utf8;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why an ACL file is invalid. The error quotes nothing that may be a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct AclFileError {
    /// The number of the line, counted from 1.
    pub line: usize,
    /// What is wrong with the line.
    pub reason: String,
}

/// Parses an ACL file in UTF-8 or UTF-16, and returns its users ordered by name. Lines may end with LF, CRLF or CR.
/// Empty lines and lines that begin with `#` are skipped.
///
/// # Errors
/// For the first invalid line.
pub fn parse_acl_file(content: &[u8]) -> Result<Vec<Arc<User>>, AclFileError> {
    let text = utf8(content);
    let lines = text.split(|&byte| byte == b'\n');
    let lines = lines.flat_map(|line| line.strip_suffix(b"\r").unwrap_or(line).split(|&byte| byte == b'\r'));
    let mut users = BTreeMap::new();
    for (text, line) in lines.zip(1..) {
        // A file that was concatenated from several files may have a byte-order mark on any line.
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
        let Some(user) = parse_line(text).map_err(|reason| AclFileError { line, reason })? else { continue };
        if let Some((first, _)) = users.insert(user.name.clone(), (line, user)) {
            return Err(AclFileError { line, reason: format!("line {first} defines the same user") });
        }
    }
    Ok(users.into_values().map(|(_, user)| Arc::new(user)).collect())
}

fn parse_line(text: &[u8]) -> Result<Option<User>, String> {
    let words: Vec<&[u8]> = text.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect();
    let (name, rules) = match &words[..] {
        [] | [[b'#', ..], ..] => return Ok(None),
        [keyword, name, rules @ ..] if keyword.eq_ignore_ascii_case(b"user") => {
            (parse_user_name(name)?, rules)
        }
        _ => return Err("expected `user`, followed by a name and rules".to_owned()),
    };
    // A `#` with a space after it begins a comment. Without the space, it begins the hash of a password.
    let rules = &rules[..rules.iter().position(|word| *word == b"#").unwrap_or(rules.len())];
    let rules = parse_rules(rules).map_err(|error| error.for_file())?;
    User::new(name).with(&rules).map(Some).map_err(|(_, error)| error.to_string())
}

/// The content of an ACL file that defines these users.
pub fn format_acl_file(users: &[Arc<User>]) -> Vec<u8> {
    users.iter().flat_map(|user| user.line().into_iter().chain(*b"\n")).collect()
}
