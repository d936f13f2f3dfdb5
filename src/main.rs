//! The `ringdove` program.
#![forbid(unsafe_code)]

mod allocator;

fn main() -> std::process::ExitCode {
    ringdove_cli::run(allocator::start_returning_memory)
}
