//! Writes and reads values of many shapes through every codec, also with types that have changed in between.

use super::*;
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt::Debug;

/// The shapes that every format of serde supports.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Plain {
    Unit,
    Signed(i64),
    Wide(u128),
    Single(f32),
    Double(f64),
    Text(String, char),
    Optional(Option<Option<Box<Plain>>>),
    Nothing(Option<()>),
    List(Vec<Plain>),
    Named { numbered: BTreeMap<i16, Plain>, flag: bool },
    Paired(BTreeMap<(u8, u8), u8>),
}

/// The shapes that need a self-describing format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
enum Tagged {
    Wrapped {
        plain: Plain,
    },
    Sparse {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        #[serde(flatten)]
        rest: BTreeMap<String, i32>,
    },
    Either {
        either: Untagged,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Wide(u128),
    Number(f64),
    Word(String),
}

fn plain() -> impl Strategy<Value = Plain> {
    let leaf = prop_oneof![
        Just(Plain::Unit),
        any::<i64>().prop_map(Plain::Signed),
        any::<u128>().prop_map(Plain::Wide),
        proptest::num::f32::ANY.prop_map(Plain::Single),
        proptest::num::f64::ANY.prop_map(Plain::Double),
        any::<(String, char)>().prop_map(|(text, letter)| Plain::Text(text, letter)),
        any::<Option<()>>().prop_map(Plain::Nothing),
        btree_map(any::<(u8, u8)>(), any::<u8>(), 0..2).prop_map(Plain::Paired),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            option::of(option::of(inner.clone().prop_map(Box::new))).prop_map(Plain::Optional),
            vec(inner.clone(), 0..3).prop_map(Plain::List),
            (btree_map(any::<i16>(), inner, 0..3), any::<bool>())
                .prop_map(|(numbered, flag)| Plain::Named { numbered, flag }),
        ]
    })
}

fn tagged() -> impl Strategy<Value = Tagged> {
    let either = prop_oneof![
        any::<u128>().prop_map(Untagged::Wide),
        proptest::num::f64::ANY.prop_map(Untagged::Number),
        any::<String>().prop_map(Untagged::Word),
    ];
    prop_oneof![
        plain().prop_map(|plain| Tagged::Wrapped { plain }),
        (option::of(any::<String>()), btree_map("[a-c]{2}", any::<i32>(), 0..3))
            .prop_map(|(note, rest)| Tagged::Sparse { note, rest }),
        either.prop_map(|either| Tagged::Either { either }),
    ]
}

/// Whether JSON can hold a value.
fn fits_json(value: &Plain) -> bool {
    match value {
        Plain::Single(number) => number.is_finite(),
        Plain::Double(number) => number.is_finite(),
        Plain::Optional(inner) => inner.as_ref().is_none_or(|inner| inner.as_deref().is_some_and(fits_json)),
        Plain::Nothing(inner) => inner.is_none(),
        Plain::List(items) => items.iter().all(fits_json),
        Plain::Named { numbered, .. } => numbered.values().all(fits_json),
        Plain::Paired(pairs) => pairs.is_empty(),
        Plain::Unit | Plain::Signed(_) | Plain::Wide(_) | Plain::Text(..) => true,
    }
}

fn read_as<V, W, E: Codec<V> + Codec<W>>(codec: E, value: &V) -> Result<W, Error> {
    let bytes = codec.encode(value)?;
    assert_eq!(codec.encode_in(value, &mut [0; 16]).as_ref(), Ok(&bytes));
    codec.decode_owned(bytes.into_owned())
}

