//! A process of Redis or Valkey.

use crate::harness::process::Lines;
use crate::harness::resp::Resp;
use crate::ports::free_port;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// A server that saves no data unless it is asked to. If a test fails, the server's log is printed.
pub struct RedisServer {
    child: Child,
    lines: Lines,
    pub address: SocketAddr,
}

impl RedisServer {
    /// Starts a server with one database.
    pub fn start(program: &Path) -> RedisServer {
        RedisServer::in_directory(program, &std::env::temp_dir(), &["--databases", "1"])
    }

    /// Starts a server, which loads `dump.rdb` from `directory` if that file exists.
    pub fn in_directory(program: &Path, directory: &Path, flags: &[&str]) -> RedisServer {
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let mut command = Command::new(program);
        command.args(["--port", &address.port().to_string(), "--bind", "127.0.0.1", "--save", ""]);
        command.arg("--dir").arg(directory).args(flags);
        let mut child =
            command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().expect("the server starts");
        let lines = Lines::default();
        lines.collect(child.stdout.take().expect("piped"));
        let server = RedisServer { child, lines, address };
        // Only the log proves that this process listens. Another server on the same port would answer a `PING` too.
        server.lines.wait_for("Ready to accept connections");
        server
    }

    pub fn connect(&self) -> Resp {
        Resp::connect(self.address).expect("the server accepts connections")
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- the server at {} ({:?}), its log:", self.address, self.child.try_wait());
            self.lines.all().iter().take(100).for_each(|line| eprintln!("    {line}"));
        }
        let _gone = self.child.kill();
        let _status = self.child.wait();
    }
}
