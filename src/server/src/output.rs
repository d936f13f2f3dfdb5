//! Standard output and standard error for a process that must not wait for their readers.
//!
//! A pipe that is not read, a stopped terminal and some log drivers block the thread that writes. Lines therefore go
//! to a bounded queue, and a separate thread writes them. Lines that don't fit are dropped; a note with their number
//! precedes the next line that fits.
//!
//! `tracing-appender` has such a queue too, but reports dropped lines only to programs that query their number.

use crate::json_lines;
use std::collections::VecDeque;
use std::fmt::Display;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::{Arc, Condvar, LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// The maximum number of bytes that are queued for one stream.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// Time between two attempts to write to a full stream that another process has made non-blocking.
const RETRY_PERIOD: Duration = Duration::from_millis(10);

static STDOUT: LazyLock<Output> = LazyLock::new(|| Output::start(io::stdout()));
static STDERR: LazyLock<Output> = LazyLock::new(|| Output::start(io::stderr()));

/// The queue of standard output.
pub fn stdout() -> &'static Output {
    &STDOUT
}

/// The queue of standard error.
pub fn stderr() -> &'static Output {
    &STDERR
}

/// Waits until both queues are written, but no longer than `timeout`. Call it before the process ends.
pub fn finish(timeout: Duration) {
    let deadline = Instant::now() + timeout;
    // Standard error comes last and gets all the remaining time, because it carries the reason why the process ends.
    for output in [&STDOUT, &STDERR] {
        if let Some(output) = LazyLock::get(output) {
            output.finish(deadline.saturating_duration_since(Instant::now()));
        }
    }
}

/// An output stream and the queue of lines to be written to it.
#[derive(Debug)]
pub struct Output(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    /// Notified when a line is put into the queue, and when all are written.
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    lines: VecDeque<Line>,
    bytes: usize,
    /// The number of lines dropped since the last line that was queued.
    dropped: u64,
    is_writing: bool,
}

#[derive(Debug)]
struct Line {
    text: Vec<u8>,
    dropped_before: u64,
}

impl Output {
    /// Starts the thread that writes to `stream`.
    pub fn start(stream: impl AsFd + Send + 'static) -> Output {
        let shared = Arc::new(Shared::default());
        let queue = shared.clone();
        // If the thread can't start, the queue fills up and lines are dropped. That is no reason to stop the node.
        let _thread = thread::Builder::new().name("output".to_owned()).spawn(move || write(&queue, &stream));
        Output(shared)
    }

    /// Queues a line, or drops it if the queue is full.
    pub fn line(&self, line: impl Display) {
        self.put(formatted("INFO", line));
    }

    /// Like [`line`](Output::line), but never formats the line as JSON. Use this for lines that the parent process
    /// parses.
    pub fn text(&self, line: impl Display) {
        self.put(format!("{line}\n").into_bytes());
    }

    /// Like [`line`](Output::line), but with the level `ERROR` in JSON output.
    pub fn error(&self, line: impl Display) {
        self.put(formatted("ERROR", line));
    }

    /// Queues `text`, which must end with a newline, or drops it if the queue is full.
    fn put(&self, text: Vec<u8>) {
        let mut queue = self.0.lock();
        if queue.bytes + text.len() > QUEUE_BYTES_MAX {
            queue.dropped += 1;
            return;
        }
        queue.bytes += text.len();
        let dropped_before = std::mem::take(&mut queue.dropped);
        queue.lines.push_back(Line { text, dropped_before });
        self.0.changed.notify_all();
    }

    /// Waits until all queued lines are written. Returns false if `timeout` passes first.
    pub fn finish(&self, timeout: Duration) -> bool {
        let is_busy = |queue: &mut Queue| queue.is_writing || !queue.lines.is_empty();
        let waited = self.0.changed.wait_timeout_while(self.0.lock(), timeout, is_busy);
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }
}

