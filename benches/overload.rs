//! Offers three nodes 1, 2 and 10 times the load that they can serve.
//!
//! Each case starts a cluster, and measures its rate with clients that wait for their replies. The same connections then send on
//! a schedule, whether or not replies arrive. The load rises without a pause, so each step inherits the unanswered commands of the
//! step before. The benchmark fails on any error, and on any change of the partition table.
//!
//! Run with `cargo bench --bench overload`. Further arguments select the cases that have all these words, as in
//! `-- set large disk 4-threads`. `--seconds=N` sets the length of a step.

use ringdove_testkit::bench::servers::cpu_us;
use ringdove_testkit::bench::{Failure, results};
use ringdove_testkit::cluster::{Cluster, Fault};
use ringdove_testkit::resp::{Resp, encode};
use ringdove_testkit::usage;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

const NODES: usize = 3;
const CONNECTIONS: usize = 96;
/// The offered loads, as multiples of the best rate so far.
const FACTORS: [u32; 3] = [1, 2, 10];
/// The numbers of unanswered batches per connection with which the best rate is sought.
const WINDOWS: [usize; 2] = [1, 4];
const STEP: Duration = Duration::from_secs(2);
const FILL_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two visits to all connections. Visiting them in turn costs less than a wakeup for each reply.
const SWEEP_PAUSE: Duration = Duration::from_millis(2);
/// The most that a visit reads from a connection.
const READ_BYTES: usize = 512 << 10;
/// The quiet client's pause between a reply and its next command.
const QUIET_PAUSE: Duration = Duration::from_millis(2);

#[derive(Clone, Copy)]
struct Size {
    name: &'static str,
    value_bytes: usize,
    keys_per_connection: usize,
    /// The number of commands that a connection sends together.
    batch: usize,
}

const SIZES: [Size; 2] = [
    Size { name: "small", value_bytes: 100, keys_per_connection: 256, batch: 32 },
    Size { name: "large", value_bytes: 100_000, keys_per_connection: 4, batch: 1 },
];

#[derive(Clone, Copy)]
enum Command {
    Get,
    Set,
}

impl Command {
    fn encode(self, key: &str, value: &str) -> Vec<u8> {
        match self {
            Command::Get => encode(&["GET", key]),
            Command::Set => encode(&["SET", key, value]),
        }
    }
}

/// The bytes that the connections send and expect. All commands have one length and one reply, so the generator does no work for
/// a single command.
struct Traffic {
    /// One command for each key. A connection begins at its own keys, and wraps around at the end.
    commands: Vec<u8>,
    command_bytes: usize,
    /// Enough copies of the reply to compare a whole read that begins anywhere in the first copy.
    replies: Vec<u8>,
    reply_bytes: usize,
}

impl Traffic {
    fn new(command: Command, size: Size) -> Traffic {
        let value = "v".repeat(size.value_bytes);
        let keys = 0..CONNECTIONS * size.keys_per_connection;
        let commands: Vec<Vec<u8>> =
            keys.map(|key| command.encode(&format!("key:{key:08}"), &value)).collect();
        let reply = match command {
            Command::Get => format!("${}\r\n{value}\r\n", value.len()),
            Command::Set => "+OK\r\n".to_owned(),
        };
        Traffic {
            commands: commands.concat(),
            command_bytes: commands[0].len(),
            replies: reply.repeat(READ_BYTES / reply.len() + 2).into_bytes(),
            reply_bytes: reply.len(),
        }
    }
}

/// Error replies and broken connections.
#[derive(Default)]
struct Errors {
    count: usize,
    first: Option<String>,
}

impl Errors {
    fn add(&mut self, error: impl ToString) {
        self.count += 1;
        self.first.get_or_insert_with(|| error.to_string());
    }
}

/// Counts the replies of one connection.
#[derive(Default)]
struct Replies {
    /// The bytes of all successful replies, of which the last may be incomplete.
    bytes: usize,
    failed: usize,
    /// The beginning of an error reply.
    error: Vec<u8>,
}

