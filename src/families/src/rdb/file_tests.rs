//! Tests with files that are truncated or corrupted at any offset, or consist of random bytes.

use super::file::{Entry, FileError, FileReader, FileWriter, NamedMap, Part, push_entry};
use super::{Dialect, push_string};
use crate::string::rdb::RDB_STRING;
use crate::testing::Stage;
use proptest::prelude::*;
use ringdove_core::ids::MapId;
use ringdove_core::table::{MapDefaults, MapDefinition};

fn read(file: &[u8]) -> Result<Vec<Part>, FileError> {
    let (mut reader, mut parts) = (FileReader::new(file)?, Vec::new());
    while let Some(part) = reader.next_part()? {
        parts.push(part);
    }
    Ok(parts)
}

fn map() -> NamedMap {
    let defaults = MapDefaults { ttl_ms: 1, idle_ms: 2, bytes_max: 3 };
    NamedMap::new(MapId(1), &[MapDefinition { name: "a map\n".to_owned(), defaults }])
}

fn file() -> Vec<u8> {
    let mut writer = FileWriter::new(Vec::new(), &[("ctime", "0")]).expect("memory");
    for (database, key) in [(0, "a"), (0, "b"), (3, "c")] {
        let mut entry = vec![252, 1, 2, 0, 0, 0, 0, 0, 0, RDB_STRING];
        push_string(key.as_bytes(), &mut entry);
        push_string(&[b'x'; 70], &mut entry);
        writer.entry(database, &entry).expect("memory");
    }
    writer.entry(16, &map().record()[2..]).expect("memory");
    writer.end().expect("memory")
}

#[test]
fn what_was_written_is_read() {
    let parts = read(&file()).expect("a sound file");
    let value = [&[RDB_STRING, 0x40, 70][..], &[b'x'; 70]].concat();
    let entry = |database, key: &str| {
        Part::Entry(Entry { database, key: key.into(), expire_at_ms: 513, value: value.clone() })
    };
    assert_eq!(parts, [entry(0, "a"), entry(0, "b"), entry(3, "c"), Part::Map(map())]);
}

#[test]
fn no_change_goes_unnoticed() {
    let file = file();
    for at in 0..file.len() {
        assert!(read(&file[..at]).is_err(), "{at} bytes");
        let mut changed = file.clone();
        changed[at] ^= 1 << (at % 8);
        assert!(read(&changed).is_err(), "byte {at}");
    }
    assert!(matches!(read(&[&file[..], b"\n"].concat()), Err(FileError::Trailing)));
}

#[test]
fn arrays_and_extensions_are_skipped() {
    // An array with an insertion index, and with a short string, a floating-point number and an integer.
    let array = b"\x1c\x01r\x03\x01\x00\x00\x03\x01q\x05\x02\0\0\0\0\0\0\xf8?\x06\x01\x07\0\0\0\0\0\0\0";
    let expiry = b"\xfc\x09\0\0\0\0\0\0\0";
    let skipped_array = Part::Unsupported { database: 0, key: b"r".into(), what: "arrays" };
    for (head, unsupported, skipped, expire_at_ms) in [
        (b"REDIS0014", &array[..], skipped_array, 0),
        (b"REDIS0014", b"\xf3\x01spec\x02\x07\0", Part::Other("data of modules"), 9),
        (b"VALKEY080", b"\xf3\x03job\x01\x05\x06", Part::Other("unfinished migrations of slots"), 9),
    ] {
        let file = [head, &expiry[..], unsupported, b"\0\x01k\x01v\xff", &[0; 8]].concat();
        let entry = Entry { database: 0, key: b"k".into(), expire_at_ms, value: b"\0\x01v".into() };
        assert_eq!(read(&file).expect("a sound file"), [skipped, Part::Entry(entry)]);
    }
}

#[test]
fn only_files_of_redis_have_hashes_with_templates() {
    // Type 29: the name `f`, and a listpack with the template's id and the value 7.
    let hash = b"\x1d\x01h\x01\x01\x01f\x0b\x0b\0\0\0\x02\0\0\x01\x07\x01\xff";
    let parts = |head: &[u8], entry: &[u8]| read(&[head, entry, b"\xff", &[0; 8]].concat());
    let dragonfly = b"REDIS0009\xfa\x06df-ver\x02v1";
    assert!(matches!(parts(b"REDIS0015", hash).as_deref(), Ok([Part::Entry(_)])));
    for head in [&dragonfly[..], b"VALKEY080"] {
        assert!(matches!(parts(head, hash), Err(FileError::Type { number: 29, .. })));
    }
    // Dragonfly uses the other three numbers of templates for types of its own.
    assert!(matches!(parts(dragonfly, b"\x1e\x01j\x02{}").as_deref(), Ok([Part::Entry(_)])));
    for entry in [&b"\x1f\x01h\x01\x01f\x01v\x02-1"[..], b"\x20\x01s\x01\x01m\x02-1"] {
        assert!(matches!(parts(dragonfly, entry).as_deref(), Ok([Part::Unsupported { .. }])));
    }
}

/// Keeps a file, and the length of the longest write.
#[derive(Default)]
struct Recorder(Vec<u8>, usize);

impl std::io::Write for Recorder {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.1 = self.1.max(bytes.len());
        self.0.write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_long_encoding_is_written_in_chunks() {
    let (mut stage, text) = (Stage::new(), "x".repeat(500_000));
    stage.check("BF.RESERVE sparse 0.01 2000000 => OK\nBF.ADD sparse a => :1");
    for _ in 0..5 {
        stage.call(&["RPUSH", "list", &text]);
    }
    stage.call(&["JSON.SET", "document", "$", &serde_json::to_string(&[&text; 5]).unwrap()]);
    for dialect in [Dialect::Redis, Dialect::Valkey] {
        for entry in ["sparse", "list", "document"].map(|key| stage.entry(key)) {
            let [mut chunked, mut whole] =
                [(); 2].map(|()| FileWriter::with_dialect(Recorder::default(), dialect, &[]).unwrap());
            let mut record = Vec::new();
            assert!(push_entry(&entry, 1, &mut record));
            whole.entry(0, &record).unwrap();
            chunked.stored_entry(0, &entry, 1).unwrap();
            let (chunked, whole) = (chunked.end().unwrap(), whole.end().unwrap());
            assert!(chunked.0 == whole.0 && chunked.1 < 1_600_000 && whole.1 > 2_500_000, "{dialect:?}");
        }
    }
}

proptest! {
    #[test]
    fn random_bytes_do_no_harm(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _read = read(&[b"REDIS0011", &bytes[..]].concat());
    }
}
