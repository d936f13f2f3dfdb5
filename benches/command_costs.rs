//! Runs every command that takes a key beside Valkey, and compares their CPU times.
//!
//! - `everyday` runs the commands on values of 100 elements, and lists them by their ratio to Valkey. It needs a release build.
//! - `growth` runs the commands on a small value and on one that is a hundred times as large. It compares the factors by which the
//!   time grows, so its result is also valid for a development build. It fails if a command grows more than three times as much as in
//!   Valkey.
//!
//! Run both with `cargo bench --bench command_costs`, or one with `-- everyday`. The benchmark needs Linux, and `valkey-server` on
//! the `PATH`. Add `zset LPOS` to select cases by their values or commands, and a number to change the number of elements.

use ringdove_testkit::bench::costs::growth::SCALE;
use ringdove_testkit::bench::costs::{self, Case, commands_without_case, everyday, growth};
use ringdove_testkit::bench::{Failure, results};
use ringdove_testkit::tools;
use serde_json::json;
use std::path::Path;

const EVERYDAY_LEN: usize = 100;
const GROWTH_LEN: usize = 5_000;

/// Prints the commands in the order of their ratios, and returns the cases that have failed.
fn compare_everyday(valkey: &Path, cases: &[&Case<'_>], len: usize) -> Result<Vec<String>, Failure> {
    let (mut servers, mut failures) = (everyday::Servers::start(valkey, len)?, Vec::new());
    let mut rows: Vec<(f64, [f64; 2], &str)> = Vec::new();
    for case in cases.iter().filter(|case| !case.is_ours()) {
        match servers.measure(case) {
            Ok(us) => rows.push((us[0] / us[1], us, case.command())),
            Err(error) => failures.push(format!("{}: {error}", case.command())),
        }
    }
    rows.sort_by(|one, other| other.0.total_cmp(&one.0));
    println!(
        "CPU time per command with {len} elements\n\n| command | ringdove | Valkey | ratio |\n|---|---|---|---|"
    );
    for (ratio, [ours, theirs], command) in &rows {
        println!("| `{command}` | {ours:.2} µs | {theirs:.2} µs | {ratio:.2} |");
    }
    let mean: f64 = (rows.iter().map(|row| row.0.ln()).sum::<f64>() / rows.len() as f64).exp();
    println!("\ngeometric mean of {} ratios: {mean:.2}\n", rows.len());
    let kept = rows.iter().map(|(ratio, _, command)| json!({ "command": command, "ratio": ratio }));
    results::keep("everyday", &kept.collect())?;
    Ok(failures)
}

/// Prints the growth of each command, and returns the cases that have failed.
fn compare_growth(valkey: &Path, cases: &[&Case<'_>], len: usize) -> Result<Vec<String>, Failure> {
    let (mut servers, mut failures) = (growth::Servers::start(valkey, len)?, Vec::new());
    println!("CPU time per command with {len} and {} elements\n", SCALE * len);
    println!("| command | small | large | growth | Valkey's growth |\n|---|---|---|---|---|");
    for case in cases {
        let costs = match servers.measure(case) {
            Ok(costs) => costs,
            Err(error) => {
                failures.push(format!("{}: {error}", case.command()));
                continue;
            }
        };
        let ([small_us, large_us], command) = (costs.ringdove_us, case.command());
        let valkey = costs.valkey_growth().map_or(String::new(), |growth| format!("{growth:.1}"));
        let mark = if costs.is_excessive() { "**" } else { "" };
        let growth = format!("{mark}{:.1}{mark}", costs.growth());
        println!("| `{command}` | {small_us:.0} µs | {large_us:.0} µs | {growth} | {valkey} |");
        failures.extend(costs.is_excessive().then(|| format!("{command}: its time grows too much")));
    }
    Ok(failures)
}

fn bench() -> Result<(), Failure> {
    let file = costs::file()?;
    let cases = Case::all(&file);
    let missing = commands_without_case(&cases);
    if !missing.is_empty() {
        return Err(format!("add cases of these commands to command_costs.txt: {missing:?}").into());
    }
    let Some(valkey) = tools::find_optional(&["valkey-server"]) else { return Ok(()) };
    let mut names: Vec<String> = std::env::args().skip(1).filter(|word| !word.starts_with('-')).collect();
    let parts: Vec<String> =
        names.extract_if(.., |word| matches!(&word[..], "everyday" | "growth")).collect();
    let len: Option<usize> = names.iter().find_map(|word| word.parse().ok());
    names.retain(|word| word.parse::<usize>().is_err());
    let is_selected = |case: &&Case<'_>| {
        let mut own = case.values.split(' ').chain(case.command().split(' ').take(1));
        names.is_empty() || own.any(|word| names.iter().any(|name| name == word))
    };
    let (cases, mut failures): (Vec<&Case<'_>>, Vec<String>) =
        (cases.iter().filter(is_selected).collect(), Vec::new());
    if parts != ["growth"] {
        failures.extend(compare_everyday(&valkey, &cases, len.unwrap_or(EVERYDAY_LEN))?);
    }
    if parts != ["everyday"] {
        failures.extend(compare_growth(&valkey, &cases, len.unwrap_or(GROWTH_LEN))?);
    }
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n").into()) }
}

fn main() {
    results::run("command_costs", bench);
}
