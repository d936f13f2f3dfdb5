//! `ringdove backup`: writes all keys of a running cluster, or of a data directory, to a file in Redis's dump format.

use super::{directory, functions, with_retries};
use crate::client::Connection;
use crate::progress::Progress;
use crate::signals::Signals;
use crate::{Failure, Outcome, block_on};
use clap::Args;
use ringdove_client::{Caller, Client, Error};
use ringdove_core::resp::Reply;
use ringdove_core::text::visible;
use ringdove_engine::persistence::export::Export;
use ringdove_server::config::{ByteSize, path};
use ringdove_store::rdb::file::{FileWriter, LARGE, NamedMap, is_map, map_of};
use std::collections::{BTreeSet, HashSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::SystemTime;

/// Keys per page; long values make pages shorter.
const PAGE_KEYS: &[u8] = b"1000";
/// A scan cursor holds the partition id above this many low bits.
const CURSOR_BITS: u32 = 32;

#[derive(Args)]
pub struct SaveArgs {
    /// The file to write, or `-` for standard output. An existing file is replaced only when the backup is complete
    #[arg(value_parser = path())]
    file: PathBuf,
    /// Back up this directory instead of a running cluster: the --data of a stopped node, or data that a node has set aside
    ///
    /// The directory is not modified. Its entries are loaded into memory, so this needs as much memory as the node did.
    /// In a larger cluster, each node holds only part of the data, and the command reports how many partitions it
    /// found.
    ///
    /// `ringdove status` lists the data that a node has set aside. It can be backed up while that node runs.
    #[arg(long, value_name = "DIR", value_parser = path())]
    from: Option<PathBuf>,
    /// With --from, skip damaged parts of the directory. Keys may then be missing or have older values, and deleted
    /// keys may reappear
    #[arg(long, requires = "from")]
    skip_damaged: bool,
}

/// Where the keys come from.
enum Origin<'a> {
    Cluster(&'a Connection),
    Directory(Box<Export>),
}

impl Origin<'_> {
    async fn copy<W: Write>(&mut self, out: W) -> Result<(Saved, W), Failure> {
        match self {
            Origin::Cluster(connection) => copy(connection, out).await,
            Origin::Directory(export) => directory::write(export, out).await,
        }
    }
}

/// The numbers of copied keys and bytes.
pub(super) struct Saved {
    keys: u64,
    bytes: u64,
}

pub fn save(connection: &Connection, args: &SaveArgs) -> Outcome {
    let shown = visible(&args.file.to_string_lossy());
    let failed = |error: io::Error| Failure(format!("{shown}: {error}"));
    let mut origin = match &args.from {
        Some(path) => Origin::Directory(Box::new(directory::read(path, args.skip_damaged)?)),
        None => Origin::Cluster(connection),
    };
    let saved = if args.file == Path::new("-") {
        block_on(origin.copy(io::stdout().lock()))?.0
    } else if fs::metadata(&args.file).is_ok_and(|found| !found.is_file()) {
        // A pipe or a device.
        let file = OpenOptions::new().write(true).open(&args.file).map_err(failed)?;
        block_on(origin.copy(file))?.0
    } else {
        let wanted = resolve_symlinks(&args.file).map_err(failed)?;
        block_on(async {
            // Catch signals so that an interrupted backup removes its unfinished file.
            let mut signals = Signals::catch()?;
            let temp_file = TempFile::create(&wanted).map_err(failed)?;
            let (saved, file) = tokio::select! {
                copied = origin.copy(&temp_file.file) => copied?,
                () = signals.next() => return Err(Failure(format!("interrupted: {shown} was not written"))),
            };
            file.sync_all().map_err(failed)?;
            temp_file.publish(&wanted).map_err(failed)?;
            Ok(saved)
        })?
    };
    eprintln!("ringdove: {} keys, {} in {shown}", saved.keys, ByteSize(saved.bytes));
    if let Origin::Directory(export) = &origin {
        eprintln!("ringdove: {}", directory::describe(export.coverage()));
    }
    Ok(ExitCode::SUCCESS)
}

/// Follows symbolic links, and returns the final path. The file at that path does not have to exist.
fn resolve_symlinks(path: &Path) -> io::Result<PathBuf> {
    const LINKS_MAX: usize = 40;
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        let Ok(target) = fs::read_link(&path) else { return Ok(path) };
        path.pop();
        path.push(target);
    }
    Err(io::Error::other("its symbolic links form a loop"))
}

/// A file with a temporary name. It is renamed when it is complete, and removed otherwise.
struct TempFile {
    file: File,
    path: PathBuf,
}

impl TempFile {
    fn create(wanted: &Path) -> io::Result<TempFile> {
        let mut path = wanted.to_owned().into_os_string();
        path.push(".unfinished");
        let path = PathBuf::from(path);
        // Only this user may read the stored data.
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path)?;
        Ok(TempFile { file, path })
    }

    fn publish(&self, wanted: &Path) -> io::Result<()> {
        fs::rename(&self.path, wanted)?;
        let directory = wanted.parent().filter(|directory| !directory.as_os_str().is_empty());
        File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        // Removal fails harmlessly if the file has already been renamed.
        let _gone = fs::remove_file(&self.path);
    }
}

/// Begins a backup file.
pub(super) fn begin_file<W: Write>(out: W) -> io::Result<FileWriter<BufWriter<W>>> {
    let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let fields = [("ringdove-ver", env!("CARGO_PKG_VERSION")), ("ctime", &since_1970.as_secs().to_string())];
    FileWriter::new(BufWriter::with_capacity(1 << 20, out), &fields)
}

