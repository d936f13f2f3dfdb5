//! Commands that the target runs as one transaction.

use super::script::Command;

/// Encoded commands. A batch begins and ends in database 0.
#[derive(Default)]
pub struct Batch {
    bytes: Vec<u8>,
    database: u16,
    /// For each command, whether its sender deals with an error.
    may_fail: Vec<bool>,
}

impl Batch {
    pub fn select(&mut self, database: u16) {
        if std::mem::replace(&mut self.database, database) != database {
            self.push(&Command::new("SELECT").number(database));
        }
    }

    /// Adds a command whose failure ends the export. Returns the index of its reply.
    pub fn push(&mut self, command: &Command) -> usize {
        self.add(command, None, false)
    }

    /// Adds a command whose reply the caller examines. Returns the index of that reply.
    pub fn attempt(&mut self, command: &Command, key: Option<&[u8]>) -> usize {
        self.add(command, key, true)
    }

    fn add(&mut self, command: &Command, key: Option<&[u8]>, may_fail: bool) -> usize {
        command.encode(key, &mut self.bytes);
        self.may_fail.push(may_fail);
        self.may_fail.len() - 1
    }

    /// The encoded transaction, and for each of its commands whether that command may fail.
    pub fn finish(mut self) -> (Vec<u8>, Vec<bool>) {
        self.select(0);
        let mut bytes: Vec<u8> = Vec::with_capacity(self.bytes.len() + 256);
        Command::new("MULTI").encode(None, &mut bytes);
        bytes.append(&mut self.bytes);
        Command::new("EXEC").encode(None, &mut bytes);
        (bytes, self.may_fail)
    }
}
