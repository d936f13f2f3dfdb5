//! Guards the two searches in which Luau can take quadratic time without calling the watchdog: a search for plain
//! text, and the repetition of a long set such as `[abc]*`.

use super::Native;
use crate::watchdog::{Cause, Watchdog};
use mlua::{BorrowedBytes, Result};
use std::sync::Arc;

/// The limit for the length of the subject times the length of a repeated set or class.
const SET_COMPARISONS_MAX: u64 = 1 << 33;
/// With more comparisons than this, one step of a match may be long work.
const SHORT_COMPARISONS_MAX: u64 = 1 << 24;

pub(super) fn register(native: &Native<'_>, watchdog: &Arc<Watchdog>) -> Result<()> {
    native.add("is_plain", |_, pattern: BorrowedBytes| {
        Ok(b"^$*+?.([%-".iter().all(|&special| memchr::memchr(special, &pattern).is_none()))
    })?;
    native.add("find_plain", |_, (subject, text, skipped): (BorrowedBytes, BorrowedBytes, usize)| {
        Ok(subject
            .get(skipped..)
            .and_then(|rest| memchr::memmem::find(rest, &text))
            .map(|at| skipped + at + 1))
    })?;
    native.add_with(
        "admit_large_match",
        watchdog,
        |_, watchdog, (subject_bytes, pattern): (u64, BorrowedBytes)| {
            let comparisons = subject_bytes.saturating_mul(longest_repeated_set(&pattern) as u64);
            if comparisons > SET_COMPARISONS_MAX {
                return Err(watchdog.abort(Cause::Pattern));
            }
            if comparisons > SHORT_COMPARISONS_MAX / 4 {
                watchdog.expect_slow_steps();
            }
            if comparisons > SHORT_COMPARISONS_MAX {
                watchdog.admit_long_step()?;
            }
            Ok(())
        },
    )
}

fn longest_repeated_set(pattern: &[u8]) -> usize {
    let (mut at, mut longest) = (0, 0);
    while let Some(rest @ [_, ..]) = pattern.get(at..) {
        at += match rest {
            [b'%', b'b', ..] => 4,
            [b'%', ..] => 2,
            [b'[', ..] => {
                let length = set_length(rest);
                if matches!(rest.get(length), Some(b'*' | b'+')) {
                    longest = longest.max(length);
                }
                length
            }
            [b'*' | b'+', ..] => {
                longest = longest.max("%a".len());
                1
            }
            _ => 1,
        };
    }
    longest
}

/// The length of the set at the start of `pattern`, with its brackets. The first member of a set may be `]`.
fn set_length(pattern: &[u8]) -> usize {
    let mut at = if pattern.starts_with(b"[^") { 2 } else { 1 };
    loop {
        at += if pattern.get(at) == Some(&b'%') { 2 } else { 1 };
        if matches!(pattern.get(at), None | Some(b']')) {
            return at + 1;
        }
    }
}
