//! `ringdove restore`: validates a backup or a Redis dump file, and then loads it into a running cluster.

use super::source::Source;
use super::{functions, needs_upgrade, with_retries};
use crate::client::{Connection, with_client};
use crate::progress::Progress;
use crate::{Failure, Outcome};
use clap::Args;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ringdove_client::{Caller, Client, Error};
use ringdove_core::database::DATABASES;
use ringdove_core::ids::MapId;
use ringdove_core::resp::Reply;
use ringdove_core::text::visible;
use ringdove_server::config::path;
use ringdove_store::EntryKind;
use ringdove_store::rdb::file::{Entry, FileError, FileReader, NamedMap, Part};
use ringdove_store::rdb::{self, DumpError};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::UNIX_EPOCH;

/// Limits on the number of entries in flight, and on their total size.
const IN_FLIGHT_MAX: usize = 256;
const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;
/// Collections larger than this are restored with several commands instead of one `RESTORE`.
const CHUNK_BYTES: usize = 64 << 10;

#[derive(Args)]
pub struct LoadArgs {
    /// The backup file, or a dump.rdb of Redis. Use `-` for standard input. Input from a pipe is first copied to a
    /// temporary file
    #[arg(value_parser = path())]
    file: PathBuf,
    /// Load the file even if the cluster already has keys. Keys and function libraries from the file replace those of
    /// the same name
    #[arg(long)]
    over: bool,
    /// Skip data that ringdove does not support, such as the values of Redis modules
    #[arg(long)]
    skip_unsupported: bool,
}

/// A summary of a file's contents.
#[derive(Default)]
struct Contents {
    keys: u64,
    bytes: u64,
    /// The number of keys in each database.
    databases: BTreeMap<u64, u64>,
    /// The named maps, by their database numbers in the file.
    maps: BTreeMap<u64, NamedMap>,
    /// How many of `keys` are streams that will be loaded.
    streams: u64,
    /// The source code of each function library.
    libraries: Vec<Vec<u8>>,
    /// The number of items of each kind that ringdove does not support.
    others: BTreeMap<&'static str, u64>,
}

/// The numbers of keys and function libraries that have been written.
#[derive(Default)]
struct Loaded {
    keys: u64,
    /// How many of `keys` had already expired. Restoring such a key only deletes any existing key of that name.
    expired: u64,
    libraries: usize,
}

/// A map of the cluster into which entries are restored.
#[derive(Clone, Copy)]
struct Target {
    map: MapId,
    /// True if the map has a default time to live, which has to be removed from keys that should not expire.
    expires: bool,
}

impl LoadArgs {
    fn reader<R: Read>(&self, file: R) -> Result<FileReader<BufReader<R>>, Failure> {
        FileReader::new(BufReader::with_capacity(1 << 20, file)).map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &FileError) -> Failure {
        Failure(format!("{}: {error}", self.shown()))
    }

    fn shown(&self) -> String {
        match self.file == Path::new("-") {
            true => "standard input".to_owned(),
            false => visible(&self.file.to_string_lossy()),
        }
    }

    /// Validates the whole file before anything is loaded, so that a damaged file changes nothing.
    fn check(&self, source: &mut Source) -> Result<Contents, Failure> {
        let (mut reader, mut contents) = (self.reader(source)?, Contents::default());
        while let Some(part) = reader.next_part().map_err(|error| self.failed(&error))? {
            match part {
                Part::Entry(entry) => {
                    contents.keys += 1;
                    contents.streams += u64::from(entry.kind() == Some(EntryKind::Stream));
                    *contents.databases.entry(entry.database).or_default() += 1;
                }
                Part::Map(map) => drop(contents.maps.insert(map.database.into(), map)),
                Part::Library(code) => contents.libraries.push(code),
                Part::Other(what) => *contents.others.entry(what).or_default() += 1,
            }
        }
        contents.bytes = reader.at;
        let unknown = |number: &&u64| **number >= DATABASES.into() && !contents.maps.contains_key(number);
        if let Some(number) = contents.databases.keys().find(unknown) {
            return Err(Failure(format!(
                "{} has keys in database {number}, and ringdove has the databases 0 to {}",
                self.shown(),
                DATABASES - 1
            )));
        }
        if !self.skip_unsupported && !contents.others.is_empty() {
            let others: Vec<String> =
                contents.others.iter().map(|(what, count)| format!("{what} ({count})")).collect();
            return Err(Failure(format!(
                "{} contains data that ringdove does not support: {}. To load the rest, add --skip-unsupported",
                self.shown(),
                others.join(", ")
            )));
        }
        Ok(contents)
    }
}

