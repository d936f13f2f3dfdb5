//! The maps that `map`, `map_with`, `unnamed` and `bytes` wrote in versions 0.1.0 to 0.5.0 stay readable. Those methods recorded no
//! encoding, and sent the commands of [`WRITTEN`].

use ringdove::codec::{Binary, Codec, Postcard, Utf8};
use ringdove::map::Key;
use ringdove::types::{MapDefaults, MapId, Reply};
use ringdove::{Caller, Client, Error};
use std::borrow::Cow;

/// The name of a map, and a write to that map. The unnamed map has an empty name.
const WRITTEN: &[(&str, &[&[u8]])] = &[
    // `300u64`, and `49u64`, which is also the digit 1.
    ("old serde", &[b"SET", b"number", b"\xac\x02"]),
    ("old serde", &[b"SET", b"digit", b"1"]),
    ("", &[b"SET", b"old number", b"\xac\x02"]),
    // `(true, Some("a"), vec![-1i32])`, under the key `Coded((1u8, true))`.
    ("old serde", &[b"SET", b"\x01\x01", b"\x01\x01\x01a\x01\x01"]),
    // `300u64` in each kind of collection. The set's member is `Coded(300u64)`.
    ("old serde", &[b"HSET", b"hash", b"field", b"\xac\x02"]),
    ("old serde", &[b"RPUSH", b"list", b"\xac\x02"]),
    ("old serde", &[b"SADD", b"set", b"\xac\x02"]),
    ("old serde", &[b"XADD", b"stream", b"*", b"value", b"\xac\x02"]),
    // A `Counter` beside those values.
    ("old serde", &[b"INCRBY", b"counter", b"2"]),
    // `Text` and `Raw`.
    ("old text", &[b"SET", b"key", b"text"]),
    ("old raw", &[b"SET", b"key", b"\0\xff"]),
    ("", &[b"SET", b"old raw", b"\0\xff"]),
];

/// The replacement for `Coded` that the documentation of [`Key`] gives.
#[derive(Debug, PartialEq)]
struct PostcardKey<T>(T);

impl<T: serde::Serialize + serde::de::DeserializeOwned> Key for PostcardKey<T> {
    type Owned = Self;

    fn to_bytes(&self) -> Result<Cow<'_, [u8]>, Error> {
        Postcard.encode(&self.0)
    }

    fn from_bytes(bytes: Vec<u8>) -> Result<Self, Error> {
        Postcard.decode(&bytes).map(PostcardKey)
    }
}

pub async fn read_all(client: &Client) -> Result<(), Error> {
    for &(name, command) in WRITTEN {
        let map =
            if name.is_empty() { MapId(0) } else { client.open_map(name, MapDefaults::default()).await? };
        client.call(map, command).await?;
    }

    // As JSON, the value 49 would be read as 1.
    let refusal: Error = client.open::<str, u64>("old serde").await.expect_err("no codec is named");
    assert!(matches!(&refusal, Error::Encoding(text) if text.contains("Postcard")), "{refusal}");
    let map = client.open::<str, u64>("old serde").codec(Postcard).await?;
    assert_eq!(map.get_many(["number", "digit"]).await?, [Some(300), Some(49)]);
    assert_eq!(map.hash::<str, u64, _>("hash")?.get("field").await?, Some(300));
    assert_eq!(map.list::<u64, _>("list")?.range(0, -1).await?, [300]);
    assert_eq!(map.set_of::<PostcardKey<u64>, _>("set")?.members().await?, [PostcardKey(300)]);
    assert_eq!(map.stream::<u64, _>("stream")?.range(.., 1).await?[0].value, Ok(300));
    assert_eq!(map.with_unchecked_codec::<i64, _>(Utf8).increment("counter", 1).await?, 3);
    assert!(matches!(client.open::<str, u64>("old serde").await, Err(Error::Encoding(_))));

    // A program of an earlier version can read what this one writes.
    map.set("new", &300).await?;
    assert_eq!(client.call(map.id(), &[b"GET", b"new"]).await?, Reply::Bulk(vec![0xac, 0x02]));

    type Tuple = (bool, Option<String>, Vec<i32>);
    let coded = client.open::<PostcardKey<(u8, bool)>, Tuple>("old serde").codec(Postcard).await?;
    assert_eq!(coded.get(&PostcardKey((1, true))).await?, Some((true, Some("a".to_owned()), vec![-1])));

    let text = client.open::<str, String>("old text").codec(Utf8).await?;
    assert_eq!(text.get("key").await?.as_deref(), Some("text"));
    let raw = client.open::<str, Vec<u8>>("old raw").codec(Binary).await?;
    assert_eq!(raw.get("key").await?, Some(vec![0, 255]));

    let unnamed = client.open_unnamed::<str, u64>().codec(Postcard).await?;
    assert_eq!(unnamed.get("old number").await?, Some(300));
    let bytes = client.open_unnamed::<[u8], Vec<u8>>().codec(Binary).await?;
    assert_eq!(bytes.get(b"old raw").await?, Some(vec![0, 255]));
    Ok(())
}
