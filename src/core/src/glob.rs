//! Glob patterns of KEYS, SCAN and CONFIG GET.

/// Whether `text` matches `pattern`: `*`, `?`, `[abc]`, `[^a-z]`, and `\` to match the next byte
/// literally. Compares bytes, not characters. The time is bounded by the product of the lengths.
///
/// ```
/// use ringdove_core::glob::glob_matches;
/// assert!(glob_matches(b"user:[0-9]*", b"user:42"));
/// ```
pub fn glob_matches(pattern: &[u8], text: &[u8]) -> bool {
    glob(pattern, text)
}

/// Like [`glob_matches`], but case-insensitive.
pub fn glob_matches_any_case(pattern: &[u8], text: &[u8]) -> bool {
    glob(&pattern.to_ascii_lowercase(), &text.to_ascii_lowercase())
}

fn glob(pattern: &[u8], text: &[u8]) -> bool {
    let (mut p, mut t) = (0, 0);
    // Where to continue when a literal doesn't match: after the last star, one byte further in the
    // text. An earlier star never has to match more, as the last star can match those bytes
    // instead.
    let mut retry: Option<(usize, usize)> = None;
    loop {
        if pattern.get(p) == Some(&b'*') {
            p += 1;
            retry = Some((p, t));
            continue;
        }
        match (p < pattern.len(), text.get(t)) {
            (false, None) => return true,
            (true, Some(&byte)) => {
                let (matches, next) = one(&pattern[p..], byte);
                if matches {
                    p += next;
                    t += 1;
                    continue;
                }
            }
            // Only stars match an empty text, and the code above has skipped them.
            (true, None) => return false,
            (false, Some(_)) => {}
        }
        match retry {
            Some((after_star, from)) if from < text.len() => {
                retry = Some((after_star, from + 1));
                (p, t) = (after_star, from + 1);
            }
            _ => return false,
        }
    }
}

/// Matches one byte against the first element of `pattern`. Also returns the length of that
/// element.
fn one(pattern: &[u8], byte: u8) -> (bool, usize) {
    match pattern {
        [b'?', ..] => (true, 1),
        [b'[', rest @ ..] => {
            let (matches, length) = class(rest, byte);
            (matches, length + 1)
        }
        [b'\\', escaped, ..] => (*escaped == byte, 2),
        [literal, ..] => (*literal == byte, 1),
        [] => (false, 0),
    }
}

/// Matches one byte against a class, whose `[` is already consumed. Also returns the length up to
/// its `]`. A class without an end extends to the end of the pattern.
fn class(pattern: &[u8], byte: u8) -> (bool, usize) {
    let negated = pattern.first() == Some(&b'^');
    let mut at = usize::from(negated);
    let mut found = false;
    loop {
        match &pattern[at..] {
            [] => break,
            [b']', ..] => {
                at += 1;
                break;
            }
            [b'\\', escaped, ..] => {
                found |= *escaped == byte;
                at += 2;
            }
            [low, b'-', high, ..] => {
                found |= (*low.min(high)..=*low.max(high)).contains(&byte);
                at += 3;
            }
            [literal, ..] => {
                found |= *literal == byte;
                at += 1;
            }
        }
    }
    (found != negated, at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns() {
        for (pattern, text, expected) in [
            ("*", "", true),
            ("", "", true),
            ("", "a", false),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h*llo", "heeello", true),
            ("h[ae]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-c]llo", "hbllo", true),
            ("h[c-a]llo", "hbllo", true),
            ("a\\*c", "a*c", true),
            ("a\\*c", "abc", false),
            ("*a*b*c", "xxaxxbxxc", true),
            ("*a*b*c", "xxaxxbxx", false),
            ("a[", "a", false),
            ("a[b", "ab", true),
            ("a\\", "a\\", true),
            ("[\\]]", "]", true),
            ("a*a*a*a*a*a*a*a*b", "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", false),
            ("user:*:x", "user:1:y:x", true),
        ] {
            assert_eq!(glob_matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
        }
        assert!(glob_matches_any_case(b"MAX*", b"maxmemory"));
    }
}
