//! `redis.log`.

use crate::harness::Harness;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

static LINES: AtomicUsize = AtomicUsize::new(0);

struct CheckingWriter;

impl io::Write for CheckingWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        assert!(line.len() < 1200 && !line.trim_ascii_end().contains(&b'\n'), "{}", line.escape_ascii());
        LINES.fetch_add(1, Ordering::Relaxed);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn messages_are_single_short_lines_at_a_bounded_rate() {
    let _guard =
        tracing::subscriber::set_default(tracing_subscriber::fmt().with_writer(|| CheckingWriter).finish());
    let body = r"local s = ('x'):rep(5000) for i = 1, 300 do redis.log(redis.LOG_WARNING, 'a\nb', i, s, s) end return 1";
    assert_eq!(Harness::new().eval(body), ":1|");
    // One more line says that messages were dropped.
    assert_eq!(LINES.load(Ordering::Relaxed), 101);
}
