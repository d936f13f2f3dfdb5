//! The codecs and the other items of version 0.4.0 that need no running node.

use bytes::Bytes;
use ringdove::Error;
use ringdove::codec::{Binary, Codec, Decimal, Encoding, Integer, Json, Postcard, Utf8};
use ringdove::config::KeyGroups;
use ringdove::error::WriteOutcome;
use ringdove::map::{EntryCodec, JsonKey, Key, LoadOptions, MapOptions};
use ringdove::types::{FilesError, Secret, Slot, TlsError, Trust};
use std::borrow::Cow;
use std::fmt::Debug;
use std::time::Duration;

/// A codec of a program.
#[derive(Clone)]
struct Digits;

impl Encoding for Digits {
    fn name(&self) -> &str {
        "digits"
    }
}

impl Decimal for Digits {}

impl<V: Integer> Codec<V> for Digits {
    fn encode<'a>(&self, value: &'a V) -> Result<Cow<'a, [u8]>, Error> {
        Ok(value.to_string().into_bytes().into())
    }

    fn decode(&self, bytes: &[u8]) -> Result<V, Error> {
        let number: i64 = Utf8.decode(bytes)?;
        V::try_from(number).map_err(|_| Error::Decode(number.to_string()))
    }
}

/// A new build reads the data that an old one stored.
#[test]
fn codecs_store_values_as_they_did() {
    fn value<V: PartialEq + Debug>(codec: impl Codec<V> + EntryCodec<V>, value: V, stored: &[u8]) {
        assert_eq!(&*codec.encode(&value).expect("bytes"), stored);
        assert_eq!(codec.decode(stored), Ok(value));
    }
    value(Json, (true, Some("a".to_owned()), vec![-1.5f64]), br#"[true,"a",[-1.5]]"#);
    value(Postcard, 300u64, &[0xac, 0x02]);
    value(Utf8, "text".to_owned(), b"text");
    value(Utf8, -7i8, b"-7");
    value(Binary, vec![0u8, 255], &[0, 255]);
    value(Binary, Bytes::from_static(b"raw"), b"raw");
    value(Digits, -7i64, b"-7");
    value(Digits, 7u64, b"7");
    assert!(matches!(Json.encode(&f64::NAN), Err(Error::Encode(_))));
    assert!(matches!(Codec::<u8>::decode(&Json, b"x"), Err(Error::Decode(_))));
    assert_eq!(
        [Json.name(), Postcard.name(), Utf8.name(), Binary.name()],
        ["json", "postcard", "text", "bytes"]
    );

    let key = JsonKey((1u8, true));
    assert_eq!(&*key.to_bytes().expect("bytes"), b"[1,true]");
    assert_eq!(JsonKey::<(u8, bool)>::from_bytes(b"[1,true]".to_vec()), Ok(key));
    fn is_decimal<E: Decimal>() {}
    is_decimal::<Json>();
    is_decimal::<Utf8>();
}

#[test]
fn options_and_errors_are_built_as_they_were() {
    let second = Duration::from_secs(1);
    assert_eq!(
        MapOptions::new().ttl(second).idle(2 * second).bytes_max(9u64),
        MapOptions { ttl: Some(second), idle: Some(2 * second), bytes_max: Some(9) }
    );
    assert_eq!(LoadOptions::from(second), LoadOptions::new(second));
    assert_ne!(LoadOptions::new(second).lease(second), LoadOptions::new(second).lease(2 * second));
    assert_eq!(Error::of_reply("ENCODING x"), Error::Encoding("x".to_owned()));
    assert_eq!(Error::of_reply("NOMAP x"), Error::MapRefused("x".to_owned()));
    assert_eq!(Error::Encoding(String::new()).write_outcome(), WriteOutcome::NotDone);
}

#[test]
fn key_groups_are_values() {
    let groups: Result<KeyGroups, String> = KeyGroups::new(vec!["shop:".to_owned(), "a:*:".to_owned()]);
    let groups: KeyGroups = groups.expect("valid groups");
    let sorted: &[String] = groups.as_slice();
    assert_eq!(sorted, ["a:*:", "shop:"]);
    assert_eq!(groups.to_string().parse(), Ok(groups.clone()));
    assert!(groups.contains(b"a:1:b") && !groups.contains(b"a:1"));
    assert_eq!([groups.slot(b"a:1:b"), groups.slot(b"b")], [Slot::of(b"a:1:"), Slot::of(b"b")]);
    let none: &'static KeyGroups = KeyGroups::NONE;
    assert!(none.is_empty() && *none == KeyGroups::default() && KeyGroups::job_queues().contains(b"bull:1"));
    let stored: &str = r#"["a:*:","shop:"]"#;
    assert_eq!(serde_json::to_string(&groups).expect("JSON"), stored);
    assert_eq!(serde_json::from_str::<KeyGroups>(stored).expect("groups"), groups);
}

#[test]
fn a_secret_has_a_predecessor_and_an_authority() {
    let [secret, previous] = ["correct horse battery staple", "an earlier horse and its battery"]
        .map(|text| Secret::new(text).expect("a secret"));
    let secret: Secret = secret.with_previous(previous);
    let authority: Result<String, TlsError> = Trust::authority_of(&secret);
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), authority.expect("a certificate")).expect("a file");
    let trust: Result<Trust, FilesError> = Trust::from_authority_file(file.path());
    assert!(!trust.expect("trust").is_development());
}