/// Used by the log subscriber, which passes one whole line per call.
impl Write for &Output {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.put(text.to_vec());
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the next line.
    fn next(&self) -> Line {
        let mut queue = self.lock();
        queue.is_writing = false;
        loop {
            if let Some(line) = queue.lines.pop_front() {
                queue.bytes -= line.text.len();
                queue.is_writing = true;
                return line;
            }
            self.changed.notify_all();
            queue = self.changed.wait(queue).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

/// A line in the format of the process's output.
fn formatted(level: &str, line: impl Display) -> Vec<u8> {
    let line = match json_lines::are_enabled() {
        true => json_lines::object(level, &line.to_string()),
        false => line.to_string(),
    };
    (line + "\n").into_bytes()
}

/// Writes line by line while the process runs.
fn write(shared: &Shared, stream: &impl AsFd) {
    let mut dropped = 0;
    let mut is_torn = false;
    loop {
        let Line { text, dropped_before } = shared.next();
        dropped += dropped_before;
        let mut note = Vec::new();
        if is_torn {
            note.push(b'\n');
        }
        if dropped > 0 {
            let missing = format!("ringdove: {dropped} lines are missing here, as they could not be written");
            note.extend(formatted("WARN", missing));
        }
        let written = match note.is_empty() {
            true => write_all(stream, &text),
            false => write_all(stream, &[note, text].concat()),
        };
        match written {
            Ok(()) => (dropped, is_torn) = (0, false),
            // The disk is full or the pipe is closed. Keep trying with later lines, because disk space may be freed.
            Err(count) => {
                dropped += 1;
                is_torn |= count > 0;
            }
        }
    }
}

/// Writes all of `text`, or returns how much was written before the stream refused the rest.
fn write_all(stream: &impl AsFd, text: &[u8]) -> Result<(), usize> {
    let mut written = 0;
    while written < text.len() {
        match rustix::io::write(stream, &text[written..]).map_err(io::Error::from) {
            Ok(count) => written += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => thread::sleep(RETRY_PERIOD),
            Err(_) => return Err(written),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::io::{BufRead, BufReader, PipeReader, PipeWriter, Read};

    const LONG: Duration = Duration::from_secs(60);

    /// A completely full pipe.
    fn full_pipe(is_blocking: bool) -> (PipeReader, PipeWriter, usize) {
        let (reader, mut writer) = io::pipe().unwrap();
        rustix::io::ioctl_fionbio(&writer, true).unwrap();
        let mut filled = 0;
        for piece in [4_096, 1] {
            while let Ok(count) = writer.write(&vec![b'.'; piece]) {
                filled += count;
            }
        }
        rustix::io::ioctl_fionbio(&writer, !is_blocking).unwrap();
        (reader, writer, filled)
    }

    #[test]
    fn a_full_pipe_does_not_block_and_dropped_lines_are_reported() {
        for is_blocking in [true, false] {
            let (mut reader, writer, filled) = full_pipe(is_blocking);
            let output = Output::start(writer);
            let long = "x".repeat(999);
            // Write more than the queue holds. If one of these calls blocked, the test would never end.
            let count = 2 * QUEUE_BYTES_MAX / 1_000;
            (0..count).for_each(|number| output.line(format_args!("{number:05}{long}")));
            assert!(!output.finish(Duration::from_millis(1)));
            reader.read_exact(&mut vec![0; filled]).unwrap();
            let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
            let first = lines.next().unwrap();
            assert!(first.starts_with("00000x"), "{first}");
            let marker = "the last";
            let mut known = 1;
            for line in &mut lines {
                if known == 1 {
                    // The first two lines are written, so the queue has space again.
                    output.line(marker);
                }
                assert_ne!(line, marker, "{known} of {count} lines are accounted for");
                // If the writer thread started late, some of the later lines also fitted into the queue.
                known += match line.strip_prefix("ringdove: ") {
                    Some(rest) => rest.split(' ').next().unwrap().parse().unwrap(),
                    None => 1,
                };
                if known == count {
                    break;
                }
            }
            assert_eq!(lines.next().as_deref(), Some(marker));
            assert!(output.finish(LONG));
        }
    }

    #[test]
    fn streams_that_refuse_lines_are_no_reason_to_wait() {
        let (reader, closed) = io::pipe().unwrap();
        drop(reader);
        let full = File::options().write(true).open("/dev/full").unwrap();
        for output in [Output::start(closed), Output::start(full)] {
            (0..10).for_each(|number| output.line(number));
            assert!(output.finish(LONG), "each line was tried");
        }
    }

    #[test]
    fn finish_waits_for_all_queued_lines() {
        let (mut reader, writer) = io::pipe().unwrap();
        let output = Output::start(writer);
        (0..100).for_each(|number| output.line(number));
        assert!(output.finish(LONG));
        let expected: String = (0..100).map(|number| format!("{number}\n")).collect();
        let mut written = vec![0; expected.len()];
        reader.read_exact(&mut written).unwrap();
        assert_eq!(written, expected.as_bytes());
    }
}
