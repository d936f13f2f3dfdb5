//! Valid inputs, and random changes to them.

use rand::RngExt;
use rand::rngs::StdRng;

/// Byte sequences that the decoders treat specially.
const TELLING: [&[u8]; 12] = [
    b"\r\n",
    b"*",
    b"$",
    b"-1",
    b"0",
    b"99999999999999999999",
    b"\"",
    b"\xFF\xFF\xFF\xFF",
    b"\0\0\0\0",
    b"\x80",
    b"=",
    b"[",
];

/// Returns one of the seeds after a few random changes.
pub fn mutate(seeds: &[Vec<u8>], random: &mut StdRng) -> Vec<u8> {
    let mut bytes = seeds[random.random_range(0..seeds.len())].clone();
    for _ in 0..random.random_range(0..6) {
        let at = random.random_range(0..=bytes.len());
        let until = random.random_range(at..=bytes.len());
        match random.random_range(0..6) {
            0 if at < bytes.len() => bytes[at] = random.random(),
            1 if at < bytes.len() => bytes[at] ^= 1 << random.random_range(0..8),
            2 => {
                bytes.drain(at..until.min(at + 16));
            }
            3 => {
                let telling = TELLING[random.random_range(0..TELLING.len())];
                bytes.splice(at..at, telling.iter().copied());
            }
            4 => bytes.truncate(at),
            _ => {
                let other = &seeds[random.random_range(0..seeds.len())];
                let from = random.random_range(0..=other.len());
                bytes.splice(at..until, other[from..].iter().copied());
            }
        }
        bytes.truncate(16 << 10);
    }
    bytes
}

/// The bytes of each text.
pub fn texts(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

/// Valid inputs of `cjson.decode`.
pub fn json_samples() -> Vec<Vec<u8>> {
    texts(&[
        r#"{"id":17,"opts":{"delay":1.5e3,"tags":["a","b"],"keep":true},"parent":null}"#,
        r#" [ [], {}, [[false]], -0, 0.1, 1E-7, 123456789012345678 ] "#,
        r#""\"\\\/\b\f\n\r\t \u0000\u00e9\u20AC\ud83d\ude00 é""#,
        "[+1,007,0x1F,-0x.8p1,1.,-.5,inf,-Infinity,NaN,nan(a_1)]",
        "-12.5e+10",
    ])
}

/// Valid inputs of `cmsgpack.unpack`.
pub fn msgpack_samples() -> Vec<Vec<u8>> {
    let samples: [&[u8]; 5] = [
        b"\x83\xa2id\x11\xa4tags\x93\xa1a\xc0\xc3\x05\x81\xc2\x90",
        b"\xcc\xff\xcd\x01\x00\xce\x00\x01\x00\x00\xcf\x00\x00\x01\x00\x00\x00\x00\x00",
        b"\xff\xd0\x80\xd1\x80\x00\xd2\x80\x00\x00\x00\xd3\x80\x00\x00\x00\x00\x00\x00\x00",
        b"\xca\x3f\xc0\x00\x00\xcb\x3f\xb9\x99\x99\x99\x99\x99\x9a\xd9\x01a\xda\x00\x01b\xdb\x00\x00\x00\x01c",
        b"\xdc\x00\x01\xdd\x00\x00\x00\x01\xde\x00\x01\x01\xdf\x00\x00\x00\x01\x02\x03",
    ];
    samples.map(<[u8]>::to_vec).into()
}
