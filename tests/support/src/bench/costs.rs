//! Measures how the CPU time of commands grows with the size of their values, for `benches/command_costs.rs`.
//!
//! The cases are in `benches/command_costs.txt`, whose first lines explain the notation.

use super::Failure;
use crate::cluster::Cluster;
use crate::http;
use crate::redis_server::RedisServer;
use crate::resp::{Resp, encode};
use ringdove_commands::command::{self, Route};
use ringdove_core::key_spec::KeySpec;
use ringdove_core::resp::Reply;
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

/// How many times larger the large values are.
pub const SCALE: usize = 100;
/// A command grows too much if its growth exceeds the expected one by this factor.
const TOLERANCE: f64 = 3.0;
/// The number of pipelines of each case. The cheapest counts, because noise only adds time.
const ROUNDS: usize = 4;
/// A pipeline has as many commands as take this CPU time. A slower command runs only once.
const PIPELINE_US: f64 = 30_000.0;
/// The command that ends a pipeline, and the end of its reply.
const END: (&[u8], &[u8]) = (b"ECHO end-of-pipeline\r\n", b"\r\nend-of-pipeline\r\n");

/// Reads the file of cases.
pub fn file() -> std::io::Result<String> {
    std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../benches/command_costs.txt"))
}

/// A line of the file of cases.
pub struct Case<'a> {
    /// The names of the values that the case needs.
    pub values: &'a str,
    /// The commands, in order.
    steps: Vec<&'a str>,
    /// The index of the measured step.
    measured: usize,
    /// The note after `#`.
    note: &'a str,
}

impl<'a> Case<'a> {
    /// Parses the file of cases.
    pub fn all(text: &'a str) -> Vec<Case<'a>> {
        let (mut cases, mut values) = (Vec::new(), "");
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if line.starts_with('[') {
                values = line.trim_matches(['[', ']']);
                continue;
            }
            let (line, note) = line.split_once(" # ").unwrap_or((line, ""));
            let measured = line.split("; ").position(|step| step.starts_with('!')).unwrap_or(0);
            let steps = line.split("; ").map(|step| step.trim_start_matches('!')).collect();
            cases.push(Case { values, steps, measured, note });
        }
        cases
    }

    /// The measured command.
    pub fn command(&self) -> &'a str {
        self.steps[self.measured]
    }
}

