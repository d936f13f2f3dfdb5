//! Prints output that a command may refresh.

use ringdove_server::terminal;
use std::io::{self, Write};

/// Writes `text` to standard output. If it `replaces` earlier output, a terminal is cleared first. Returns false if the reader has
/// closed the pipe.
pub fn show(text: &str, replaces: bool) -> io::Result<bool> {
    let mut out = io::stdout().lock();
    let home: &str = if replaces && terminal::moves_cursor(&out) { "\x1b[H\x1b[J" } else { "" };
    match out.write_all([home, text].concat().as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        written => written.map(|()| true),
    }
}

/// The columns and the rows of the terminal on standard output, if there is one that can be cleared.
pub fn size() -> Option<(usize, usize)> {
    let size =
        rustix::termios::tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_col > 0 && size.ws_row > 0)?;
    terminal::moves_cursor(&io::stdout()).then_some((size.ws_col.into(), size.ws_row.into()))
}
