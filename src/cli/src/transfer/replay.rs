//! Converts the commands of a log into changes that the cluster can apply.
//!
//! A key is either an exact copy or absent. If the cluster cannot follow a write to a key, the key is deleted and
//! recorded as [skipped](Skipped). It stays skipped until the source deletes or replaces it, and so does every key that
//! is computed from it.

use super::rewrite::rewrite;
use super::scratch::Scratch;
use super::skipped::{Reason, Skipped};
use super::snapshot::HIGH_DATABASES;
use super::target::Capabilities;
use super::value::{Decoded, OVERSIZED};
use super::{Command, borrowed, command, now_ms, number, shown};
use crate::Failure;
use ringdove_client::Error;
use ringdove_commands::command::{Route, resolve};
use ringdove_core::database::DATABASES;
use ringdove_core::key_spec::Access;

/// A change to the data.
#[derive(Debug, PartialEq, Eq)]
pub enum Change {
    /// A canonical command on keys of this database.
    Write(u16, Command),
    /// Removes all keys of a database.
    Flush(u16),
    /// Exchanges the keys of two databases.
    Swap([u16; 2]),
    /// A subcommand of `FUNCTION`, whose name is in upper case.
    Function(Command),
}

/// A key that a command names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operand {
    pub database: u64,
    pub key: Vec<u8>,
    pub is_written: bool,
}

/// The keys of a command in `database`, in the order of the arguments. Returns `None` unless the command is known and
/// works on keys.
pub fn operands(database: u64, command: &Command) -> Option<Vec<Operand>> {
    let args = borrowed(command);
    let spec =
        resolve(&args).ok().filter(|spec| !matches!(spec.route, Route::Session(_) | Route::Script(_)))?;
    let operand = |(key, access): (&[u8], Access)| Operand {
        database,
        key: key.to_vec(),
        is_written: access == Access::Write,
    };
    let mut operands: Vec<Operand> = spec.accesses(&args).map(operand).collect();
    match args[..] {
        [b"MOVE", key, to] => {
            operands.push(Operand { database: number(to)?, key: key.to_vec(), is_written: true })
        }
        [b"COPY", _, _, ref options @ ..] => {
            if let Some(at) = options.iter().rposition(|option| option.eq_ignore_ascii_case(b"DB")) {
                operands.get_mut(1)?.database = number(options.get(at + 1)?)?;
            }
        }
        _ => {}
    }
    (!operands.is_empty()).then_some(operands)
}

/// Returns the number of a database if the cluster has that database.
pub fn supported(database: u64) -> Option<u16> {
    u16::try_from(database).ok().filter(|&number| number < DATABASES)
}

/// The state that the commands of a log share.
pub struct Replay {
    /// The selected database.
    pub database: u64,
    pub skipped: Skipped,
    pub capabilities: Capabilities,
}

impl Replay {
    /// Appends the changes that a command of the log causes. The name of the command must be in upper case.
    pub fn translate(&mut self, mut command: Command, changes: &mut Vec<Change>) -> Result<(), Failure> {
        let name = shown(&command[0]);
        let invalid =
            || Failure(format!("the command {name} has arguments that ringdove does not understand"));
        match (&command[0][..], &command[1..]) {
            (b"SELECT", [database]) => self.database = number(database).ok_or_else(invalid)?,
            (b"FLUSHALL", _) => {
                self.skipped.flush(None);
                changes.extend((0..DATABASES).map(Change::Flush));
            }
            (b"FLUSHDB", _) => {
                self.skipped.flush(Some(self.database));
                changes.extend(supported(self.database).map(Change::Flush));
            }
            (b"SWAPDB", [one, other]) => {
                let databases = [number(one).ok_or_else(invalid)?, number(other).ok_or_else(invalid)?];
                let [Some(one), Some(other)] = databases.map(supported) else {
                    return Err(Failure("SWAPDB with a database above 15 cannot be applied".to_owned()));
                };
                self.skipped.swap(databases);
                changes.extend((one != other).then_some(Change::Swap([one, other])));
            }
            (b"FUNCTION", [_, ..]) => {
                command[1].make_ascii_uppercase();
                changes.push(Change::Function(command));
            }
            // A script may have written any key, so its effects cannot even be skipped.
            (b"EVAL" | b"EVALSHA" | b"FCALL", _) => {
                return Err(Failure(
                    "the source records whole scripts instead of their effects, which cannot be applied. Redis 5 and \
                     later record the effects unless lua-replicate-commands is off"
                        .to_owned(),
                ));
            }
            _ => {
                for command in rewrite(command, now_ms()).ok_or_else(invalid)? {
                    self.write(command, changes);
                }
            }
        }
        Ok(())
    }