/// The commands of the command table that take a key and are measured by no case.
pub fn commands_without_case(cases: &[Case<'_>]) -> Vec<&'static str> {
    ringdove_families::install();
    let name_of = |case: &Case<'_>| {
        let args: Vec<&[u8]> = case.command().split(' ').map(str::as_bytes).collect();
        command::resolve(&args).ok().map(|spec| spec.name)
    };
    let measured: BTreeSet<&str> = cases.iter().filter_map(name_of).collect();
    let specs = command::all().flat_map(|spec| spec.subcommands.iter().chain([spec]));
    let with_keys = specs.filter(|spec| spec.keys != KeySpec::NONE || matches!(spec.route, Route::Script(_)));
    with_keys.map(|spec| spec.name).filter(|name| !measured.contains(name)).collect()
}

/// The result of a case.
pub struct Costs {
    /// Ringdove's CPU time per command on the small and on the large value, in microseconds.
    pub ringdove_us: [f64; 2],
    /// The same for Valkey; `None` if Valkey lacks the command.
    pub valkey_us: Option<[f64; 2]>,
    /// Whether the case says that the command has to process the whole value.
    is_whole: bool,
}

impl Costs {
    /// The factor by which ringdove's time grows.
    pub fn growth(&self) -> f64 {
        self.ringdove_us[1] / self.ringdove_us[0]
    }

    /// The factor by which Valkey's time grows.
    pub fn valkey_growth(&self) -> Option<f64> {
        self.valkey_us.map(|[small, large]| large / small)
    }

    /// Whether ringdove's time grows much more than Valkey's. The time of a command that Valkey lacks must not grow. A
    /// command on the whole value may grow with the value, however little Valkey's grows.
    pub fn is_excessive(&self) -> bool {
        let least = if self.is_whole { SCALE as f64 } else { 1.0 };
        self.growth() > TOLERANCE * self.valkey_growth().unwrap_or(least).max(least)
    }
}

/// The processes behind a connection.
enum Processes {
    Ringdove(Cluster),
    Valkey(RedisServer),
}

/// A server or a cluster with values of one size.
struct Side {
    processes: Processes,
    address: SocketAddr,
    stream: TcpStream,
    /// The number of elements in each value.
    len: usize,
}

impl Side {
    fn new(processes: Processes, address: SocketAddr, len: usize) -> Result<Side, Failure> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(120)))?;
        Ok(Side { processes, address, stream, len })
    }

    /// Starts two nodes, so that the costs include replication, and connects to the primary of their only partition.
    fn ringdove(len: usize) -> Result<Side, Failure> {
        let cluster = Cluster::with_flags(2, &["--together", "0", "--threads", "1", "--op-timeout", "60s"]);
        let primary = cluster.status().members.into_iter().find(|member| member.primaries > 0);
        let primary =
            cluster.nodes.iter().find(|node| primary.as_ref().is_some_and(|it| it.node == node.node));
        let address = primary.ok_or("the cluster has no primary")?.resp;
        Side::new(Processes::Ringdove(cluster), address, len)
    }

    fn valkey(program: &Path, len: usize) -> Result<Side, Failure> {
        let server = RedisServer::in_directory(program, &std::env::temp_dir(), &[]);
        let address = server.address;
        Side::new(Processes::Valkey(server), address, len)
    }

    /// Sends a pipeline, and reads the replies without parsing them. Returns the first error among the first replies.
    fn send(&mut self, pipeline: &[u8]) -> Result<Option<String>, Failure> {
        self.stream.write_all(&[pipeline, END.0].concat())?;
        let (mut replies, mut chunk) = (Vec::new(), vec![0; 64 << 10]);
        while !replies.ends_with(END.1) {
            match self.stream.read(&mut chunk)? {
                0 => return Err("a server has closed the connection".into()),
                count => replies.extend_from_slice(&chunk[..count]),
            }
        }
        let head = String::from_utf8_lossy(&replies[..replies.len().min(1_024)]);
        let is_error = |line: &&str| matches!(line.as_bytes(), [b'-', b'A'..=b'Z', b'A'..=b'Z', ..]);
        Ok(head.split("\r\n").find(is_error).map(str::to_owned))
    }

    /// Replaces all data by the values with these names.
    fn fill(&mut self, values: &str) -> Result<(), Failure> {
        let mut commands = vec!["FLUSHALL SYNC".to_owned()];
        for name in values.split(' ') {
            commands.extend(commands_that_fill(name, self.len).ok_or(format!("no value is named {name}"))?);
        }
        for part in commands.chunks(200) {
            if let Some(error) = self.send((part.join("\r\n") + "\r\n").as_bytes())? {
                return Err(format!("{:.40}: {error}", part[0]).into());
            }
        }
        Ok(())
    }

    /// Encodes a step for each of `numbers`.
    fn pipeline(&self, step: &str, numbers: Range<usize>) -> Result<Vec<u8>, Failure> {
        let mut bytes = Vec::new();
        if let Some((command, key)) = step.split_once(" DUMP:") {
            let Reply::Bulk(dump) = Resp::connect(self.address)?.call(&["DUMP", key])? else {
                return Err(format!("{key} has no dump").into());
            };
            for number in numbers {
                let command = self.substitute(command, number);
                bytes.extend(encode(
                    &command.split(' ').map(str::as_bytes).chain([&dump[..]]).collect::<Vec<_>>(),
                ));
            }
        } else {
            numbers.for_each(|number| bytes.extend((self.substitute(step, number) + "\r\n").bytes()));
        }
        Ok(bytes)
    }

    /// Replaces `$0` to `$9` by `number` plus that many tenths of the length of the values.
    fn substitute(&self, step: &str, number: usize) -> String {
        let mut parts = step.split('$');
        let first = parts.next().unwrap_or_default().to_owned();
        parts.fold(first, |text, part| match part.chars().next().and_then(|digit| digit.to_digit(10)) {
            Some(tenths) => format!("{text}{}{}", tenths as usize * self.len / 10 + number, &part[1..]),
            None => format!("{text}${part}"),
        })
    }

    /// The CPU time of the threads that still run, in microseconds.
    fn threads_us(&self) -> f64 {
        let pids: Vec<u32> = match &self.processes {
            Processes::Ringdove(cluster) => cluster.nodes.iter().map(|node| node.pid()).collect(),
            Processes::Valkey(server) => vec![server.pid()],
        };
        let threads = pids.iter().flat_map(|pid| std::fs::read_dir(format!("/proc/{pid}/task"))).flatten();
        let stats = threads.flatten().flat_map(|it| std::fs::read_to_string(it.path().join("schedstat")));
        stats.filter_map(|stat| stat.split(' ').next()?.parse::<f64>().ok()).sum::<f64>() / 1e3
    }

    /// Like [`Side::threads_us`], once the threads are idle. The time thus includes deferred work such as freeing memory.
    fn idle_threads_us(&self) -> f64 {
        let mut before_us = self.threads_us();
        for _ in 0..2_000 {
            std::thread::sleep(Duration::from_millis(1));
            let now_us = self.threads_us();
            if (now_us - std::mem::replace(&mut before_us, now_us)).abs() < 30.0 {
                break;
            }
        }
        before_us
    }

    /// The CPU time of ringdove's jobs, in microseconds. The kernel counts threads that have ended only in clock ticks.
    fn jobs_us(&self) -> Result<f64, Failure> {
        let Processes::Ringdove(cluster) = &self.processes else { return Ok(0.0) };
        let mut seconds = 0.0;
        for node in &cluster.nodes {
            let metrics = http::get(node.admin, "/metrics")?.body;
            let name = "ringdove_thread_cpu_seconds_total{thread=\"jobs\"} ";
            let value = metrics.lines().find_map(|line| line.strip_prefix(name));
            seconds += value.ok_or("a node does not report the time of its jobs")?.parse::<f64>()?;
        }
        Ok(seconds * 1e6)
    }

    /// Runs a case for each of `numbers`. Reading the time of jobs is slow, so this is only done if `has_jobs`.
    fn run(&mut self, case: &Case<'_>, numbers: Range<usize>, has_jobs: bool) -> Result<Run, Failure> {
        let mut run = Run { measured_us: 0.0, all_us: 0.0, has_jobs: false };
        let jobs_us = |side: &Side| if has_jobs { side.jobs_us() } else { Ok(0.0) };
        for (index, step) in case.steps.iter().enumerate() {
            let pipeline = self.pipeline(step, numbers.clone())?;
            let is_measured = index == case.measured;
            let before_us: [f64; 2] =
                if is_measured { [jobs_us(self)?, self.idle_threads_us()] } else { [0.0, self.threads_us()] };
            if let Some(error) = self.send(&pipeline)?.filter(|_| case.note != "refused") {
                return Err(format!("{step}: {error}").into());
            }
            if is_measured {
                let (threads_us, in_jobs_us) =
                    (self.idle_threads_us() - before_us[1], jobs_us(self)? - before_us[0]);
                run.measured_us = (threads_us + in_jobs_us) / numbers.len() as f64;
                run.all_us += threads_us + in_jobs_us;
                run.has_jobs = in_jobs_us > 0.0;
            } else {
                run.all_us += self.threads_us() - before_us[1];
            }
        }
        Ok(run)
    }
}

