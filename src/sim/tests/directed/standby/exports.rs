//! An export beside a large value that a client keeps replacing.

use super::*;
use ringdove_sim::import::contents::Contents;

const STRING: &str = "SET busy";
const HASH: &str = "EVAL redis.call('DEL',KEYS[1]);redis.call('HSET',KEYS[1],'f',ARGV[1]) 1 busy";

/// The source needs half a second to send one version, and gets five versions a second. Returns how many of 100 small writes to
/// the same partition have reached the mirror after 0.4 s, and the number of cuts in that time.
fn prompt_writes(seed: u64, replace: &str, backlog_bytes_max: usize, is_finishing: bool) -> (usize, u64) {
    let config = EngineConfig { observer_bytes_per_s: 200_000, backlog_bytes_max, ..EngineConfig::default() };
    let mut stage = Stage::with_disks(seed, config, (1, 1), (1, 1));
    let version = |number: usize| format!("{replace} {}", format!("{number:05}").repeat(21_000));
    let mirror = stage.import.start_export();
    mirror.is_finishing.set(is_finishing);
    stage.until("the first cut", |_, _| mirror.cuts.get() > 0);
    stage.at_source(&version(0));
    stage.until("the first version", |_, _| mirror.contains("busy"));
    let (mut prompt, cuts) = (0, mirror.cuts.get());
    for number in 1..=101 {
        stage.at_source(&version(number));
        stage.at_source(&format!("SET small{number} v"));
        stage.pass(200);
        prompt += usize::from(mirror.contains(&format!("small{}", number - 1)));
        assert!(mirror.contains("busy"), "the key is missing after version {number}");
    }
    let cuts: u64 = mirror.cuts.get() - cuts;
    stage.until("the last version", |_, source| {
        Contents::of(source).is_some_and(|it| it.digest() == mirror.digest())
    });
    (prompt, cuts)
}

#[test]
fn a_large_busy_value_holds_up_no_other_key_of_an_export() {
    for seed in seeds(0..4) {
        // The small backlog keeps only the stubs of older versions.
        for (replace, backlog_bytes) in [(STRING, 64 << 20), (STRING, 1 << 20), (HASH, 64 << 20)] {
            let (prompt, cuts) = prompt_writes(seed, replace, backlog_bytes, false);
            assert!(prompt >= 70 && cuts >= 2, "{replace}: {prompt} writes, {cuts} cuts");
        }
    }
}

#[test]
fn an_export_that_is_finishing_reads_one_version_for_each_cut() {
    let (prompt, cuts) = prompt_writes(0, STRING, 64 << 20, true);
    assert!(prompt < 30 && cuts >= 30, "{prompt} writes, {cuts} cuts");
}