/// Completes a backup file with this many keys.
pub(super) fn end_file<W: Write>(writer: FileWriter<BufWriter<W>>, keys: u64) -> Result<(Saved, W), Failure> {
    let saved = Saved { keys, bytes: writer.bytes };
    let out = writer.end()?.into_inner().map_err(io::IntoInnerError::into_error)?;
    Ok((saved, out))
}

async fn copy<W: Write>(connection: &Connection, out: W) -> Result<(Saved, W), Failure> {
    let client = Client::connect(connection.config()?).await?;
    let mut writer = begin_file(out)?;
    functions::libraries(&client).await?.iter().try_for_each(|code| writer.library(code))?;
    let partitions = u64::from(client.view().await?.partition_count());
    let (mut keys, mut progress, mut maps) = (0, Progress::new(), HashSet::new());
    let mut cursor = b"0".to_vec();
    loop {
        let (next, mut records) = page(&client, &cursor).await?;
        records.sort_by_key(|(database, _)| *database);
        for (database, record) in &records {
            match record.first() {
                Some(&LARGE) => {
                    if let Some(entry) = large(&client, *database, &record[1..]).await? {
                        writer.entry(*database, &entry)?;
                        keys += 1;
                    }
                }
                // Every page repeats the definitions of the maps that it uses, so write each definition only once.
                _ if is_map(record) => {
                    if maps.insert(record.clone()) {
                        writer.entry(*database, record)?;
                    }
                }
                _ => {
                    writer.entry(*database, record)?;
                    keys += 1;
                }
            }
        }
        progress.state(|| {
            let at: u64 = std::str::from_utf8(&next).ok().and_then(|at| at.parse().ok()).unwrap_or(0);
            let percent = u128::from(at) * 100 / (u128::from(partitions.max(1)) << CURSOR_BITS);
            format!("{keys} keys, {}, {percent} %", ByteSize(writer.bytes))
        });
        if next == b"0" {
            break;
        }
        cursor = next;
    }
    progress.clear();
    end_file(writer, keys)
}

/// Returns one of these named maps that has keys, if there is any. Asking for a map by its name would create the map, so
/// this function scans the cluster instead.
pub async fn find_map_with_keys(client: &Client, names: &BTreeSet<&str>) -> Result<Option<String>, Failure> {
    let mut cursor = b"0".to_vec();
    loop {
        let (next, records) = page(client, &cursor).await?;
        let mut maps =
            records.iter().filter_map(|(_, record)| Some(NamedMap::of_record(record)?.definition.name));
        let found = maps.find(|name| names.contains(name.as_str()));
        if found.is_some() || next == b"0" {
            return Ok(found);
        }
        cursor = next;
    }
}

/// One page of a scan: the cursor of the next page, and the records, each with its database number.
type Page = (Vec<u8>, Vec<(u16, Vec<u8>)>);

async fn page(client: &Client, cursor: &[u8]) -> Result<Page, Failure> {
    let command: [&[u8]; 4] = [b"RD.BACKUP", cursor, b"COUNT", PAGE_KEYS];
    let reply = with_retries(async || client.command(&command).await).await.map_err(|error| match error {
        Error::Command(text) if text.contains("unknown command") => {
            Failure("a node runs a version without backups: upgrade all nodes first".to_owned())
        }
        other => other.into(),
    })?;
    let unexpected = || Failure("unexpected reply to RD.BACKUP: expected a page of keys".to_owned());
    let Reply::Array(page) = reply else { return Err(unexpected()) };
    let Ok([Reply::Bulk(next), Reply::Array(records)]) = <[Reply; 2]>::try_from(page) else {
        return Err(unexpected());
    };
    let records = records.into_iter().map(|record| match record {
        Reply::Bulk(mut record) if record.len() > 2 => {
            let rest = record.split_off(2);
            Ok((u16::from_le_bytes([record[0], record[1]]), rest))
        }
        _ => Err(unexpected()),
    });
    Ok((next, records.collect::<Result<_, _>>()?))
}

/// Reads a large collection in chunks, so that other requests can run in between. Starts over if the collection
/// changes, and reads it in a single request after `TRIES` attempts. Returns `None` if the key no longer exists.
async fn large(client: &Client, database: u16, key: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
    const CHUNK_BYTES: &str = "262144";
    const ALL_BYTES: &str = "9223372036854775807";
    const TRIES: u32 = 20;
    let failed = |why: String| Failure(format!("key {}: {why}", visible(&String::from_utf8_lossy(key))));
    for tried in 0..=TRIES {
        let bytes = if tried < TRIES { CHUNK_BYTES } else { ALL_BYTES }.to_owned();
        let (mut entry, mut position) = (Vec::new(), vec!["0".to_owned(), bytes.clone()]);
        loop {
            let mut command: Vec<&[u8]> = vec![b"RD.PIECE", key];
            command.extend(position.iter().map(String::as_bytes));
            let reply = with_retries(async || client.call(map_of(database), &command).await).await;
            let reply = match reply.map_err(|error| failed(error.to_string()))? {
                Reply::Null if entry.is_empty() => return Ok(None),
                // The collection has changed, so start over.
                Reply::Null => break,
                reply => reply,
            };
            let Reply::Array(reply) = &reply else { return Err(failed("an unexpected reply".to_owned())) };
            let [Reply::Integer(next), Reply::Integer(version), Reply::Integer(now_ms), Reply::Bulk(chunk)] =
                reply.as_slice()
            else {
                return Err(failed("an unexpected reply".to_owned()));
            };
            entry.extend_from_slice(chunk);
            if *next == 0 {
                return Ok(Some(entry));
            }
            position = vec![next.to_string(), bytes.clone(), version.to_string(), now_ms.to_string()];
        }
    }
    Err(failed("the collection keeps changing, and is too large to read in one request".to_owned()))
}
