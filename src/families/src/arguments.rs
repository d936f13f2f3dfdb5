//! Parses the arguments that commands of several families share.

use ringdove_commands::command::CommandError;
use ringdove_core::number::parse_integer;

/// Parses an integer, and refuses anything else with the usual error.
#[inline]
pub(crate) fn integer(text: &[u8]) -> Result<i64, CommandError> {
    parse_integer(text).ok_or(CommandError::NotInteger)
}

/// Parses a number that is at least `min`, and refuses anything else with `error`.
pub(crate) fn at_least(min: usize, text: &[u8], error: &str) -> Result<usize, CommandError> {
    let number = parse_integer(text).and_then(|number| usize::try_from(number).ok());
    number.filter(|&number| number >= min).ok_or_else(|| CommandError::err(error))
}

/// Parses one of two words, and returns whether it is the second.
pub(crate) fn is_second(word: &[u8], choices: [&str; 2]) -> Result<bool, CommandError> {
    let at = choices.iter().position(|choice| word.eq_ignore_ascii_case(choice.as_bytes()));
    Ok(at.ok_or(CommandError::Syntax)? == 1)
}

/// The optional last argument. Refuses more than one.
#[inline]
pub(crate) fn optional<'a>(rest: &[&'a [u8]]) -> Result<Option<&'a [u8]>, CommandError> {
    if rest.len() > 1 { Err(CommandError::Syntax) } else { Ok(rest.first().copied()) }
}

/// Whether the optional last argument is given. Refuses any other argument than `word`.
pub(crate) fn has_flag(rest: &[&[u8]], word: &str) -> Result<bool, CommandError> {
    let is_valid: bool = optional(rest)?.is_none_or(|given| given.eq_ignore_ascii_case(word.as_bytes()));
    if is_valid { Ok(!rest.is_empty()) } else { Err(CommandError::Syntax) }
}

/// The LIMIT option of SINTERCARD and ZINTERCARD, or 0.
pub(crate) fn limit(options: &[&[u8]]) -> Result<usize, CommandError> {
    options.chunks(2).try_fold(0, |_, option| match option {
        [word, number] if word.eq_ignore_ascii_case(b"LIMIT") => {
            at_least(0, number, "LIMIT can't be negative")
        }
        _ => Err(CommandError::Syntax),
    })
}