impl Replies {
    fn scan(&mut self, mut input: &[u8], traffic: &Traffic, errors: &mut Errors) -> io::Result<()> {
        while !input.is_empty() {
            let offset = self.bytes % traffic.reply_bytes;
            if !self.error.is_empty() || (offset == 0 && input[0] == b'-') {
                io::BufRead::read_until(&mut input, b'\n', &mut self.error)?;
                if self.error.ends_with(b"\n") {
                    errors.add(String::from_utf8_lossy(&self.error[1..]).trim_end());
                    self.failed += 1;
                    self.error.clear();
                }
                continue;
            }
            // Unless the whole input is as expected, advance by one reply.
            let lengths = [input.len(), input.len().min(traffic.reply_bytes - offset)];
            let is_expected = |&length: &usize| traffic.replies[offset..].starts_with(&input[..length]);
            let length =
                lengths.into_iter().find(is_expected).ok_or_else(|| io::Error::other("a wrong reply"))?;
            self.bytes += length;
            input = &input[length..];
        }
        Ok(())
    }
}

/// When the connections may send.
#[derive(Clone, Copy)]
enum Pace {
    /// Each connection keeps at most this many batches unanswered, and sends at most this many commands in all.
    Closed { window: usize, commands: usize },
    /// All connections together send this many commands per second, as far as their sockets accept the commands.
    Open { rate: f64 },
}

struct Connection {
    stream: TcpStream,
    /// The position in [`Traffic::commands`] of the first command.
    start: usize,
    /// The number of commands that should have been sent. The initial fractions of a batch stagger the connections.
    due: f64,
    sent_bytes: usize,
    replies: Replies,
}

