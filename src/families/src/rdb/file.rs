//! Reads and writes RDB files: Redis's `dump.rdb`, and ringdove's backups, which use the same format.
//!
//! A file starts with `REDIS` and a four-digit version, continues with parts that each begin with an opcode, and ends
//! with a CRC64 of all preceding bytes. A part is either an entry or metadata for the entries that follow, such as
//! their database or the next entry's expiry. A backup describes each [named map](NamedMap) in an auxiliary field,
//! which Redis ignores, and stores the map's entries in a database numbered 16 or higher.

use super::{
    CHECKSUM, Chunk, RDB_MODULE, Scan, Scanner, VALKEY_VERSION, VERSION, VERSION_MAX, codec, forks, push_len,
    push_string, unsupported,
};
use crate::DataType;
use crc::{Digest, Table};
use ringdove_core::catalog::Encodings;
use ringdove_core::database::DATABASES;
use ringdove_core::ids::MapId;
use ringdove_core::number::parse_integer;
use ringdove_core::table::{MapDefaults, MapDefinition};
use ringdove_store::EntryView;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use thiserror::Error;

const MAGIC: &[u8] = b"REDIS";
/// Files of Valkey 9 begin with this word and a three-digit version instead.
const VALKEY_MAGIC: &[u8] = b"VALKEY";
/// The opcodes of parts other than entries. An entry begins with the type byte of its value instead.
mod codes {
    /// In Redis, the data that modules have attached to the next key. In Valkey, a running import of slots.
    pub const EXTENSION: u8 = 243;
    pub const SLOTS: u8 = 244;
    pub const FUNCTIONS: u8 = 245;
    pub const MODULE: u8 = 247;
    pub const IDLE: u8 = 248;
    pub const FREQUENCY: u8 = 249;
    pub const FIELD: u8 = 250;
    pub const SIZES: u8 = 251;
    pub const EXPIRY_MS: u8 = 252;
    pub const EXPIRY_S: u8 = 253;
    pub const DATABASE: u8 = 254;
    pub const END: u8 = 255;
}
/// Marks a record in the reply of RD.BACKUP that contains only a key. The key's value is a large collection, which must
/// be fetched with RD.PIECE.
pub const LARGE: u8 = codes::END;
/// The name of the auxiliary field that describes a named map.
const MAP_FIELD: &[u8] = b"ringdove-map";
/// The auxiliary field that holds the name of an encoding, a space, and the name of a map with that encoding.
const ENCODING_FIELD: &[u8] = b"ringdove-encoding";

/// A named map, and the database that holds its entries in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedMap {
    /// The database number in the file.
    pub database: u16,
    /// The map.
    pub definition: MapDefinition,
}

impl NamedMap {
    /// Looks up the map `id` in `maps` and assigns its database number.
    pub fn new(id: MapId, maps: &[MapDefinition]) -> NamedMap {
        let definition =
            id.slot().and_then(|slot| maps.get(slot)).filter(|map| !map.name.is_empty()).cloned();
        let unknown = || MapDefinition { name: format!("map {}", id.0), defaults: MapDefaults::default() };
        let database = DATABASES.saturating_add(id.0.saturating_sub(1));
        NamedMap { database, definition: definition.unwrap_or_else(unknown) }
    }

    /// The map as a record of RD.BACKUP.
    pub fn record(&self) -> Vec<u8> {
        let MapDefinition { name, defaults: MapDefaults { ttl_ms, idle_ms, bytes_max } } = &self.definition;
        let mut record = self.database.to_le_bytes().to_vec();
        record.push(codes::FIELD);
        push_string(MAP_FIELD, &mut record);
        let text = format!("{} {ttl_ms} {idle_ms} {bytes_max} {name}", self.database);
        push_string(text.as_bytes(), &mut record);
        record
    }

    /// The map that a record of RD.BACKUP defines, if any. The record is given without its database number.
    pub fn of_record(record: &[u8]) -> Option<NamedMap> {
        let mut input = Scanner::new(record.strip_prefix(&[codes::FIELD])?);
        input.string().ok()?;
        NamedMap::parse(&input.text().ok()?)
    }

