//! Tests with dumps of every encoding. The dumps of RDB version 10 were written by Redis 7.0, which can also
//! read the older dumps.

use super::*;
use crate::sorted_set::{SORTED_SET, Score};
use proptest::prelude::*;
use ringdove_store::elements::Element;

/// The size of the footer, which holds the version and the checksum.
const FOOTER_BYTES: usize = 2 + 8;

/// Each case has a description, a dump in hexadecimal, and the expected items.
const DUMPS: &[(&str, &str, &str)] = &[
    ("a string", "000268690a00af6b9fe88e311b14", "hi"),
    (
        "a hash of Valkey 9 with an expiring field",
        "160201610162bdcda5b6a201000001630164ffffffffffffffff500061563bb96d8c5bed",
        "a b c d (1798360649149 0)",
    ),
    ("an integer of 8 bits", "00c0f40a004474ced75aa7ef82", "-12"),
    ("an integer of 16 bits", "00c1d08a0a00d57cb019a3f85d10", "-30000"),
    ("an integer of 32 bits", "00c2a08601000a00f12403506f2fa674", "100000"),
    ("a compressed string", "00c30a1802616261e00a010161620a00350b7c61d28ff73c", "abababababababababababab"),
    (
        "a listpack of integers",
        "120102c3404e40541f54000000100000010c010d01dfff027f01df8002c08002f1ff7f03f1008003f20900800004f200\
         008004f32004010005200503008005f44005200301000940094000038009f4ff8000027f09ff0a004d454d895c2f0e59",
        "0 12 13 -1 127 -128 128 32767 -32768 32768 -8388608 8388608 -2147483648 2147483648 -922337203685\
         4775808 9223372036854775807",
    ),
    (
        "a listpack of strings",
        "120102c31340530b530000000200816102e04678e03c000148ff0a00a33d6d937dd52acf",
        "a xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx",
    ),
    ("a hash in a listpack", "1012120000000400816602817602816e021101ff0a00a180dda23510453b", "f v n 17"),
    (
        "a sorted set in a listpack",
        "111d1d0000000600816302842d696e6605816102010181620283322e3504ff0a003992339be11f323d",
        "c -inf a 1 b 2.5",
    ),
    ("a set", "020101610a006296e97e44d21a6d", "a"),
    ("a set of integers", "0b10040000000200000001000000701101000a002735436efd6656c4", "1 70000"),
    (
        "a ziplist",
        "0a40a7a70000009c00000012000001610340467878787878787878787878787878787878787878787878787878787878\
         787878787878787878787878787878787878787878787878787878787878787878787878787878787849f102fd02fe0d\
         03feff03fe7f03fe8003c0800004c0ff7f04c0008004f000800005f000008005d00000800006d00000008006e0000000\
         80000000000ae000000000000000800ae0ffffffffffffff7fff06009563e76b4cb2a0be",
        "a xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx 0 12 13 -1 127 -128 12\
         8 32767 -32768 32768 -8388608 8388608 -2147483648 2147483648 -9223372036854775808 9223372036854\
         775807",
    ),
    (
        "a list in ziplists",
        "0e0210100000000d000000020000016103f2ff11110000000d000000020000016203fef9ff07009d87efe43956f023",
        "a 1 b -7",
    ),
    (
        "a hash in a ziplist",
        "0d171700000013000000040000016603017603016e03fe11ff06000ed56afc2265cd9e",
        "f v n 17",
    ),
    ("a hash in a zipmap", "091403016601007601670101770001680102780000ff0600afbe7c6e1dc216ca", "f v g w h x"),
    (
        "a sorted set in a ziplist",
        "0c20200000001a000000060000016103f20201620303322e350501630303696e66ff060078b7c9764588d725",
        "a 1 b 2.5 c inf",
    ),
    (
        "a sorted set with texts",
        "030401610131016203322e350163ff0164fe0600a7ceab2b01a64f2b",
        "a 1 b 2.5 c -inf d inf",
    ),
    (
        "a set of long integers",
        "0b180800000002000000fbffffffffffffff00000000000100000600313b2a92040b8bf5",
        "-5 1099511627776",
    ),
    ("a plain list", "0102016101620600a445f8fe205626d6", "a b"),
    ("a plain hash", "04010166017606003b1f2bd644d3326f", "f v"),
    ("a sorted set", "05010161000000000000f83f0800fc8e4430edf0d3e2", "a 1.5"),
    ("a hash by Redis 8.8", "100d0d0000000200816602817602ff0e0052aae53b70671cec", "f v"),
    (
        "a hash with fields that expire",
        "180038d360ba01000003000167017781000000174876e87c01660176010168c0110e00f4bc53b2d9a6e46e",
        "g w f v h 17 (0 2000000000123 1900000000000)",
    ),
    (
        "a hash with fields that expire, in a listpack",
        "190038d360ba0100002e2e00000009008168021101f40038d360ba01000009816602817602f47b204aa9d1010000098167\
         028177020001ff0e00b80ca1e2fa66b2fd",
        "h 17 f v g w (1900000000000 2000000000123 0)",
    ),
    ("a set in a listpack", "140e0e000000020081610282626303ff0e00cee2e0de2ae58c4e", "a bc"),
];

pub(crate) fn bytes(hex: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("two digits");
    (0..hex.len()).step_by(2).map(byte).collect()
}

