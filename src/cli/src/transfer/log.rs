//! Parses a log of Redis commands, which is the content of an append-only file or a replication stream.

use super::{Command, number};
use bytes::{Buf, BytesMut};
use std::fmt;

/// The longest line that precedes a command or an argument, or that holds an annotation.
const LINE_BYTES_MAX: usize = 1 << 10;
/// The longest argument. Redis's default limit is 512 MiB.
const ARGUMENT_BYTES_MAX: u64 = 4 << 30;

/// The log is malformed in the command that begins at this byte offset.
#[derive(Debug, PartialEq, Eq)]
pub struct Malformed(pub u64);

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "there is no valid command at byte {}", self.0)
    }
}

/// An incremental parser. It allocates memory only for bytes that it has received.
#[derive(Default)]
pub struct Log {
    input: BytesMut,
    /// The number of bytes that have been removed from `input`.
    parsed: u64,
    /// The offset at which the current command begins.
    command_start: u64,
    /// The offset behind the last command or transaction that was returned.
    completed: u64,
    /// The arguments of the current command so far, and the number of arguments that are still to come.
    command: Command,
    missing: u64,
    /// The commands since `MULTI`.
    transaction: Option<Vec<Command>>,
}

impl Log {
    /// Appends the next bytes of the log.
    pub fn extend(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// The number of bytes that belong to the commands that [`Log::next_unit`] has returned.
    pub fn completed(&self) -> u64 {
        self.completed
    }

    /// The number of bytes that have been appended.
    pub fn received(&self) -> u64 {
        self.parsed + self.input.len() as u64
    }

    /// Returns the next command, or all commands of the next transaction without its `MULTI` and `EXEC`. Names are in
    /// upper case. Returns `None` if more input is needed.
    pub fn next_unit(&mut self) -> Result<Option<Vec<Command>>, Malformed> {
        while let Some(mut command) = self.next_command()? {
            command[0].make_ascii_uppercase();
            let unit = match (&command[0][..], &mut self.transaction) {
                (b"MULTI", transaction) => {
                    transaction.get_or_insert_default();
                    continue;
                }
                (b"EXEC", transaction) => transaction.take().unwrap_or_default(),
                (_, Some(commands)) => {
                    commands.push(command);
                    continue;
                }
                (_, None) => vec![command],
            };
            self.completed = self.parsed;
            return Ok(Some(unit));
        }
        Ok(None)
    }

    fn next_command(&mut self) -> Result<Option<Command>, Malformed> {
        loop {
            if self.missing == 0 {
                self.command_start = self.parsed;
            }
            let malformed = Malformed(self.command_start);
            let Some(&kind) = self.input.first() else { return Ok(None) };
            if !matches!((kind, self.missing), (b'*' | b'#', 0) | (b'$', 1..)) {
                return Err(malformed);
            }
            let Some(end) = self.input.iter().take(LINE_BYTES_MAX).position(|&byte| byte == b'\n') else {
                return if self.input.len() < LINE_BYTES_MAX { Ok(None) } else { Err(malformed) };
            };
            match (kind, self.input[1..end].strip_suffix(b"\r").and_then(number)) {
                // An annotation, such as a timestamp.
                (b'#', _) => {
                    self.advance(end + 1);
                    if self.transaction.is_none() {
                        self.completed = self.parsed;
                    }
                }
                (b'*', Some(count @ 1..)) => {
                    self.missing = count;
                    self.advance(end + 1);
                }
                (b'$', Some(len @ ..=ARGUMENT_BYTES_MAX)) => {
                    let Some(rest) = self.input[end + 1..].get(..len as usize + 2) else { return Ok(None) };
                    self.command.push(rest.strip_suffix(b"\r\n").ok_or(malformed)?.to_vec());
                    self.advance(end + 1 + len as usize + 2);
                    self.missing -= 1;
                    if self.missing == 0 {
                        return Ok(Some(std::mem::take(&mut self.command)));
                    }
                }
                _ => return Err(malformed),
            }
        }
    }

    fn advance(&mut self, bytes: usize) {
        self.input.advance(bytes);
        self.parsed += bytes as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::words;

    #[test]
    fn only_complete_commands_and_transactions_are_returned() {
        let first = "#TS:1\r\n*2\r\n$3\r\ndel\r\n$2\r\n\r\n\r\n";
        let second = "*1\r\n$5\r\nMULTI\r\n*1\r\n$1\r\nA\r\n*2\r\n$1\r\nB\r\n$0\r\n\r\n*1\r\n$4\r\nexec\r\n";
        let (mut log, mut units) = (Log::default(), Vec::new());
        for byte in first.bytes().chain(second.bytes()) {
            log.extend(&[byte]);
            if let Some(unit) = log.next_unit().unwrap() {
                assert_eq!(log.completed(), log.received());
                units.push((unit, log.completed() as usize));
            }
        }
        let transaction = (vec![words("A"), words("B ")], first.len() + second.len());
        assert_eq!(units, [(vec![words("DEL \r\n")], first.len()), transaction]);
    }

    #[test]
    fn malformed_input_is_refused_with_its_offset() {
        let long = format!("*{}", "1".repeat(LINE_BYTES_MAX));
        for bad in [
            "\0",
            "*0\r\n",
            "*-1\r\n",
            "*\n",
            "*1\r\n$1\r\nabc",
            "*1\r\n*1\r\n",
            "*1\r\n$9999999999\r\n",
            &long,
        ] {
            let mut log = Log::default();
            log.extend(format!("*1\r\n$1\r\nA\r\n{bad}").as_bytes());
            assert!(log.next_unit().unwrap().is_some());
            assert_eq!(log.next_unit(), Err(Malformed(11)), "{bad:?}");
        }
    }
}
