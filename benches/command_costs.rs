//! Runs every command that takes a key on a small value and on one that is a hundred times as large, beside Valkey.
//!
//! The benchmark compares the factors by which the CPU time grows, so its result is also valid for a development build.
//! It fails if a command grows more than three times as much as in Valkey, or has no case in `command_costs.txt`.
//!
//! Run with `cargo bench --bench command_costs`. It needs Linux, and `valkey-server` on the `PATH`. Add `-- zset LPOS` to
//! select cases by their values or commands, and a number to change the 5,000 elements of the small values.

use ringdove_testkit::bench::costs::{self, Case, SCALE, Servers, commands_without_case};
use ringdove_testkit::bench::{Failure, results};
use ringdove_testkit::tools;

const LEN_DEFAULT: usize = 5_000;

fn bench() -> Result<(), Failure> {
    let file = costs::file()?;
    let cases = Case::all(&file);
    let missing = commands_without_case(&cases);
    if !missing.is_empty() {
        return Err(format!("add cases of these commands to command_costs.txt: {missing:?}").into());
    }
    let Some(valkey) = tools::find_optional(&["valkey-server"]) else { return Ok(()) };
    let words: Vec<String> = std::env::args().skip(1).filter(|word| !word.starts_with('-')).collect();
    let len = words.iter().find_map(|word| word.parse().ok()).unwrap_or(LEN_DEFAULT);
    let names: Vec<&String> = words.iter().filter(|word| word.parse::<usize>().is_err()).collect();
    let is_selected = |case: &&Case<'_>| {
        let mut own = case.values.split(' ').chain(case.command().split(' ').take(1));
        names.is_empty() || own.any(|word| names.iter().any(|name| *name == word))
    };
    let (mut servers, mut failures) = (Servers::start(&valkey, len)?, Vec::new());
    println!("CPU time per command with {len} and {} elements\n", SCALE * len);
    println!("| command | small | large | growth | Valkey's growth |\n|---|---|---|---|---|");
    for case in cases.iter().filter(is_selected) {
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
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n").into()) }
}

fn main() {
    results::run("command_costs", bench);
}