/// The CPU time of one run of a case at one side.
struct Run {
    /// The time of one measured command, in microseconds.
    measured_us: f64,
    /// The time of all steps together, in microseconds.
    all_us: f64,
    /// Whether the measured command has run in a job.
    has_jobs: bool,
}

/// The commands that create a value with `len` elements; `None` if no value has this name.
fn commands_that_fill(name: &str, len: usize) -> Option<Vec<String>> {
    let each = |command: &str, element: fn(usize) -> String| -> Vec<String> {
        let part = |first: usize| (first..(first + 1_000).min(len + 1)).map(element).collect::<String>();
        (1..=len).step_by(1_000).map(|first| format!("{command}{}", part(first))).collect()
    };
    Some(match name {
        "string" => vec![format!("SETRANGE string {} x", 16 * len - 1)],
        // LCS takes quadratic time.
        "text" => vec![format!("SETRANGE text {} x", len / 50), "SET word abcdefgh".to_owned()],
        "sketch" => each("PFADD sketch", |n| format!(" e{n}")),
        "hash" => each("HSET hash", |n| format!(" e{n} {n}")),
        "list" => each("RPUSH list", |n| format!(" e{n}")),
        "set" => each("SADD set", |n| format!(" e{n}")),
        "few" => vec!["SADD few e1 e2 e3".to_owned(), "ZADD zfew 1 e1 2 e2 3 e3".to_owned()],
        "zset" => each("ZADD zset", |n| format!(" {n} e{n}")),
        "names" => each("ZADD names", |n| format!(" 0 e{n}")),
        // The places are about 1 km apart, so a search finds equally many in both sets.
        "places" => each("GEOADD places", |n| format!(" {}e-2 {}e-2 e{n}", n % 1_000, n / 1_000)),
        "keys" => each("MSET", |n| format!(" k{n} {n}")),
        "stream" => {
            let entries = (1..=len).map(|n| format!("XADD stream {n} f v"));
            let groups = ["XGROUP CREATE stream g 0", "XGROUP CREATE stream behind 0"].map(str::to_owned);
            let read = "XREADGROUP GROUP g ann COUNT 1000 STREAMS stream >".to_owned();
            entries.chain(groups).chain(std::iter::repeat_n(read, len.div_ceil(1_000))).collect()
        }
        _ => return None,
    })
}