pub fn load(connection: &Connection, args: &LoadArgs) -> Outcome {
    let mut source = Source::open(&args.file).map_err(|error| args.failed(&error.into()))?;
    let mut contents = args.check(&mut source)?;
    let file = source.rewound().map_err(|error| args.failed(&error.into()))?;
    let mut loaded = Loaded::default();
    with_client(connection, async |client| {
        check_level(&client, args, &mut contents).await?;
        let targets = targets(&client, &contents).await?;
        if !args.over {
            check_empty(&client, &targets).await?;
        }
        loaded.libraries =
            functions::restore(&client, &contents.libraries, args.over, args.skip_unsupported).await?;
        let mut progress = Progress::new();
        let entries = load_entries(&client, args, file, &contents, &targets, &mut loaded, &mut progress);
        entries.await.map_err(|Failure(why)| {
            Failure(format!(
                "{why}. {} of {} keys are loaded; to continue, run the command again with --over",
                loaded.keys, contents.keys
            ))
        })?;
        progress.clear();
        Ok(())
    })?;
    let expired = match loaded.expired {
        0 => String::new(),
        count => format!("; {count} more had expired"),
    };
    eprintln!("ringdove: restored {} keys from {}{expired}", loaded.keys - loaded.expired, args.shown());
    if loaded.libraries > 0 {
        eprintln!("ringdove: restored {} function libraries", loaded.libraries);
    }
    Ok(ExitCode::SUCCESS)
}

/// Refuses or skips streams and functions if the cluster has not reached the level that introduced both.
async fn check_level(client: &Client, args: &LoadArgs, contents: &mut Contents) -> Result<(), Failure> {
    if contents.streams == 0 && contents.libraries.is_empty() {
        return Ok(());
    }
    // An empty part is invalid, so this command changes nothing. A node checks the level before the part.
    let probe = with_retries(async || client.call(MapId(0), &[b"RD.XRESTORE", b"", b""]).await).await;
    if !probe.is_err_and(|error| needs_upgrade(&error)) {
        return Ok(());
    }
    if !args.skip_unsupported {
        return Err(Failure(format!(
            "{} contains streams ({}) and function libraries ({}), which can be used once all nodes have been \
             upgraded. To load the rest, add --skip-unsupported",
            args.shown(),
            contents.streams,
            contents.libraries.len()
        )));
    }
    contents.keys -= std::mem::take(&mut contents.streams);
    contents.libraries.clear();
    Ok(())
}

async fn load_entries(
    client: &Client,
    args: &LoadArgs,
    file: File,
    contents: &Contents,
    targets: &BTreeMap<u64, Target>,
    loaded: &mut Loaded,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let mut reader = args.reader(file)?;
    let (mut in_flight, mut bytes) = (FuturesUnordered::new(), 0);
    while let Some(part) = reader.next_part().map_err(|error| args.failed(&error))? {
        let Part::Entry(entry) = part else { continue };
        if contents.streams == 0 && entry.kind() == Some(EntryKind::Stream) {
            continue;
        }
        let target =
            targets.get(&entry.database).ok_or_else(|| Failure("the file has changed".to_owned()))?;
        let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        loaded.expired += u64::from((1..=now_ms).contains(&entry.expire_at_ms));
        bytes += entry.value.len();
        in_flight.push(restore(client, *target, entry));
        while in_flight.len() >= IN_FLIGHT_MAX || bytes > IN_FLIGHT_BYTES_MAX {
            let Some(done) = in_flight.next().await else { break };
            bytes -= done?;
            loaded.keys += 1;
        }
        progress.state(|| {
            let percent = reader.at * 100 / contents.bytes.max(1);
            format!("{} of {} keys, {percent} %", loaded.keys, contents.keys)
        });
    }
    while let Some(done) = in_flight.next().await {
        done?;
        loaded.keys += 1;
    }
    Ok(())
}