    fn parse(text: &[u8]) -> Option<NamedMap> {
        let mut words = std::str::from_utf8(text).ok()?.splitn(5, ' ');
        let database = words.next()?.parse().ok()?;
        let mut number = || words.next()?.parse().ok();
        let defaults = MapDefaults { ttl_ms: number()?, idle_ms: number()?, bytes_max: number()? };
        Some(NamedMap { database, definition: MapDefinition { name: words.next()?.to_owned(), defaults } })
    }
}

/// The map that corresponds to a database number in a file.
pub fn map_of(database: u16) -> MapId {
    match database.checked_sub(DATABASES) {
        None => MapId::of_database(database),
        Some(index) => MapId(index + 1),
    }
}

/// Whether a record of RD.BACKUP defines a named map.
pub fn is_map(record: &[u8]) -> bool {
    record.first() == Some(&codes::FIELD)
}

/// Appends an entry. Returns false if Redis has no such type.
pub fn push_entry(entry: &EntryView<'_>, now_ms: u64, out: &mut Vec<u8>) -> bool {
    push_entry_chunk(entry, Chunk { from: 0, bytes_max: None, now_ms }, out).is_some()
}

/// Appends a chunk of an entry, and returns the position of the next chunk. Returns `None` if Redis has no such type.
fn push_entry_chunk(entry: &EntryView<'_>, chunk: Chunk, out: &mut Vec<u8>) -> Option<usize> {
    let encode = DataType::of(entry.value.kind()).rdb?.encode;
    if chunk.from != 0 {
        return Some(encode(&entry.value, chunk, out).next);
    }
    if entry.expire_at_ms != 0 {
        out.push(codes::EXPIRY_MS);
        out.extend_from_slice(&entry.expire_at_ms.to_le_bytes());
    }
    let key_at = out.len();
    push_string(entry.key, out);
    let type_at = out.len();
    let next = encode(&entry.value, chunk, out).next;
    // In a file, the type byte comes before the key.
    out[key_at..=type_at].rotate_right(1);
    Some(next)
}

/// Appends one chunk of a collection's entry: about `bytes_max` bytes of elements, starting at position `from`. The
/// first chunk also contains the entry's header. Returns the position of the next chunk, 0 after the last chunk, or
/// `None` if the entry is not a collection. All chunks must be taken from the same version of the entry, with the same
/// `now_ms`.
pub fn push_chunk(
    entry: &EntryView<'_>,
    from: usize,
    bytes_max: usize,
    now_ms: u64,
    out: &mut Vec<u8>,
) -> Option<usize> {
    if !entry.value.kind().is_aggregate() {
        return None;
    }
    push_entry_chunk(entry, Chunk { from, bytes_max: Some(bytes_max), now_ms }, out)
}

/// Writes an RDB file.
pub struct FileWriter<W> {
    out: W,
    checksum: Digest<'static, u64, Table<16>>,
    database: Option<u16>,
    /// The number of bytes written so far.
    pub bytes: u64,
}

impl<W: Write> FileWriter<W> {
    /// Writes the file header, with `fields` as auxiliary fields.
    ///
    /// # Errors
    /// If writing to `out` fails. The same applies to the other methods.
    pub fn new(out: W, fields: &[(&str, &str)]) -> io::Result<FileWriter<W>> {
        let mut writer = FileWriter { out, checksum: CHECKSUM.digest(), database: None, bytes: 0 };
        let mut head = MAGIC.to_vec();
        head.extend_from_slice(format!("{VERSION:04}").as_bytes());
        for (name, value) in fields {
            head.push(codes::FIELD);
            push_string(name.as_bytes(), &mut head);
            push_string(value.as_bytes(), &mut head);
        }
        writer.write(&head)?;
        Ok(writer)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum.update(bytes);
        self.bytes += bytes.len() as u64;
        self.out.write_all(bytes)
    }

    /// Writes an entry of a database, or a definition of a map.
    #[allow(clippy::missing_errors_doc)]
    pub fn entry(&mut self, database: u16, entry: &[u8]) -> io::Result<()> {
        if self.database != Some(database) {
            let mut select = vec![codes::DATABASE];
            push_len(database.into(), &mut select);
            self.write(&select)?;
            self.database = Some(database);
        }
        self.write(entry)
    }

