//! Tests the matching of groups against its definition, and the text form of a list.

use super::*;
use proptest::prelude::*;

#[test]
fn the_matching_part_of_the_hashed_text_decides_the_slot() {
    let groups: KeyGroups = "default,bull:*:".parse().unwrap();
    for (key, hashed) in [
        ("bull:mail:17", "bull:"),
        ("bull:{mail}:17", "mail"),
        ("x{bull:mail}", "bull:"),
        ("bull", "bull"),
        ("queues:default", "queues:"),
        ("laravel_database_queues:default:delayed", "laravel_database_queues:"),
        ("app:queues:default", "app:queues:default"),
        ("bq:mail:jobs", "bq:mail:"),
        ("dramatiq:default.msgs", "dramatiq"),
        ("", ""),
    ] {
        assert_eq!(groups.slot(key.as_bytes()), Slot::of(hashed.as_bytes()), "{key}");
    }
}

#[test]
fn braces_and_colons_are_found_at_every_position() {
    let groups = KeyGroups::job_queues();
    for (before, after) in (0..400).map(|number| ("x".repeat(number / 20), ":".repeat(number % 20))) {
        assert_eq!(groups.slot(format!("{before}{{a}}{after}").as_bytes()), Slot::of(b"a"));
        let part = format!("{before}queues:");
        assert_eq!(groups.slot(format!("{part}{after}").as_bytes()), Slot::of(part.as_bytes()));
    }
}

#[test]
fn lists_are_parsed_and_checked() {
    assert_eq!("default".parse(), Ok(KeyGroups::job_queues()));
    assert_eq!("none".parse(), Ok(KeyGroups::default()));
    assert_eq!("b:, a:,b:".parse::<KeyGroups>().unwrap().to_string(), "a:,b:");
    let many: String = Vec::from_iter((0..=COUNT_MAX).map(|number| number.to_string())).join(",");
    for text in ["", "a,,b", "bull:*", "{a}", "a b", &"x".repeat(65), &many] {
        assert!(text.parse::<KeyGroups>().is_err(), "{text}");
    }
    assert!(postcard::from_bytes::<KeyGroups>(b"\x01\x01*").is_err());
}

#[test]
fn the_remedy_names_a_group_of_all_keys() {
    let group = |keys: &str| common_group(&Vec::from_iter(keys.split(' ').map(str::as_bytes)));
    assert_eq!(group("shop:a:1 x{shop:a:2}").as_deref(), Some("shop:"));
    assert_eq!(group("jobs:waiting jobs 1700").as_deref(), Some("jobs"));
    assert_eq!(group("asgi").as_deref(), Some("asgi"));
    assert_eq!(["shop:a sale:a", "ab", "a,b:1 a,b:2"].map(group), [None, None, None]);
    assert!(remedy(KeyGroups::job_queues().as_slice(), Some("shop:")).ends_with("'default,shop:'"));
}

#[test]
fn the_group_of_a_script_widens_to_help_all_its_calls() {
    let widened = |groups: &str| {
        let calls = groups.split(' ').map(|group| Misfit::new("script", Some(group.to_owned()), None));
        let last = calls.reduce(|earlier, mut call| {
            call.widen(&earlier);
            call
        });
        last.unwrap().group.unwrap_or_default()
    };
    assert_eq!(widened("user17: user18: user9:"), "user*:");
    assert_eq!(widened("jobs: jobs"), "jobs");
    assert_eq!(widened("shop: shop:"), "shop:");
    assert_eq!(widened("één: éèn: één:"), "");
}

fn matches_exactly(group: &[u8], text: &[u8]) -> bool {
    match (group, text) {
        ([b'*', rest @ ..], _) if matches_exactly(rest, text) => true,
        ([b'*', ..], [first, tail @ ..]) => *first != b':' && matches_exactly(group, tail),
        ([wanted, rest @ ..], [first, tail @ ..]) => wanted == first && matches_exactly(rest, tail),
        _ => group.is_empty() && text.is_empty(),
    }
}

proptest! {
    #[test]
    fn the_filters_and_the_search_find_the_shortest_match(
        list in prop::collection::vec("[ab:*]{0,5}[ab:]", 1..4),
        texts in prop::collection::vec("[ab]{0,12}[ab:]{0,8}", 32),
    ) {
        let groups = KeyGroups::new(list.clone()).unwrap();
        for text in texts.iter().map(String::as_bytes) {
            let mut parts = (0..=text.len()).map(|len| &text[..len]);
            let shortest = parts.find(|part| list.iter().any(|group| matches_exactly(group.as_bytes(), part)));
            prop_assert_eq!(groups.matching_part(text), shortest);
            prop_assert_eq!(groups.slot(text), Slot::of(shortest.unwrap_or(text)));
        }
    }
}