/// Finds the target map for each database of the file. Creates named maps with their defaults.
async fn targets(client: &Client, contents: &Contents) -> Result<BTreeMap<u64, Target>, Failure> {
    let mut targets = BTreeMap::new();
    for &number in contents.databases.keys() {
        let target = match contents.maps.get(&number) {
            Some(NamedMap { definition, .. }) => {
                let open = async || client.open_map(&definition.name, definition.defaults).await;
                Target { map: with_retries(open).await?, expires: definition.defaults.ttl_ms != 0 }
            }
            None => Target { map: MapId::of_database(number as u16), expires: false },
        };
        targets.insert(number, target);
    }
    Ok(targets)
}

async fn check_empty(client: &Client, targets: &BTreeMap<u64, Target>) -> Result<(), Failure> {
    for (number, target) in targets {
        let size =
            with_retries(async || client.call(target.map, &[b"DBSIZE"]).await).await.map_err(|error| {
                match error {
                    Error::UnknownMap => {
                        Failure(format!("database {number} can be used once all nodes have been upgraded"))
                    }
                    other => other.into(),
                }
            })?;
        if size != Reply::Integer(0) {
            return Err(Failure(
                "the cluster has keys already. To load the file anyway, replacing keys of the same name, \
                 add --over"
                    .to_owned(),
            ));
        }
    }
    Ok(())
}

/// Writes one entry. Returns the length of its value in the file.
async fn restore(client: &Client, target: Target, entry: Entry) -> Result<usize, Failure> {
    let (key, len) = (&entry.key[..], entry.value.len());
    let dump = rdb::seal(&entry.value);
    let restored = with_retries(async || {
        if len > CHUNK_BYTES {
            let dumped = rdb::decode(&dump, usize::MAX)
                .map_err(|error: DumpError| Error::Decode(error.to_string()))?;
            if dumped.kind.is_collection() {
                return restore_in_chunks(client, target, &entry, &dumped).await;
            }
        }
        let expire_at_ms = entry.expire_at_ms.to_string();
        client
            .call(target.map, &[b"RESTORE", key, expire_at_ms.as_bytes(), &dump, b"REPLACE", b"ABSTTL"])
            .await?;
        if target.expires && entry.expire_at_ms == 0 {
            client.call(target.map, &[b"PERSIST", key]).await?;
        }
        Ok(())
    });
    restored
        .await
        .map_err(|error| Failure(format!("key {}: {error}", visible(&String::from_utf8_lossy(key)))))?;
    Ok(len)
}

async fn restore_in_chunks(
    client: &Client,
    target: Target,
    entry: &Entry,
    dumped: &rdb::Dumped,
) -> Result<(), Error> {
    client.call(target.map, &[b"DEL", &entry.key]).await?;
    for command in dumped.commands(&entry.key) {
        let args: Vec<&[u8]> = command.iter().map(|arg| &**arg).collect();
        client.call(target.map, &args).await?;
    }
    let expire_at_ms = entry.expire_at_ms.to_string();
    let expiry: [&[u8]; 3] = [b"PEXPIREAT", &entry.key, expire_at_ms.as_bytes()];
    match entry.expire_at_ms {
        0 if target.expires => client.call(target.map, &[b"PERSIST", &entry.key]).await?,
        0 => return Ok(()),
        _ => client.call(target.map, &expiry).await?,
    };
    Ok(())
}