impl Connection {
    fn receive(&mut self, buffer: &mut [u8], traffic: &Traffic, errors: &mut Errors) -> io::Result<()> {
        match self.stream.read(buffer) {
            Ok(0) => Err(io::Error::other("the node has closed a connection")),
            Ok(length) => self.replies.scan(&buffer[..length], traffic, errors),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Sends the whole batches that are due, until the socket is full.
    fn send(&mut self, traffic: &Traffic, batch: usize) -> io::Result<()> {
        let due_bytes = self.due as usize / batch * batch * traffic.command_bytes;
        while self.sent_bytes < due_bytes {
            let rest = &traffic.commands[(self.start + self.sent_bytes) % traffic.commands.len()..];
            match self.stream.write(&rest[..rest.len().min(due_bytes - self.sent_bytes)]) {
                Ok(length) => self.sent_bytes += length,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Drives all loaded connections from one thread.
struct Generator {
    connections: Vec<Connection>,
    traffic: Traffic,
    batch: usize,
    /// The number of successful replies.
    completed: usize,
    errors: Errors,
}

impl Generator {
    fn connect(nodes: &[SocketAddr], command: Command, size: Size) -> io::Result<Generator> {
        let traffic = Traffic::new(command, size);
        let connect = |index: usize| {
            let stream = TcpStream::connect(nodes[index % nodes.len()])?;
            stream.set_nodelay(true)?;
            stream.set_nonblocking(true)?;
            // With the system's megabytes, the generator would spend much of a step filling its own sockets.
            socket2::SockRef::from(&stream).set_send_buffer_size(128 << 10)?;
            let start = index * size.keys_per_connection * traffic.command_bytes;
            let due = (index * size.batch) as f64 / CONNECTIONS as f64;
            Ok(Connection { stream, start, due, sent_bytes: 0, replies: Replies::default() })
        };
        let connections = (0..CONNECTIONS).map(connect).collect::<io::Result<_>>()?;
        Ok(Generator { connections, traffic, batch: size.batch, completed: 0, errors: Errors::default() })
    }

    /// Sends and receives until `is_done`, and returns the successful replies per second.
    fn run(&mut self, pace: Pace, is_done: impl Fn(&Generator) -> bool) -> f64 {
        let mut buffer = vec![0; READ_BYTES];
        let (start, before) = (Instant::now(), self.completed);
        let mut previous = start;
        while !is_done(self) {
            thread::sleep(SWEEP_PAUSE);
            let passed = previous.elapsed();
            previous += passed;
            self.sweep(pace, passed, &mut buffer);
        }
        (self.completed - before) as f64 / start.elapsed().as_secs_f64()
    }

    /// Visits each connection, and drops the broken ones.
    fn sweep(&mut self, pace: Pace, passed: Duration, buffer: &mut [u8]) {
        let (traffic, batch) = (&self.traffic, self.batch);
        self.connections.retain_mut(|connection| {
            let before = connection.replies.bytes / traffic.reply_bytes;
            let received = connection.receive(buffer, traffic, &mut self.errors);
            let completed = connection.replies.bytes / traffic.reply_bytes;
            self.completed += completed - before;
            connection.due = match pace {
                Pace::Closed { window, commands } => {
                    let batches = (completed + connection.replies.failed) / batch + window;
                    commands.min(batches * batch) as f64 + connection.due % batch as f64
                }
                Pace::Open { rate } => connection.due + rate * passed.as_secs_f64() / CONNECTIONS as f64,
            };
            let outcome = received.and_then(|()| connection.send(traffic, batch));
            outcome.map_err(|error| self.errors.add(error)).is_ok()
        });
    }
}

/// Writes each key once.
fn fill(nodes: &[SocketAddr], size: Size) -> Result<(), Failure> {
    let mut generator = Generator::connect(nodes, Command::Set, size)?;
    let (start, keys) = (Instant::now(), CONNECTIONS * size.keys_per_connection);
    generator.run(Pace::Closed { window: 1, commands: size.keys_per_connection }, |generator| {
        generator.completed == keys || generator.errors.count > 0 || start.elapsed() > FILL_TIMEOUT
    });
    if generator.completed < keys {
        let reason = generator.errors.first.as_deref().unwrap_or("the time is up");
        return Err(format!("{} of {keys} keys were written: {reason}", generator.completed).into());
    }
    Ok(())
}

/// Sends one small command at a time, to keys of all nodes. Returns the sorted latencies and the errors.
fn quiet_client(client: &mut Resp, command: Command, length: Duration) -> (Vec<Duration>, Vec<String>) {
    let (start, mut latencies, mut errors) = (Instant::now(), Vec::new(), Vec::new());
    while latencies.is_empty() || start.elapsed() < length {
        let request = command.encode(&format!("quiet:{}", rand::random::<u8>()), "v");
        let sent = Instant::now();
        let reply = client.send(&request).and_then(|()| client.reply());
        latencies.push(sent.elapsed());
        match reply {
            Ok(reply) => errors.extend(reply.error().map(str::to_owned)),
            Err(error) => {
                errors.push(error.to_string());
                break;
            }
        }
        thread::sleep(QUIET_PAUSE);
    }
    latencies.sort();
    (latencies, errors)
}

/// The measurements at one pace.
struct Step {
    rate: f64,
    errors: Errors,
    table_changes: u64,
    /// The quiet client's latencies, sorted.
    latencies: Vec<Duration>,
    peak_bytes: u64,
    /// The CPU time of this program, as a share of one core.
    own_cpu: f64,
}

impl Step {
    const HEADING: &str = "\
| Case                       | Load     | Completed/s | Of best | Errors | Table changes | Quiet commands | p50 ms | p99 ms | Max ms | Peak MiB | Own CPU |
|---|---|---|---|---|---|---|---|---|---|---|---|";

    fn print(&self, case: &str, load: &str, best: f64) {
        let Step { rate, table_changes, .. } = self;
        let count = self.latencies.len();
        let [p50, p99, max] = [50, 99, 100]
            .map(|percent| self.latencies[(count * percent).div_ceil(100) - 1].as_secs_f64() * 1e3);
        println!(
            "| {case:26} | {load:8} | {rate:11.0} | {:5.0} % | {:6} | {table_changes:13} | {count:14} | {p50:6.1} | {p99:6.1} | {max:6.1} | {:8} | {:5.0} % |",
            rate / best * 100.0,
            self.errors.count,
            self.peak_bytes >> 20,
            self.own_cpu * 100.0,
        );
    }
}

/// A cluster and its clients.
struct Trial {
    cluster: Cluster,
    generator: Generator,
    quiet: Resp,
    command: Command,
    table_version: u64,
}

impl Trial {
    fn start(case: &Case) -> Result<Trial, Failure> {
        let flags = ["--threads", case.threads];
        let cluster = if case.has_directories {
            Cluster::with_directories(NODES, &flags, Fault::Kill)
        } else {
            Cluster::with_flags(NODES, &flags)
        };
        let table_version = cluster.steady_table_version();
        fill(&cluster.resp(), case.size)?;
        let generator = Generator::connect(&cluster.resp(), case.command, case.size)?;
        Ok(Trial { quiet: cluster.connect(0), cluster, generator, command: case.command, table_version })
    }

    /// Lets the queues adapt to the pace, and then measures for `length`. The load continues until the quiet client has its last
    /// reply, and the nodes have reported their tables.
    fn step(&mut self, pace: Pace, length: Duration) -> Result<Step, Failure> {
        let Trial { cluster, generator, quiet, command, table_version } = self;
        cluster.nodes.iter().try_for_each(|node| usage::reset_peak(node.pid()))?;
        let (start, cpu_before_us) = (Instant::now(), cpu_us("self"));
        generator.run(pace, |_| start.elapsed() > length / 5);
        let (rate, ((latencies, quiet_errors), version)) = thread::scope(|scope| {
            let observer = scope.spawn(|| (quiet_client(quiet, *command, length), cluster.table_version()));
            (generator.run(pace, |_| observer.is_finished()), observer.join().expect("no panic"))
        });
        let own_cpu = (cpu_us("self") - cpu_before_us) / start.elapsed().as_micros() as f64;

        let mut errors = std::mem::take(&mut generator.errors);
        quiet_errors.iter().for_each(|error| errors.add(format!("the quiet client: {error}")));
        let version = version.map_err(|error| errors.add(error)).unwrap_or(*table_version);
        let table_changes = version.abs_diff(std::mem::replace(table_version, version));
        let mut peak_bytes = 0;
        for node in &cluster.nodes {
            peak_bytes = usage::peak_bytes(node.pid())?.max(peak_bytes);
        }
        Ok(Step { rate, errors, table_changes, latencies, peak_bytes, own_cpu })
    }
}

struct Case {
    name: String,
    command: Command,
    size: Size,
    has_directories: bool,
    threads: &'static str,
}

fn cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for (verb, command) in [("get", Command::Get), ("set", Command::Set)] {
        for size in SIZES {
            for (storage, has_directories) in [("memory", false), ("disk", true)] {
                for (threading, threads) in [("1-thread", "1"), ("4-threads", "4")] {
                    let name = format!("{verb} {} {storage} {threading}", size.name);
                    cases.push(Case { name, command, size, has_directories, threads });
                }
            }
        }
    }
    cases
}

/// Measures a case, prints its rows, and returns its faults.
fn measure(case: &Case, length: Duration) -> Result<Vec<String>, Failure> {
    let mut trial = Trial::start(case)?;
    let best = |steps: &[(String, Step)]| steps.iter().map(|(_, step)| step.rate).fold(0.0, f64::max);
    let mut steps = Vec::new();
    for window in WINDOWS {
        let step = trial.step(Pace::Closed { window, commands: usize::MAX }, length / 2)?;
        steps.push((format!("{} deep", window * case.size.batch), step));
    }
    for factor in FACTORS {
        let step = trial.step(Pace::Open { rate: best(&steps) * f64::from(factor) }, length)?;
        steps.push((format!("{factor}x"), step));
    }
    let mut faults = Vec::new();
    for (load, step) in &steps {
        step.print(&case.name, load, best(&steps));
        faults.extend(step.errors.first.iter().map(|error| format!("{load}: {error}")));
        if step.table_changes > 0 {
            faults.push(format!("{load}: the partition table has changed"));
        }
    }
    Ok(faults)
}

fn bench() -> Result<(), Failure> {
    let (flags, words): (Vec<String>, Vec<String>) =
        std::env::args().skip(1).partition(|word| word.starts_with('-'));
    let length = match flags.iter().find_map(|flag| flag.strip_prefix("--seconds=")) {
        Some(seconds) => Duration::try_from_secs_f64(seconds.parse()?)?,
        None => STEP,
    };
    let mut cases = cases();
    cases.retain(|case| words.iter().all(|word| case.name.contains(word)));
    if cases.is_empty() {
        println!("no case has the words {words:?}");
        return Ok(());
    }
    println!("{}", Step::HEADING);
    let mut faults = Vec::new();
    for case in &cases {
        let found = measure(case, length).unwrap_or_else(|error| vec![error.to_string()]);
        faults.extend(found.iter().map(|fault| format!("{}, {fault}", case.name)));
    }
    if faults.is_empty() { Ok(()) } else { Err(faults.join("\n").into()) }
}

fn main() {
    results::run("overload", bench);
}
