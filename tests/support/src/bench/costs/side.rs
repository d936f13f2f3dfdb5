//! A server or a cluster on which cases run, and the values that it holds.

use super::Case;
use crate::bench::Failure;
use crate::cluster::Cluster;
use crate::http;
use crate::redis_server::RedisServer;
use crate::resp::{Resp, encode};
use ringdove_commands::command;
use ringdove_core::resp::Reply;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

/// The command that ends a pipeline, and the end of its reply.
const END: (&[u8], &[u8]) = (b"ECHO end-of-pipeline\r\n", b"\r\nend-of-pipeline\r\n");

/// The processes behind a connection.
enum Processes {
    Ringdove(Cluster),
    Valkey(RedisServer),
}

/// A server or a cluster with values of one size.
pub(super) struct Side {
    processes: Processes,
    address: SocketAddr,
    stream: TcpStream,
    /// The number of elements in each value.
    pub len: usize,
    /// The most commands in flight.
    pub depth: usize,
}

/// One repetition of a case.
#[derive(Clone, Copy)]
pub(super) struct Turn<'a> {
    /// The value of `$0`.
    pub number: usize,
    /// The text before each key, which selects a copy of the values.
    pub prefix: &'a str,
}

impl Side {
    fn new(processes: Processes, address: SocketAddr, len: usize) -> Result<Side, Failure> {
        ringdove_families::install();
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(120)))?;
        Ok(Side { processes, address, stream, len, depth: usize::MAX })
    }

    /// Starts two nodes, so that the costs include replication, and connects to the primary of their only partition.
    pub fn replicated(len: usize) -> Result<Side, Failure> {
        let cluster = Cluster::with_flags(2, &["--together", "0", "--threads", "1", "--op-timeout", "60s"]);
        let primary = cluster.status().members.into_iter().find(|member| member.primaries > 0);
        let primary =
            cluster.nodes.iter().find(|node| primary.as_ref().is_some_and(|it| it.node == node.node));
        let address = primary.ok_or("the cluster has no primary")?.resp;
        Side::new(Processes::Ringdove(cluster), address, len)
    }

    /// Starts one node with the default settings.
    pub fn single(len: usize) -> Result<Side, Failure> {
        let cluster = Cluster::with_flags(1, &["--threads", "1", "--partitions", "256"]);
        let address: SocketAddr = cluster.nodes[0].resp;
        Side::new(Processes::Ringdove(cluster), address, len)
    }

    pub fn valkey(program: &Path, len: usize) -> Result<Side, Failure> {
        let server = RedisServer::in_directory(program, &std::env::temp_dir(), &[]);
        let address = server.address;
        Side::new(Processes::Valkey(server), address, len)
    }

    /// Sends a pipeline, and reads the replies without parsing them. Returns the first error among the first replies.
    pub fn send(&mut self, pipeline: &[u8]) -> Result<Option<String>, Failure> {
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

    /// Replaces all data by the values with these names, once for each prefix.
    pub fn fill(&mut self, values: &str, prefixes: &[String]) -> Result<(), Failure> {
        self.send(b"FLUSHALL SYNC\r\n")?;
        for name in values.split(' ') {
            let lines = commands_that_fill(name, self.len).ok_or(format!("no value is named {name}"))?;
            let mut commands: Vec<Vec<u8>> = Vec::new();
            for prefix in prefixes {
                for line in &lines {
                    commands.push(self.encode(line, prefix)?.0);
                }
            }
            for part in commands.chunks(200) {
                if let Some(error) = self.send(&part.concat())? {
                    return Err(format!("{name}: {error}").into());
                }
            }
        }
        Ok(())
    }

    /// Encodes a command with `prefix` before each key. Also returns whether the command has a key.
    fn encode(&self, line: &str, prefix: &str) -> Result<(Vec<u8>, bool), Failure> {
        let mut words: Vec<Vec<u8>> = Vec::new();
        for (index, part) in line.split('"').enumerate() {
            match index % 2 {
                0 => words.extend(part.split_whitespace().map(Vec::from)),
                _ => words.push(part.replace("\\n", "\n").into()),
            }
        }
        if let Some(last) = words.last_mut()
            && let Some(key) = last.strip_prefix(b"DUMP:")
        {
            let key: String = format!("{prefix}{}", String::from_utf8_lossy(key));
            let Reply::Bulk(dump) = Resp::connect(self.address)?.call(&["DUMP", &key])? else {
                return Err(format!("{key} has no dump").into());
            };
            *last = dump.to_vec();
        }
        let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        let keys: Vec<&[u8]> =
            command::resolve(&args).map_or(Vec::new(), |spec| spec.keys.of(&args).collect());
        let prefixed = |word: &[u8]| match keys.iter().any(|key| std::ptr::eq(*key, word)) {
            true => [prefix.as_bytes(), word].concat(),
            false => word.to_vec(),
        };
        let words: Vec<Vec<u8>> = args.iter().map(|word| prefixed(word)).collect();
        Ok((encode(&words.iter().map(Vec::as_slice).collect::<Vec<&[u8]>>()), !keys.is_empty()))
    }

    /// Encodes a step for each turn. A step that only prepares the connection or the server is encoded once.
    fn commands(&self, step: &str, turns: &[Turn<'_>], is_measured: bool) -> Result<Vec<Vec<u8>>, Failure> {
        let mut commands: Vec<Vec<u8>> = Vec::new();
        for turn in turns {
            let (command, has_key) = self.encode(&self.substitute(step, turn.number), turn.prefix)?;
            commands.push(command);
            if !has_key && !is_measured && !step.contains('$') {
                break;
            }
        }
        Ok(commands)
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

    /// Runs a case for each turn. Reading the time of jobs is slow, so this is only done if `has_jobs`.
    pub fn run(&mut self, case: &Case<'_>, turns: &[Turn<'_>], has_jobs: bool) -> Result<Run, Failure> {
        let mut run = Run { measured_us: 0.0, all_us: 0.0, has_jobs: false };
        let jobs_us = |side: &Side| if has_jobs { side.jobs_us() } else { Ok(0.0) };
        for (index, step) in case.steps.iter().enumerate() {
            let is_measured = index == case.measured;
            let commands: Vec<Vec<u8>> = self.commands(step, turns, is_measured)?;
            let before_us: [f64; 2] =
                if is_measured { [jobs_us(self)?, self.idle_threads_us()] } else { [0.0, self.threads_us()] };
            for pipeline in commands.chunks(self.depth) {
                if let Some(error) = self.send(&pipeline.concat())?.filter(|_| case.note != "refused") {
                    return Err(format!("{step}: {error}").into());
                }
            }
            if is_measured {
                let (threads_us, in_jobs_us) =
                    (self.idle_threads_us() - before_us[1], jobs_us(self)? - before_us[0]);
                run.measured_us = (threads_us + in_jobs_us) / turns.len() as f64;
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
pub(super) struct Run {
    /// The time of one measured command, in microseconds.
    pub measured_us: f64,
    /// The time of all steps together, in microseconds.
    pub all_us: f64,
    /// Whether the measured command has run in a job.
    pub has_jobs: bool,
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
        "document" => {
            let members = (1..=len).map(|n| format!("JSON.SET document $.o.e{n} {n}"));
            let start =
                ["$ {}", "$.o {}", "$.l []", "$.b true"].map(|value| format!("JSON.SET document {value}"));
            start
                .into_iter()
                .chain(members)
                .chain(each("JSON.ARRAPPEND document $.l", |n| format!(" [{n}]")))
                .collect()
        }
        "filter" => [
            vec![format!("BF.RESERVE filter 0.01 {}", 4 * len)],
            each("BF.MADD filter", |n| format!(" e{n}")),
        ]
        .concat(),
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
