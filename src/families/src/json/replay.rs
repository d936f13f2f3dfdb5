//! Classifies the recorded writes of another server, which an import repeats.

use super::path::Path;

/// Whether the effect of a command may depend on how a server treats matches that overlap. Ringdove changes each value once, and
/// applies all edits to the unchanged document. The name of the command must be in upper case.
pub fn has_ambiguous_effect(name: &[u8], args: &[Vec<u8>]) -> bool {
    let path = || args.get(1).and_then(|text| Path::parse(text).ok());
    match name {
        b"JSON.STRAPPEND" if args.len() < 3 => false,
        // These commands can change a document further if they are applied twice to one match.
        b"JSON.NUMINCRBY" | b"JSON.NUMMULTBY" | b"JSON.NUMPOWBY" | b"JSON.TOGGLE" | b"JSON.STRAPPEND"
        | b"JSON.ARRAPPEND" | b"JSON.DEL" | b"JSON.FORGET" => path().is_some_and(|path| path.may_repeat()),
        // These commands also move or replace the matches within a match.
        b"JSON.ARRINSERT" | b"JSON.ARRPOP" | b"JSON.ARRTRIM" | b"JSON.MERGE" => {
            path().is_some_and(|path| path.may_repeat() || path.descents() > 0)
        }
        _ => false,
    }
}

/// Whether a command deletes its key. The name of the command must be in upper case.
pub fn deletes_key(name: &[u8], args: &[Vec<u8>]) -> bool {
    matches!(name, b"JSON.DEL" | b"JSON.FORGET")
        && args.get(1).is_none_or(|text| Path::parse(text).is_ok_and(|path| path.is_root()))
}