    /// Writes the encodings of named maps.
    #[allow(clippy::missing_errors_doc)]
    pub fn encodings(&mut self, encodings: &Encodings) -> io::Result<()> {
        let mut part: Vec<u8> = Vec::new();
        for (map, encoding) in encodings {
            part.push(codes::FIELD);
            push_string(ENCODING_FIELD, &mut part);
            push_string(format!("{encoding} {map}").as_bytes(), &mut part);
        }
        self.write(&part)
    }

    /// Writes the source code of a function library.
    #[allow(clippy::missing_errors_doc)]
    pub fn library(&mut self, code: &[u8]) -> io::Result<()> {
        let mut part = vec![codes::FUNCTIONS];
        push_string(code, &mut part);
        self.write(&part)
    }

    /// Completes the file.
    #[allow(clippy::missing_errors_doc)]
    pub fn end(mut self) -> io::Result<W> {
        self.write(&[codes::END])?;
        let checksum = self.checksum.finalize();
        self.out.write_all(&checksum.to_le_bytes())?;
        self.out.flush()?;
        Ok(self.out)
    }
}

/// An error from reading an RDB file.
#[derive(Debug, Error)]
pub enum FileError {
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file doesn't start with an RDB header.
    #[error(
        "it is neither a backup nor a dump.rdb or append-only file of Redis (if it is an archive, or compressed other than with gzip, unpack it first)"
    )]
    Foreign,
    /// The file's format version is too new.
    #[error(
        "it has version {0} of Redis's format; versions up to {VERSION_MAX} can be read, and Valkey's version {VALKEY_VERSION}"
    )]
    TooNew(u32),
    /// The file ends prematurely.
    #[error("its end is missing: it has only {0} bytes")]
    Truncated(u64),
    /// The file is malformed at this byte offset.
    #[error("it is damaged at byte {0}")]
    Damaged(u64),
    /// The checksum doesn't match the contents.
    #[error("it is damaged: its checksum is wrong")]
    Checksum,
    /// A file of Dragonfly has a part whose length is unknown, so that the part cannot even be skipped.
    #[error(
        "at byte {at} there is a part of type {number}, which only Dragonfly has. In Dragonfly, delete the keys of types that Redis lacks, such as Bloom filters, and write the file with `SAVE RDB`"
    )]
    Dragonfly {
        /// The byte offset of the part.
        at: u64,
        /// The opcode or the type byte.
        number: u8,
    },
    /// A value has an unknown type.
    #[error(
        "at byte {at} there is a value of the unknown type {number}: the file is damaged, or was written by a server that ringdove does not know"
    )]
    Type {
        /// The byte offset of the entry.
        at: u64,
        /// The type byte.
        number: u8,
    },
    /// More data follows the end of the RDB contents.
    #[error("it has extra data after the RDB contents, but is not marked as an append-only file")]
    Trailing,
}

/// An entry of a file.
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    /// The number of the entry's database.
    pub database: u64,
    /// The key.
    pub key: Vec<u8>,
    /// Absolute expiry in wall milliseconds; 0 is never.
    pub expire_at_ms: u64,
    /// The type and the value: a dump without its [footer](super::seal).
    pub value: Vec<u8>,
}

/// A part of a file.
#[derive(Debug, PartialEq, Eq)]
pub enum Part {
    /// An entry.
    Entry(Entry),
    /// A named map, whose entries follow.
    Map(NamedMap),
    /// The name of a map, and the name of its encoding.
    Encoding(String, String),
    /// The source code of a function library.
    Library(Vec<u8>),
    /// An entry of a type that ringdove doesn't support.
    Unsupported {
        /// The number of the entry's database.
        database: u64,
        /// The key.
        key: Vec<u8>,
        /// Describes the type.
        what: &'static str,
    },
    /// Other data that ringdove doesn't support, such as that of a module. The text describes what was skipped.
    Other(&'static str),
}

/// Why Redis wrote a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The file is complete in itself.
    Snapshot,
    /// The file is a whole append-only file, as Redis wrote it before version 7.0. Commands may follow the RDB contents.
    Aof,
    /// The file is the base of an append-only file. Later writes are in other files.
    AofBase,
}

