//! A process of Redis or Valkey.

use crate::child::Child;
use crate::ports::free_port;
use crate::resp::Resp;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

/// A server that saves no data unless it is asked to.
pub struct RedisServer {
    child: Child,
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
        let child = Child::start(command.arg("--dir").arg(directory).args(flags));
        // Only the log proves that this process listens. Another server on the same port would answer a `PING` too.
        child.lines.wait_for("Ready to accept connections");
        RedisServer { child, address }
    }

    /// The id of the server's process.
    pub fn pid(&self) -> u32 {
        self.child.pid()
    }

    pub fn connect(&self) -> Resp {
        Resp::connect(self.address).expect("the server accepts connections")
    }
}
