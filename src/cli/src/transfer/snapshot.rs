//! Loads an RDB file into a cluster. The file is read twice: once to check all of it, and once to write its keys.

use super::skipped::Skipped;
use super::target::{Capabilities, Sink, has_keys};
use super::value::Decoded;
use super::{command, now_ms};
use crate::Failure;
use crate::backup::with_retries;
use crate::progress::Progress;
use ringdove_client::Client;
use ringdove_core::database::DATABASES;
use ringdove_core::ids::MapId;
use ringdove_store::rdb;
use ringdove_store::rdb::file::{FileError, FileReader, NamedMap, Part};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

pub const HIGH_DATABASES: &str = "keys in databases above 15";

/// A summary of a file that has been checked.
#[derive(Default)]
pub struct Contents {
    /// The number of keys that will be loaded.
    pub keys: u64,
    /// The source code of each function library.
    pub libraries: Vec<Vec<u8>>,
    pub skipped: Skipped,
    /// The database that is selected where the replication stream continues after this snapshot.
    pub stream_database: u64,
    databases: BTreeSet<u64>,
    /// The named maps, by their database numbers in the file.
    maps: BTreeMap<u64, NamedMap>,
}

/// The progress of a load.
#[derive(Default)]
pub struct Loaded {
    /// The number of keys that the cluster has acknowledged.
    pub keys: u64,
    /// How many of the keys had already expired.
    pub expired: u64,
}

/// The map of the cluster that receives a database of the file.
#[derive(Clone, Copy)]
pub struct Destination {
    map: MapId,
    /// True if the map has a default time to live, which has to be removed from keys that should not expire.
    expires: bool,
}

impl Contents {
    /// Reads a whole file, and adds the data that the cluster cannot store to `skipped`.
    pub fn check(
        input: impl Read,
        capabilities: Capabilities,
        skipped: Skipped,
    ) -> Result<Contents, FileError> {
        let (mut reader, mut progress) = (FileReader::new(input)?, Progress::new());
        let mut contents = Contents { skipped, ..Contents::default() };
        while let Some(part) = reader.next_part()? {
            contents.add(part, capabilities);
            progress.state(|| format!("checked {} keys", contents.keys));
        }
        progress.clear();
        contents.stream_database = reader.stream_database;
        Ok(contents)
    }

    fn add(&mut self, part: Part, capabilities: Capabilities) {
        match part {
            Part::Entry(entry) => {
                let has_map = entry.database < DATABASES.into() || self.maps.contains_key(&entry.database);
                let checked = match has_map {
                    true => Decoded::new(&entry.key, &rdb::seal(&entry.value), 0)
                        .and_then(|decoded| decoded.check(capabilities)),
                    false => Err(HIGH_DATABASES.into()),
                };
                match checked {
                    Ok(()) => {
                        self.keys += 1;
                        self.databases.insert(entry.database);
                    }
                    Err(reason) => self.skipped.add_key(entry.database, &entry.key, reason),
                }
            }
            Part::Map(map) => drop(self.maps.insert(map.database.into(), map)),
            Part::Library(code) if capabilities.is_upgraded => self.libraries.push(code),
            Part::Library(_) => self.skipped.add_other("function libraries".into()),
            Part::Unsupported { database, key, what } => self.skipped.add_key(database, &key, what.into()),
            Part::Other(what) => self.skipped.add_other(what.into()),
        }
    }

    /// Fails if there is data that the cluster cannot store. `origin` names the file or the server.
    pub fn require_all(&self, origin: &str, capabilities: Capabilities) -> Result<(), Failure> {
        if self.skipped.is_empty() {
            return Ok(());
        }
        let upgrade = match capabilities.is_upgraded {
            true => "",
            false => " Streams and function libraries can be used once all nodes have been upgraded.",
        };
        Err(Failure(format!(
            "{origin} contains data that the cluster cannot store: {}.{upgrade} Nothing was written. To load the \
             rest, add --skip-unsupported",
            self.skipped.describe()
        )))
    }

    /// Finds the map for each database of the file, and creates named maps with their defaults. Fails if one of the
    /// maps has keys, unless `allows_keys` is set.
    pub async fn destinations(
        &self,
        client: &Client,
        allows_keys: bool,
    ) -> Result<BTreeMap<u64, Destination>, Failure> {
        let mut destinations = BTreeMap::new();
        for &number in &self.databases {
            let destination = match self.maps.get(&number) {
                Some(NamedMap { definition, .. }) => {
                    let open = async || client.open_map(&definition.name, definition.defaults).await;
                    Destination { map: with_retries(open).await?, expires: definition.defaults.ttl_ms != 0 }
                }
                None => Destination { map: MapId::of_database(number as u16), expires: false },
            };
            match has_keys(client, destination.map).await? {
                None => {
                    return Err(Failure(format!(
                        "database {number} can be used once all nodes have been upgraded"
                    )));
                }
                Some(true) if !allows_keys => {
                    return Err(Failure(
                        "the cluster has keys already. To load the data anyway, replacing keys of the same name, \
                         add --over"
                            .to_owned(),
                    ));
                }
                Some(_) => destinations.insert(number, destination),
            };
        }
        Ok(destinations)
    }

    /// Writes the keys of the file that was checked.
    pub async fn load(
        &self,
        input: impl Read,
        destinations: &BTreeMap<u64, Destination>,
        sink: &mut impl Sink,
        loaded: &mut Loaded,
    ) -> Result<(), Failure> {
        let changed = || Failure("the file has changed".to_owned());
        let (mut reader, mut progress, mut queued_keys) = (FileReader::new(input)?, Progress::new(), 0);
        while let Some(part) = reader.next_part()? {
            let Part::Entry(entry) = part else { continue };
            if self.skipped.has(entry.database, &entry.key) {
                continue;
            }
            let Destination { map, expires } = *destinations.get(&entry.database).ok_or_else(changed)?;
            let dump = rdb::seal(&entry.value);
            let decoded = Decoded::new(&entry.key, &dump, entry.expire_at_ms).map_err(|_| changed())?;
            let persist = (expires && entry.expire_at_ms == 0).then(|| command!["PERSIST", entry.key]);
            for command in decoded.commands().chain(persist) {
                sink.write(map, command).await?;
                if sink.target().queued() == 0 {
                    loaded.keys = queued_keys;
                }
            }
            queued_keys += 1;
            loaded.expired += u64::from(entry.expire_at_ms != 0 && entry.expire_at_ms <= now_ms());
            progress.state(|| {
                format!(
                    "loaded {} of {} keys, {} %",
                    loaded.keys,
                    self.keys,
                    loaded.keys * 100 / self.keys.max(1)
                )
            });
        }
        sink.target().flush().await?;
        loaded.keys = queued_keys;
        progress.clear();
        Ok(())
    }
}
