//! Output handling for subcommands that run nodes. A node's thread must never block on a slow reader of its output, so
//! all output goes through the queues of [`output`], including panic reports and the final error message.

use crate::Outcome;
use ringdove_server::output;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::PanicHookInfo;
use std::process::ExitCode;
use std::time::Duration;

/// Timeout for writing the last lines.
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for writing the report of a panic, after which the process may either exit at once or continue.
const PANIC_TIMEOUT: Duration = Duration::from_millis(100);

/// Runs a subcommand that runs nodes. Panics and errors are reported through the output queues, which are flushed at
/// the end.
pub fn beside_nodes(run: impl FnOnce() -> Outcome) -> Outcome {
    std::panic::set_hook(Box::new(report));
    let _last_lines = LastLines;
    run().or_else(|failure| {
        output::stderr().error(format_args!("ringdove: {failure}"));
        Ok(ExitCode::FAILURE)
    })
}

/// When dropped, waits for the queued lines to be written, also after a panic.
struct LastLines;

impl Drop for LastLines {
    fn drop(&mut self) {
        output::finish(LAST_LINES_TIMEOUT);
    }
}

/// Reports a panic as the standard library's own hook does.
fn report(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let mut text = format!("thread '{}' {panic}", thread.name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text += &format!("\nstack backtrace:\n{backtrace}");
    }
    output::stderr().error(text);
    output::finish(PANIC_TIMEOUT);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn the_report_of_a_panic_leaves_before_the_process_ends() {
        let ended = Command::new(std::env::current_exe().unwrap())
            .args(["--ignored", "--exact", "console::tests::panics"])
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&ended.stderr);
        assert!(!ended.status.success());
        assert!(
            text.contains("panicked at src/cli/src/console.rs") && text.contains("its last words"),
            "{text}"
        );
    }

    #[test]
    #[ignore = "the test above runs it in a process of its own"]
    fn panics() {
        let _unreached = beside_nodes(|| panic!("its last words"));
    }
}
