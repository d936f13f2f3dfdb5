//! The `ringdove` program.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    ringdove_cli::run()
}
