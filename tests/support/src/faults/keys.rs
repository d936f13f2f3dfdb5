//! Numbered keys that are written before a fault and read after it.

use crate::resp::in_batches;
use ringdove_core::ids::{PARTITION_COUNT_DEFAULT, Slot};
use ringdove_core::resp::Reply;
use ringdove_server::admin_http::PartitionsStatus;
use std::net::SocketAddr;

/// Number of attempts for a refused write. Each waits for up to `--op-timeout`.
const ATTEMPTS: usize = 5;

/// The partition of a key.
pub fn partition(key: &str) -> u16 {
    Slot::of(key.as_bytes()).partition(PARTITION_COUNT_DEFAULT).0
}

/// Keys that all have a value of the same length.
#[derive(Clone, Copy, Debug, Default)]
pub struct Keys {
    pub count: usize,
    pub value_bytes: usize,
}

/// The numbers of keys, each with the unwanted reply to its command.
pub type Wrong = Vec<(usize, Reply)>;

impl Keys {
    /// The numbers of all keys.
    pub fn numbers(&self) -> Vec<usize> {
        (0..self.count).collect()
    }

    /// The name of a key.
    pub fn name(number: usize) -> String {
        format!("key:{number}")
    }

    /// The value of a key.
    pub fn value(&self, number: usize) -> String {
        format!("{number:0width$}", width = self.value_bytes)
    }

    /// Writes all keys, appending `options` to each `SET`. Refused writes are retried, because nodes on a
    /// busy machine may lose contact with each other.
    ///
    /// # Errors
    /// If a write is still not acknowledged after the last attempt.
    pub fn write(&self, node: SocketAddr, options: &[&str]) -> Result<(), String> {
        let mut refused = self.write_once(node, &self.numbers(), options)?;
        for _ in 1..ATTEMPTS {
            let numbers: Vec<usize> = refused.iter().map(|(number, _)| *number).collect();
            if !numbers.is_empty() {
                refused = self.write_once(node, &numbers, options)?;
            }
        }
        refused.last().map_or(Ok(()), |(number, reply)| Err(format!("SET of key {number}: {reply:?}")))
    }

    /// Writes the keys with these numbers, and returns the numbers and replies of those that were not acknowledged.
    ///
    /// # Errors
    /// If the connection breaks.
    pub fn write_once(&self, node: SocketAddr, numbers: &[usize], options: &[&str]) -> Result<Wrong, String> {
        let command = |&number: &usize| {
            let command = ["SET".to_owned(), Keys::name(number), self.value(number)].into_iter();
            command.chain(options.iter().map(|&option| option.to_owned())).collect()
        };
        let mut refused = Wrong::new();
        in_batches(node, numbers, command, |&number, reply| {
            refused.extend((!matches!(reply, Reply::Simple(_))).then_some((number, reply)));
        })?;
        Ok(refused)
    }

    /// Reads the keys with these numbers, and returns the numbers and replies of those that did not return their value.
    ///
    /// # Errors
    /// If the connection breaks.
    pub fn read(&self, node: SocketAddr, numbers: &[usize]) -> Result<Wrong, String> {
        let command = |&number: &usize| vec!["GET".to_owned(), Keys::name(number)];
        let mut wrong = Wrong::new();
        in_batches(node, numbers, command, |&number, reply| {
            wrong.extend((reply != Reply::Bulk(self.value(number).into_bytes())).then_some((number, reply)));
        })?;
        Ok(wrong)
    }
}

/// The partitions that have always had a complete replica on a live node, and so must not lose data.
#[derive(Clone, Debug)]
pub struct Kept(Vec<bool>);

impl Default for Kept {
    fn default() -> Kept {
        Kept(vec![true; usize::from(PARTITION_COUNT_DEFAULT)])
    }
}

impl Kept {
    /// Removes the partitions for which `table` lists no complete replica on a node in `alive`.
    pub fn strike(&mut self, table: &PartitionsStatus, alive: &[String]) {
        for (kept, partition) in self.0.iter_mut().zip(&table.partitions) {
            let mut holders = partition.primary.iter().chain(&partition.backups);
            *kept &= holders.any(|holder| alive.contains(holder));
        }
    }

    /// Removes all partitions. Used when no member has survived.
    pub fn strike_all(&mut self) {
        self.0.fill(false);
    }

    /// Whether a key must still have its value.
    pub fn has(&self, key: &str) -> bool {
        self.0[usize::from(partition(key))]
    }

    /// How many partitions must still have their keys.
    pub fn count(&self) -> usize {
        self.0.iter().filter(|kept| **kept).count()
    }
}
