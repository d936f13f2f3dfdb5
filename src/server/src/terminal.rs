//! Detects the abilities of a stream's terminal.

use std::env;
use std::io::IsTerminal;

/// Whether escape sequences that move the cursor work on `stream`.
pub fn moves_cursor(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && !is_dumb(env::var("TERM").ok().as_deref())
}

/// True if text on `stream` may be coloured. Setting `NO_COLOR` (<https://no-color.org>) disables colours.
pub fn shows_colours(stream: &impl IsTerminal) -> bool {
    moves_cursor(stream) && env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

fn is_dumb(term: Option<&str>) -> bool {
    matches!(term, Some("dumb"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipe_shows_no_colours() {
        let (reader, _writer) = std::io::pipe().unwrap();
        let file = std::fs::File::from(std::os::fd::OwnedFd::from(reader));
        assert!(!moves_cursor(&file) && !shows_colours(&file));
        assert!(is_dumb(Some("dumb")) && !is_dumb(Some("xterm")) && !is_dumb(None));
    }
}