/// Reads an RDB file part by part.
pub struct FileReader<R> {
    input: Scanner<R>,
    /// The number of bytes read so far.
    pub at: u64,
    /// Whether other data may follow the RDB contents. The reader leaves such data unread.
    pub allows_trailing: bool,
    /// The purpose of the file. It is known once the first part has been read.
    pub purpose: Purpose,
    /// The database that is selected where a replication stream continues after this file.
    pub stream_database: u64,
    version: u32,
    database: u64,
    /// The expiry of the next entry.
    expire_at_ms: u64,
    is_of_dragonfly: bool,
    /// The opcode or the part that was found while looking for the end of the last entry.
    next_code: Option<u8>,
    next_part: Option<Part>,
}

impl<R: Read> FileReader<R> {
    /// Reads and checks the file header.
    ///
    /// # Errors
    /// See [`FileError`].
    pub fn new(input: R) -> Result<FileReader<R>, FileError> {
        let mut reader = FileReader {
            input: Scanner::new(input),
            at: 0,
            allows_trailing: false,
            purpose: Purpose::Snapshot,
            stream_database: 0,
            version: 0,
            database: 0,
            expire_at_ms: 0,
            is_of_dragonfly: false,
            next_code: None,
            next_part: None,
        };
        let head = match reader.input.take(9) {
            Ok(()) => &reader.input.part,
            Err(FileError::Truncated(_)) => return Err(FileError::Foreign),
            Err(error) => return Err(error),
        };
        let (digits, version_max) = match head.strip_prefix(VALKEY_MAGIC) {
            Some(digits) => (digits, VALKEY_VERSION),
            None => (head.strip_prefix(MAGIC).ok_or(FileError::Foreign)?, VERSION_MAX),
        };
        reader.version = String::from_utf8_lossy(digits).parse().map_err(|_| FileError::Foreign)?;
        if reader.version > version_max.into() {
            return Err(FileError::TooNew(reader.version));
        }
        reader.at = reader.input.at;
        Ok(reader)
    }

    /// The next part; `None` at the end.
    ///
    /// # Errors
    /// See [`FileError`].
    pub fn next_part(&mut self) -> Result<Option<Part>, FileError> {
        let part = self.read_part();
        self.at = self.input.at;
        part
    }

    fn read_part(&mut self) -> Result<Option<Part>, FileError> {
        if let Some(part) = self.next_part.take() {
            return Ok(Some(part));
        }
        loop {
            self.input.part.clear();
            let code = self.next_code.take().map_or_else(|| self.input.byte(), Ok)?;
            let at = self.input.at - 1;
            match code {
                codes::END => return self.end().map(|()| None),
                codes::DATABASE => self.database = self.input.count()?,
                codes::SIZES => self.input.counts(2)?,
                codes::SLOTS => self.input.counts(3)?,
                codes::IDLE => self.input.counts(1)?,
                codes::FREQUENCY => self.input.take(1)?,
                codes::EXPIRY_S => {
                    self.expire_at_ms = u64::from(u32::from_le_bytes(self.input.array()?)) * 1_000
                }
                codes::EXPIRY_MS => self.expire_at_ms = u64::from_le_bytes(self.input.array()?),
                codes::FIELD => {
                    let (name, value) = (self.input.text()?, self.input.text()?);
                    if let Some(part) = self.field(&name, &value, at)? {
                        return Ok(Some(part));
                    }
                }
                codes::EXTENSION if self.version == VALKEY_VERSION.into() => {
                    // The name of the import, and its ranges of slots.
                    self.input.string()?;
                    (0..self.input.count()?).try_for_each(|_| self.input.counts(2))?;
                    return Ok(Some(Part::Other("unfinished migrations of slots")));
                }
                codes::EXTENSION => {
                    for _ in 0..self.input.count()? {
                        self.input.take(4)?;
                        self.input.discard_module_values()?;
                    }
                    return Ok(Some(Part::Other("data of modules")));
                }
                codes::FUNCTIONS => return Ok(Some(Part::Library(self.input.text()?))),
                codes::MODULE => {
                    // The id of the module precedes its values.
                    self.input.counts(1)?;
                    self.input.discard_module_values()?;
                    return Ok(Some(Part::Other("data of modules")));
                }
                forks::DRAGONFLY_FLAGS if self.is_of_dragonfly => {
                    if u32::from_le_bytes(self.input.array()?) & forks::HAS_MEMCACHED_FLAGS != 0 {
                        self.input.take(4)?;
                        return Ok(Some(Part::Other("flags of Memcached")));
                    }
                }
                number => {
                    let (mut scan, mut unsupported) = self.layout(number, at)?;
                    let (key, expire_at_ms) = (self.input.text()?, std::mem::take(&mut self.expire_at_ms));
                    self.input.part.clear();
                    self.input.part.push(number);
                    if number == RDB_MODULE
                        && let Some((.., known)) = codec::find(number, Some(self.input.count()?))
                    {
                        (scan, unsupported) = (known.scan, None);
                    }
                    scan(&mut self.input)?;
                    if let Some(what) = unsupported {
                        return Ok(Some(Part::Unsupported { database: self.database, key, what }));
                    }
                    let value = std::mem::take(&mut self.input.part);
                    let entry = Entry { database: self.database, key, expire_at_ms, value };
                    return Ok(Some(forks::with_member_expiries(entry, &self.member_expiries()?)));
                }
            }
        }
    }