/// The text of a value tells NaN from other numbers, and 0 from -0.
fn comes_back<V: Debug>(codec: impl Codec<V>, value: &V) -> Result<bool, Error> {
    read_as(codec, value).map(|read: V| format!("{read:?}") == format!("{value:?}"))
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Account {
    user: u32,
    admin: u32,
    name: String,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Shorter {
    admin: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Reordered {
    name: String,
    admin: u32,
    user: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Longer {
    #[serde(default)]
    logins: u32,
    user: u32,
    email: Option<String>,
    admin: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Stricter {
    user: u8,
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), cases: 512, ..ProptestConfig::default() })]

    #[test]
    fn json_returns_a_value_unchanged_or_refuses_to_write_it(value in plain()) {
        match comes_back(Json, &value) {
            Ok(is_equal) => prop_assert!(is_equal && fits_json(&value)),
            Err(error) => prop_assert!(matches!(error, Error::Encode(_)) && !fits_json(&value), "{error}"),
        }
    }

    #[test]
    fn json_returns_no_wrong_value_with_any_attribute(value in tagged()) {
        let result = comes_back(Json, &value);
        prop_assert!(matches!(result, Ok(true) | Err(Error::Encode(_))), "{result:?}");
        let is_sparse = matches!(value, Tagged::Sparse { .. });
        prop_assert!(result.is_ok() || !is_sparse);
    }

    #[test]
    fn postcard_returns_each_value(value in plain()) {
        prop_assert_eq!(comes_back(Postcard, &value), Ok(true));
    }

    #[test]
    fn text_and_bytes_are_stored_unchanged(text: String, bytes: Vec<u8>, number: i64) {
        prop_assert_eq!(&*Utf8.encode(&text).unwrap(), text.as_bytes());
        prop_assert_eq!(&*Binary.encode(&bytes).unwrap(), &bytes[..]);
        prop_assert_eq!(Utf8.encode(&number), Json.encode(&number));
        let results = [comes_back(Utf8, &text), comes_back(Utf8, &number), comes_back(Binary, &bytes), comes_back(Binary, &Bytes::from(bytes))];
        prop_assert!(results.iter().all(|result| *result == Ok(true)));
    }

    #[test]
    fn a_changed_struct_reads_the_right_fields_from_json(user in prop_oneof![0u32..300, any::<u32>()], admin: u32, name: String) {
        let old = Account { user, admin, name: name.clone() };
        prop_assert_eq!(read_as(Json, &old), Ok(Shorter { admin }));
        prop_assert_eq!(read_as(Json, &old), Ok(Reordered { name, admin, user: user.into() }));
        prop_assert_eq!(read_as(Json, &old), Ok(Longer { logins: 0, user, email: None, admin }));
        prop_assert_eq!(read_as(Json, &old).ok(), u8::try_from(user).ok().map(|user| Stricter { user }));
        let shorter = Shorter { admin };
        prop_assert!(matches!(read_as::<_, Account, _>(Json, &shorter), Err(Error::Decode(_))));
        prop_assert!(matches!(read_as::<_, Shorter, _>(Postcard, &old), Err(Error::Decode(_))));
    }
}

#[test]
fn json_refuses_what_it_could_not_read() {
    let nested = |levels| (0..levels).fold(json!(1), |inner, _| json!([inner]));
    assert_eq!(comes_back(Json, &nested(127)), Ok(true));
    assert!(matches!(comes_back(Json, &nested(128)), Err(Error::Encode(_))));
    assert!(matches!(
        comes_back(Json, &Tagged::Wrapped { plain: Plain::Wide(u128::MAX) }),
        Err(Error::Encode(_))
    ));
    assert_eq!(
        Json.encode(&vec![1.0, f64::NAN]),
        Err(Error::Encode("JSON cannot hold the number NaN".into()))
    );
}

#[test]
fn a_type_that_tells_null_from_absent_keeps_both() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Patch {
        #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
        email: Option<Option<String>>,
    }
    fn present<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Option<Option<String>>, D::Error> {
        Deserialize::deserialize(input).map(Some)
    }
    for email in [None, Some(None), Some(Some("a".to_owned()))] {
        assert_eq!(comes_back(Json, &Patch { email }), Ok(true));
    }
}

#[test]
fn json_refuses_what_would_come_back_as_another_value() {
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Member {
        User { id: u32 },
        Banned { id: u32, reason: String },
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct Counts {
        counts: BTreeMap<u32, u32>,
    }
    #[derive(Debug, Default, Serialize, Deserialize)]
    struct Profile {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        role: Option<String>,
        #[serde(flatten)]
        counts: Option<Counts>,
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct Tags {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        tags: Vec<String>,
    }
    assert_eq!(comes_back(Json, &Member::User { id: 1 }), Ok(true));
    assert_eq!(comes_back(Json, &Profile::default()), Ok(true));
    for result in [
        comes_back(Json, &Member::Banned { id: 1, reason: "spam".into() }),
        comes_back(Json, &Profile { role: None, counts: Some(Counts { counts: [(1, 2)].into() }) }),
        comes_back(Json, &Tags { tags: Vec::new() }),
    ] {
        assert!(matches!(result, Err(Error::Encode(_))), "{result:?}");
    }
}

#[test]
fn json_accepts_hash_tables_and_fields_that_are_only_written() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Page {
        readers: std::collections::HashSet<Option<u8>>,
        #[serde(skip_deserializing)]
        summary: Option<String>,
    }
    let page = Page { readers: (0..50).map(Some).chain([None]).collect(), summary: Some("derived".into()) };
    assert_eq!(read_as(Json, &page), Ok(Page { summary: None, ..page }));
}
