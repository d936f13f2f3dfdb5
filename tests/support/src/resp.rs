//! A minimal Redis client.

use ringdove_core::resp::{Reply, ReplyLimits};
use std::io::{Error, ErrorKind, Read, Result, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Longer than a command may wait inside a node.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// The commands in each pipeline of [`in_batches`].
const BATCH: usize = 500;

/// The number that INCR returns, or that GET finds.
pub fn number(reply: Reply) -> u64 {
    match reply {
        Reply::Integer(number) => number as u64,
        Reply::Bulk(text) => String::from_utf8(text).expect("digits").parse().expect("a number"),
        Reply::Null => 0,
        other => panic!("{other:?}"),
    }
}

/// A connection.
pub struct Resp {
    stream: TcpStream,
    unread: Vec<u8>,
}

impl Resp {
    /// Connects.
    pub fn connect(address: SocketAddr) -> Result<Resp> {
        let stream = TcpStream::connect_timeout(&address, Duration::from_secs(5))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        stream.set_write_timeout(Some(READ_TIMEOUT))?;
        Ok(Resp { stream, unread: Vec::new() })
    }

    /// Sets the time limit for a reply.
    pub fn set_timeout(&mut self, timeout: Duration) -> Result<()> {
        self.stream.set_read_timeout(Some(timeout))
    }

    /// Sends bytes as they are.
    pub fn send(&mut self, bytes: &[u8]) -> Result<()> {
        self.stream.write_all(bytes)
    }

    /// The next reply; an error of kind `UnexpectedEof` when the node closed.
    pub fn reply(&mut self) -> Result<Reply> {
        let (reply, taken) = self.peek()?;
        self.unread.drain(..taken);
        Ok(reply)
    }

    /// The next reply, as it was sent.
    pub fn reply_bytes(&mut self) -> Result<Vec<u8>> {
        let (_, taken) = self.peek()?;
        Ok(self.unread.drain(..taken).collect())
    }

    /// Reads until a reply is complete. Returns it and its length.
    fn peek(&mut self) -> Result<(Reply, usize)> {
        loop {
            match Reply::parse(&self.unread, &ReplyLimits::default()) {
                Ok(Some(found)) => return Ok(found),
                Ok(None) => {}
                Err(error) => return Err(Error::new(ErrorKind::InvalidData, error)),
            }
            // Each attempt parses from the start, so the reads grow with the reply.
            let mut chunk: Vec<u8> = vec![0; self.unread.len().clamp(16 << 10, 1 << 20)];
            match self.stream.read(&mut chunk)? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                count => self.unread.extend_from_slice(&chunk[..count]),
            }
        }
    }

    /// Runs one command.
    pub fn call<A: AsRef<[u8]>>(&mut self, command: &[A]) -> Result<Reply> {
        self.send(&encode(command))?;
        self.reply()
    }

    /// Runs a command whose arguments are separated by spaces.
    pub fn words(&mut self, command: &str) -> Result<Reply> {
        self.call(&command.split(' ').collect::<Vec<_>>())
    }

    /// Runs commands in one pipeline.
    pub fn pipeline(&mut self, commands: &[Vec<Vec<u8>>]) -> Result<Vec<Reply>> {
        let mut writer = self.stream.try_clone()?;
        let bytes: Vec<u8> = commands.iter().flat_map(|command| encode(command)).collect();
        // Write on a separate thread. Otherwise both sides could block, each waiting for the other to read.
        let written = std::thread::spawn(move || writer.write_all(&bytes));
        let replies = commands.iter().map(|_| self.reply()).collect::<Result<Vec<_>>>();
        written.join().expect("the writer doesn't panic")?;
        replies
    }
}

/// Runs the `command` of each item at `node` in pipelines, and passes each reply to `take`.
///
/// # Errors
/// If the connection fails.
pub fn in_batches<T>(
    node: SocketAddr,
    items: &[T],
    command: impl Fn(&T) -> Vec<String>,
    mut take: impl FnMut(&T, Reply),
) -> std::result::Result<(), String> {
    let failed = |error: Error| format!("{node}: {error}");
    let mut resp = Resp::connect(node).map_err(failed)?;
    for batch in items.chunks(BATCH) {
        let encoded = |item: &T| command(item).into_iter().map(String::into_bytes).collect();
        let replies = resp.pipeline(&batch.iter().map(encoded).collect::<Vec<_>>()).map_err(failed)?;
        batch.iter().zip(replies).for_each(|(item, reply)| take(item, reply));
    }
    Ok(())
}

/// A command as an array of strings.
pub fn encode<A: AsRef<[u8]>>(command: &[A]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", command.len()).into_bytes();
    for argument in command {
        let argument = argument.as_ref();
        bytes.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
        bytes.extend_from_slice(argument);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}