    /// Takes note of an auxiliary field that begins at the offset `at`. Returns the part that it describes, if any.
    fn field(&mut self, name: &[u8], value: &[u8], at: u64) -> Result<Option<Part>, FileError> {
        match (name, value) {
            (MAP_FIELD, _) => {
                return Ok(Some(Part::Map(NamedMap::parse(value).ok_or(FileError::Damaged(at))?)));
            }
            (ENCODING_FIELD, _) => {
                let names = str::from_utf8(value).ok().and_then(|text| text.split_once(' '));
                let (encoding, map) = names.ok_or(FileError::Damaged(at))?;
                return Ok(Some(Part::Encoding(map.to_owned(), encoding.to_owned())));
            }
            (b"aof-preamble", b"1") => self.purpose = Purpose::Aof,
            (b"aof-base", b"1") => self.purpose = Purpose::AofBase,
            (b"repl-stream-db", _) => {
                self.stream_database = String::from_utf8_lossy(value).parse().unwrap_or(0)
            }
            (forks::DRAGONFLY_VERSION, _) => self.is_of_dragonfly = true,
            _ => {}
        }
        Ok(None)
    }

    /// Reads the auxiliary fields that follow an entry, and returns the expiries that KeyDB has stored in them.
    fn member_expiries(&mut self) -> Result<BTreeMap<Vec<u8>, i64>, FileError> {
        let (mut expiries, mut member) = (BTreeMap::new(), None);
        while self.next_part.is_none() {
            self.input.part.clear();
            let (at, code) = (self.input.at, self.input.byte()?);
            if code != codes::FIELD {
                self.next_code = Some(code);
                break;
            }
            let (name, value) = (self.input.text()?, self.input.text()?);
            match &name[..] {
                forks::KEYDB_MEMBER => member = Some(value),
                forks::KEYDB_EXPIRY => {
                    let (member, ms) =
                        member.take().zip(parse_integer(&value)).ok_or(FileError::Damaged(at))?;
                    expiries.insert(member, ms);
                }
                _ => self.next_part = self.field(&name, &value, at)?,
            }
        }
        Ok(expiries)
    }

    /// Verifies the checksum, and that nothing follows it.
    fn end(&mut self) -> Result<(), FileError> {
        if self.version >= 5 {
            let expected = self.input.checksum.clone().finalize();
            let checksum = u64::from_le_bytes(self.input.array()?);
            // Redis writes 0 if checksums are disabled.
            if checksum != 0 && checksum != expected {
                return Err(FileError::Checksum);
            }
        }
        if self.allows_trailing {
            return Ok(());
        }
        match self.input.take(1) {
            Err(FileError::Truncated(_)) => Ok(()),
            Err(error) => Err(error),
            Ok(()) => Err(FileError::Trailing),
        }
    }

    /// Returns the function that reads a value with the type byte `number`. If ringdove doesn't support the type, also
    /// returns its description.
    fn layout(&self, number: u8, at: u64) -> Result<(Scan, Option<&'static str>), FileError> {
        if let Some((_, _, rdb_type)) = codec::find(number, None) {
            return Ok((rdb_type.scan, None));
        }
        match unsupported::find(number).or_else(|| forks::find(number, self.is_of_dragonfly)) {
            Some((description, scan)) => Ok((scan, Some(description))),
            None if self.is_of_dragonfly => Err(FileError::Dragonfly { at, number }),
            None => Err(FileError::Type { at, number }),
        }
    }
}