/// Ringdove and Valkey, each with small and with large values.
pub struct Servers {
    /// Ringdove's sides, and then Valkey's. The small values come first.
    sides: [Side; 4],
    /// The names of the values that the servers hold.
    values: String,
}

impl Servers {
    /// Starts the servers. Their small values will have `len` elements.
    pub fn start(valkey: &Path, len: usize) -> Result<Servers, Failure> {
        let (small, large) = (Side::ringdove(len)?, Side::ringdove(SCALE * len)?);
        let sides = [small, large, Side::valkey(valkey, len)?, Side::valkey(valkey, SCALE * len)?];
        Ok(Servers { sides, values: String::new() })
    }

    /// Measures a case.
    pub fn measure(&mut self, case: &Case<'_>) -> Result<Costs, Failure> {
        if self.values != case.values {
            self.sides.iter_mut().try_for_each(|side| side.fill(case.values))?;
            case.values.clone_into(&mut self.values);
        }
        // All rounds together use at most a tenth of the elements.
        let count_max = (self.sides[0].len / 10 / (ROUNDS + 1)).clamp(1, 100);
        let is_ours = case.note.starts_with("ours") || case.note == "refused";
        let sides = &mut self.sides[..if is_ours { 2 } else { 4 }];
        let first: Vec<Run> =
            sides.iter_mut().map(|side| side.run(case, 1..2, true)).collect::<Result<_, _>>()?;
        let mut us: Vec<f64> = first.iter().map(|run| run.measured_us).collect();
        let slowest_us: f64 = first.iter().map(|run| run.all_us).fold(1.0, f64::max);
        let count = ((PIPELINE_US / slowest_us) as usize).min(count_max);
        if count > 0 {
            us.fill(f64::INFINITY);
            for from in (2..).step_by(count).take(ROUNDS) {
                for ((side, least_us), first) in sides.iter_mut().zip(&mut us).zip(&first) {
                    *least_us =
                        side.run(case, from..from + count, first.has_jobs)?.measured_us.min(*least_us);
                }
            }
        }
        // A case that deleted a value would make the later cases measure nothing. RENAME fails without its key.
        for name in case.values.split(' ').filter(|name| *name != "keys") {
            if let Some(error) = sides[1].send(format!("RENAME {name} {name}\r\n").as_bytes())? {
                return Err(format!("the value {name} is lost: {error}").into());
            }
        }
        let valkey_us = (!is_ours).then(|| [us[2], us[3]]);
        Ok(Costs { ringdove_us: [us[0], us[1]], valkey_us, is_whole: case.note.ends_with("whole") })
    }
}
