//! Counts the work of a test run, which CI compares with the budgets in `tests/budgets.txt`.

use std::fs::OpenOptions;
use std::io::Write;

/// Adds `amount` to a figure, if `RINGDOVE_TALLY` names a file. Each call appends a line with the name and the amount, so
/// several test programs can share the file.
pub fn add(figure: &str, amount: u64) {
    let Some(path) = std::env::var_os("RINGDOVE_TALLY") else { return };
    let line: String = format!("{figure} {amount}\n");
    let file = OpenOptions::new().create(true).append(true).open(path);
    file.and_then(|mut file| file.write_all(line.as_bytes())).expect("RINGDOVE_TALLY names a writable file");
}