fn shown(dumped: &Dumped) -> String {
    let is_sorted = dumped.kind == SORTED_SET;
    let item = |(at, item): (usize, &[u8])| match is_sorted && at % 2 == 1 {
        true => Score::of_member(&Element::new(b"", item)).number().to_string(),
        false => String::from_utf8(item.to_vec()).expect("a text"),
    };
    let items = dumped.items.iter().enumerate().map(item).collect::<Vec<_>>().join(" ");
    match (0..dumped.items.len() / 2).map(|at| dumped.items.expire_at_ms(at)).collect::<Vec<_>>() {
        expiries if expiries.iter().all(|&ms| ms == 0) => items,
        expiries => {
            format!("{items} ({})", expiries.iter().map(u64::to_string).collect::<Vec<_>>().join(" "))
        }
    }
}

#[test]
fn every_encoding_is_read() {
    for (name, dump, expected) in DUMPS.iter().copied() {
        let dump = bytes(dump);
        let dumped = decode(&dump, 10_000).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(shown(&dumped), expected, "{name}");
        assert_eq!(decode(&dump, 1).map(|_| ()), Err(DumpError::TooLarge), "{name}");
        for at in 0..dump.len() {
            let mut other = dump.clone();
            other[at] ^= 4;
            assert_eq!(decode(&other, 10_000).map(|_| ()), Err(DumpError::Footer), "{name}");
            assert_eq!(decode(&dump[..at], 10_000).map(|_| ()), Err(DumpError::Footer), "{name}");
        }
    }
}

#[test]
fn every_encoding_is_read_from_a_file() {
    for (name, dump, _) in DUMPS {
        let mut value = bytes(dump);
        value.truncate(value.len() - FOOTER_BYTES);
        let mut writer = file::FileWriter::new(Vec::new(), &[]).expect("memory");
        writer.entry(0, &[&value[..1], b"\x01k", &value[1..]].concat()).expect("memory");
        let written = writer.end().expect("memory");
        let mut reader = file::FileReader::new(&written[..]).expect(name);
        let entry = file::Entry { database: 0, key: b"k".to_vec(), expire_at_ms: 0, value };
        assert_eq!(reader.next_part().expect(name), Some(file::Part::Entry(entry)), "{name}");
        assert_eq!(reader.next_part().expect(name), None, "{name}");
    }
}

#[test]
fn every_type_byte_has_one_owner() {
    let mut seen = std::collections::BTreeSet::new();
    for rdb_type in crate::DataType::all().filter_map(|it| it.rdb).flat_map(|codec| codec.types) {
        let RdbType { number, module, .. } = *rdb_type;
        assert!(
            seen.insert((number, module))
                && (module.is_some() || unsupported::find(number, Dialect::Redis).is_none()),
            "type {number}"
        );
    }
}

#[test]
fn both_forms_of_the_length_after_a_listpack_item_are_read() {
    for trailing in [&[0x7f, 0xff][..], &[0, 0xff, 0xff]] {
        let rest = [b"\x01\0\xf0\xfa\x3f\0\0", &[b'x'; 16_378][..], trailing, &[0xff]].concat();
        let (listpack, mut items) =
            ([&(rest.len() as u32 + 4).to_le_bytes(), &rest[..]].concat(), Items::new(20_000));
        assert_eq!((Pack::Listpack.read(&listpack, &mut items), items.len()), (Ok(()), 1));
    }
}

#[test]
fn hostile_values_are_refused() {
    let refused: [&[u8]; 17] = [
        b"",
        // An unknown type, a truncated hash with expiring fields, and the type of a module.
        b"\x08",
        b"\x18\x01a",
        b"\x07\0",
        // Lengths that announce more or fewer bytes than follow.
        b"\0\x02h",
        b"\0\x01hi",
        b"\x01\x81\xff\xff\xff\xff\xff\xff\xff\xff\x01a",
        b"\x04\x81\x80\0\0\0\0\0\0\0\x01a",
        // An empty list, a duplicate member, and a score of NaN.
        b"\x01\0",
        b"\x02\x02\x01a\x01a",
        b"\x05\x01\x01a\0\0\0\0\0\0\xf8\x7f",
        // Fields that expire too late, or lack an expiry.
        b"\x18\xff\xff\xff\xff\xff\xff\xff\xff\x01\x02\x01f\x01v",
        b"\x18\0\0\0\0\0\0\x01\0\x01\x01\x01f\x01v",
        b"\x19\0\0\0\0\0\0\0\0\x09\x09\0\0\0\x01\0\x01\x01\xff",
        // Compressed strings with an impossible length, a wrong length, and a reference to bytes before the start.
        b"\0\xc3\x02\x80\xff\xff\xff\xff\0a",
        b"\0\xc3\x02\x02\0a",
        b"\0\xc3\x04\x04\0a\x20\x01",
    ];
    for body in refused {
        let outcome = decode(&seal(body), 10_000).map(|dumped| shown(&dumped));
        assert_eq!(outcome, Err(DumpError::Format), "{}", body.escape_ascii());
    }
}

proptest! {
    /// A corrupted value must be handled safely even if its checksum is correct.
    #[test]
    fn changed_values_are_read_or_refused(
        which in 0..DUMPS.len(),
        changes in prop::collection::vec((any::<usize>(), any::<u8>()), 1..4),
    ) {
        let mut dump = bytes(DUMPS[which].1);
        dump.truncate(dump.len() - FOOTER_BYTES);
        for (at, byte) in changes {
            let at = at % dump.len();
            dump[at] = byte;
        }
        if let Ok(dumped) = decode(&seal(&dump), 10_000) {
            prop_assert!(dumped.items.iter().map(<[u8]>::len).sum::<usize>() <= 10_000);
        }
    }
}