    fn write(&mut self, command: Command, changes: &mut Vec<Change>) {
        let Some(operands) = operands(self.database, &command) else {
            let reason: Reason = format!("writes by the unsupported command {}", shown(&command[0])).into();
            // The first argument is a key, except in the commands of the search module, which name an index.
            let names_index = command[0].starts_with(b"FT.") || command[0].starts_with(b"_FT.");
            match command.get(1).filter(|_| !names_index) {
                Some(key) => self.skip(self.database, key, reason, changes),
                None => self.skipped.add_other(reason),
            }
            return;
        };
        let keeps_expiry = command.get(3).is_some_and(|option| option == b"KEEPTTL");
        if matches!(&command[0][..], b"DEL" | b"RESTORE") || (command[0] == b"SET" && !keeps_expiry) {
            self.skipped.remove(self.database, &command[1]);
        }
        let is_storable = |operand: &Operand| self.can_store(operand.database, &operand.key);
        if command[0] == b"DEL" && !operands.iter().all(is_storable) {
            return;
        }
        if let Err(reason) = self.try_write(command, &operands, changes) {
            for operand in operands.iter().filter(|operand| operand.is_written) {
                self.skip(operand.database, &operand.key, reason.clone(), changes);
            }
        }
    }

    fn try_write(
        &self,
        command: Command,
        operands: &[Operand],
        changes: &mut Vec<Change>,
    ) -> Result<(), Reason> {
        let database = supported(self.database).ok_or(HIGH_DATABASES)?;
        for operand in operands {
            supported(operand.database).ok_or(HIGH_DATABASES)?;
            if self.skipped.has(operand.database, &operand.key) {
                return Err("keys that were changed together with a skipped key".into());
            }
        }
        if command[0] == b"RESTORE" {
            let decoded = Decoded::new(&command[1], &command[3], number(&command[2]).unwrap_or(0))?;
            decoded.check(self.capabilities)?;
            changes.extend(decoded.commands().map(|command| Change::Write(database, command)));
            return Ok(());
        }
        if command.iter().any(|arg| arg.len() > self.capabilities.safe_bytes()) {
            let tried = Scratch::new(self.capabilities.limits).run(database, &command);
            if tried.is_err_and(|text| matches!(Error::of_reply(&text), Error::TooLarge(_))) {
                return Err(OVERSIZED.into());
            }
        }
        changes.push(Change::Write(database, command));
        Ok(())
    }

    fn can_store(&self, database: u64, key: &[u8]) -> bool {
        supported(database).is_some() && key.len() <= self.capabilities.limits.key_bytes_max as usize
    }

    fn skip(&mut self, database: u64, key: &[u8], reason: Reason, changes: &mut Vec<Change>) {
        if self.can_store(database, key) && !self.skipped.has(database, key) {
            changes.push(Change::Write(database as u16, command!["DEL", key]));
        }
        self.skipped.add_key(database, key, reason);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::{text, words};
    use ringdove_store::record::Limits;

    #[test]
    fn a_key_stays_skipped_until_the_source_replaces_it() {
        let limits = Limits { key_bytes_max: 10, value_bytes_max: 20 };
        let capabilities = Capabilities { limits, is_upgraded: true };
        let mut replay = Replay { database: 0, skipped: Skipped::default(), capabilities };
        for (command, expected) in [
            ("RPUSH list 12345678901", "0 RPUSH list 12345678901"),
            ("SADD set 12345678901", "0 DEL set"),
            ("SADD set short", ""),
            ("SUNIONSTORE union set other", "0 DEL union"),
            ("SET union new", "0 SET union new"),
            ("SET 12345678901 v", ""),
            ("ARSET array 0 x", "0 DEL array"),
            ("SWAPDB 0 1", "Swap([0, 1])"),
            ("SADD set short", "0 SADD set short"),
            ("MOVE set 16", "0 DEL set"),
            ("SELECT 16", ""),
            ("COPY set copy DB 2", "2 DEL copy"),
            ("SELECT 1", ""),
            ("PEXPIREAT array 5", ""),
            ("DEL array 12345678901", "1 DEL array"),
        ] {
            let mut changes = Vec::new();
            replay.translate(words(command), &mut changes).unwrap();
            let describe = |change: &Change| match change {
                Change::Write(database, command) => format!("{database} {}", text(command)),
                other => format!("{other:?}"),
            };
            assert_eq!(changes.iter().map(describe).collect::<String>(), expected, "{command}");
        }
        let keys = "`set` in database 0, `set` in database 1, `copy` in database 2, `set` in database 16";
        assert!(replay.skipped.describe().ends_with(keys), "{}", replay.skipped.describe());
        replay.translate(words("FLUSHALL"), &mut Vec::new()).unwrap();
        assert!(replay.skipped.is_empty());
    }
}
