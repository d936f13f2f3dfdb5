//! Numbered keys that are written before a fault and read after it.

use crate::resp::Resp;
use ringdove_core::ids::{PARTITION_COUNT_DEFAULT, Slot};
use ringdove_core::resp::Reply;
use ringdove_server::admin_http::PartitionsStatus;
use std::net::SocketAddr;

/// Commands in one pipeline.
const BATCH: usize = 256;
/// Number of attempts for a refused write. Each waits for up to `--op-timeout`.
const ATTEMPTS: usize = 5;

/// The partition of a key.
pub fn partition(key: &str) -> usize {
    usize::from(Slot::of(key.as_bytes()).partition(PARTITION_COUNT_DEFAULT).0)
}

/// Keys that all have a value of the same length.
#[derive(Clone, Copy, Debug)]
pub struct Keys {
    pub count: usize,
    pub value_bytes: usize,
}

/// The replies of a node to reads of all keys.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// The number of keys whose value is right.
    pub right: usize,
    /// The indexes of the keys that are missing or have a wrong value.
    pub missing: Vec<usize>,
    /// The indexes of the keys whose read failed. `reason` holds the last error.
    pub refused: Vec<usize>,
    pub reason: String,
}

impl Keys {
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
        let command = |number: usize| {
            let mut command = vec![b"SET".to_vec(), Keys::name(number).into_bytes()];
            command.push(self.value(number).into_bytes());
            command.extend(options.iter().map(|option| option.as_bytes().to_vec()));
            command
        };
        let mut left: Vec<usize> = (0..self.count).collect();
        let mut reason = String::new();
        for _ in 0..ATTEMPTS {
            let mut refused = Vec::new();
            Keys::each(node, &left, command, |number, reply| {
                if !matches!(reply, Reply::Simple(_)) {
                    refused.push(number);
                    reason = format!("SET of key {number}: {reply:?}");
                }
                Ok(())
            })?;
            if refused.is_empty() {
                return Ok(());
            }
            left = refused;
        }
        Err(reason)
    }

    /// Reads the keys with these numbers at one node.
    ///
    /// # Errors
    /// If the connection breaks.
    pub fn read(&self, node: SocketAddr, numbers: &[usize]) -> Result<Found, String> {
        let mut found = Found::default();
        let command = |number| vec![b"GET".to_vec(), Keys::name(number).into_bytes()];
        Keys::each(node, numbers, command, |number, reply| {
            match reply {
                Reply::Bulk(value) if value == self.value(number).as_bytes() => found.right += 1,
                Reply::Null | Reply::Bulk(_) => found.missing.push(number),
                other => {
                    found.refused.push(number);
                    found.reason = format!("{other:?}");
                }
            }
            Ok(())
        })?;
        Ok(found)
    }

    fn each(
        node: SocketAddr,
        numbers: &[usize],
        command: impl Fn(usize) -> Vec<Vec<u8>>,
        mut take: impl FnMut(usize, Reply) -> Result<(), String>,
    ) -> Result<(), String> {
        let failed = |error: std::io::Error| format!("{node}: {error}");
        let mut resp = Resp::connect(node).map_err(failed)?;
        for batch in numbers.chunks(BATCH) {
            let commands: Vec<_> = batch.iter().map(|&number| command(number)).collect();
            let replies = resp.pipeline(&commands).map_err(failed)?;
            for (&number, reply) in batch.iter().zip(replies) {
                take(number, reply)?;
            }
        }
        Ok(())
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
        self.0[partition(key)]
    }

    /// How many partitions must still have their keys.
    pub fn count(&self) -> usize {
        self.0.iter().filter(|kept| **kept).count()
    }
}
