//! The results file, which has one line for each run of a scenario with a given build. Recorded runs are
//! skipped, so an interrupted invocation can be resumed.

use crate::faults::report::Report;
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::process::Command;

const HEAD: &str = "scenario\trun\tbuild\tresult\tseconds\tfigures\tfaults\n";

/// A line of the file.
#[derive(Clone, Debug, PartialEq)]
pub struct Line {
    pub scenario: String,
    pub run: u32,
    /// The commit that the program was built from.
    pub build: String,
    pub passed: bool,
    pub seconds: f64,
    pub figures: BTreeMap<String, f64>,
    pub faults: String,
}

impl Line {
    /// The line for a report.
    pub fn of(report: &Report, build: &str) -> Line {
        let acknowledged =
            Some(("acknowledged", report.findings.acknowledged as f64)).filter(|it| it.1 > 0.0);
        let figures = report.figures.clone().into_iter().chain(acknowledged);
        Line {
            scenario: report.row.name.to_owned(),
            run: report.run,
            build: build.to_owned(),
            passed: report.breaches.is_empty(),
            seconds: report.took_s,
            figures: figures.map(|(name, value)| (name.to_owned(), value)).collect(),
            faults: report.breaches.join(" | ").replace(['\t', '\n', '\r'], " "),
        }
    }

    fn write(&self) -> String {
        let Line { scenario, run, build, seconds, faults, .. } = self;
        let result = if self.passed { "passed" } else { "FAILED" };
        let figures: Vec<String> =
            self.figures.iter().map(|(name, value)| format!("{name}={value:.1}")).collect();
        format!("{scenario}\t{run}\t{build}\t{result}\t{seconds:.1}\t{}\t{faults}\n", figures.join("; "))
    }

    fn parse(line: &str) -> Option<Line> {
        let fields: Vec<&str> = line.split('\t').collect();
        let [scenario, run, build, result, seconds, figures, faults] = fields[..] else { return None };
        let figures = figures.split("; ").filter_map(|figure| {
            let (name, value) = figure.split_once('=')?;
            Some((name.to_owned(), value.parse().ok()?))
        });
        Some(Line {
            scenario: scenario.to_owned(),
            run: run.parse().ok()?,
            build: build.to_owned(),
            passed: result == "passed",
            seconds: seconds.parse().ok()?,
            figures: figures.collect(),
            faults: faults.to_owned(),
        })
    }
}

/// The results of all invocations.
pub struct Results {
    file: File,
    pub lines: Vec<Line>,
}

impl Results {
    /// Reads the results file, and creates it if it does not exist.
    ///
    /// # Errors
    /// If a file operation fails.
    pub fn open(path: &Path) -> std::io::Result<Results> {
        if let Some(folder) = path.parent() {
            std::fs::create_dir_all(folder)?;
        }
        let mut file = OpenOptions::new().create(true).append(true).open(path)?;
        let text = std::fs::read_to_string(path)?;
        if text.is_empty() {
            file.write_all(HEAD.as_bytes())?;
        }
        Ok(Results { file, lines: text.lines().filter_map(Line::parse).collect() })
    }

    /// Whether a run has a result with this build.
    pub fn has(&self, scenario: &str, run: u32, build: &str) -> bool {
        self.lines.iter().any(|line| line.scenario == scenario && line.run == run && line.build == build)
    }

    /// Adds a result.
    ///
    /// # Errors
    /// If a file operation fails.
    pub fn add(&mut self, line: Line) -> std::io::Result<()> {
        self.file.write_all(line.write().as_bytes())?;
        self.lines.push(line);
        Ok(())
    }

    /// Summarizes the runs of a build as a Markdown table, with one row for each scenario in `names`.
    pub fn table(&self, build: &str, names: &[&str]) -> String {
        let mut text = format!("| scenario | runs | failed | figures, build {build} |\n|---|---|---|---|\n");
        for name in names {
            let of = |line: &&Line| line.scenario == *name && line.build == build;
            let lines: Vec<&Line> = self.lines.iter().filter(of).collect();
            if lines.is_empty() {
                continue;
            }
            let failed = lines.iter().filter(|line| !line.passed).count();
            let mut figures: BTreeMap<&str, (f64, f64)> = BTreeMap::new();
            for (name, value) in lines.iter().flat_map(|line| &line.figures) {
                let (least, most) = figures.entry(name).or_insert((*value, *value));
                (*least, *most) = (least.min(*value), most.max(*value));
            }
            let range = |(name, (least, most)): (&&str, &(f64, f64))| match least == most {
                true => format!("{name} {least:.1}"),
                false => format!("{name} {least:.1} to {most:.1}"),
            };
            let figures: Vec<String> = figures.iter().map(range).collect();
            text += &format!("| {name} | {} | {failed} | {} |\n", lines.len(), figures.join(", "));
        }
        text
    }
}

/// The last commit that changed the program, with a `+` if files of the program have changed since.
pub fn build() -> String {
    let program = ["--", "src", "Cargo.toml", "Cargo.lock"];
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).args(program).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let commit = git(&["log", "-1", "--format=%h"]).filter(|commit| !commit.is_empty());
    let is_changed = git(&["status", "--porcelain"]).is_some_and(|changes| !changes.is_empty());
    commit.unwrap_or("unknown".to_owned()) + if is_changed { "+" } else { "" }
}
