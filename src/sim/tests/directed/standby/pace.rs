//! A standby keeps up with its source, despite full memory, long reads, failing cuts and long links.

use super::*;

const MEMORY_BYTES: u64 = 1 << 20;

/// A standby whose source has accepted writes until it was full.
fn filled(seed: u64, machines: u16, standby_bytes: u64) -> Stage {
    let mut stage = Stage::with_disks(seed, EngineConfig::default(), (4, 4), (machines, machines));
    stage.source.set_memory(MEMORY_BYTES);
    stage.import.target.set_memory(standby_bytes);
    stage.import.start();
    stage.catch_up();
    let is_full = (0..1_000).any(|key| {
        stage.pass(10);
        stage.at_source(&format!("SET key{key} {}", "x".repeat(4_000))).starts_with("-OOM")
    });
    assert!(is_full);
    stage
}

#[test]
fn a_standby_holds_all_that_a_source_of_its_size_holds() {
    for seed in seeds_at_least(2, 0..6) {
        let mut stage = filled(seed, 1 + seed as u16 % 3, MEMORY_BYTES);
        // The source stays full, and each write needs the room that a deletion in another partition has made.
        for key in 0..100 {
            stage.at_source(&format!("DEL key{key}"));
            stage.at_source(&format!("SET other{key} {}", "x".repeat(4_000)));
        }
        stage.catch_up();
        assert_eq!(keys(&stage.import.target), keys(&stage.source), "seed {seed}");
    }
}

/// Between two cuts, all data of a full source moves to one partition, and then on to each of the others.
#[test]
fn a_full_standby_applies_writes_that_need_the_deletions_of_other_partitions() {
    let mut stage = filled(1, 1, MEMORY_BYTES);
    stage.catch_up();
    stage.import.kill();
    for tag in ["a", "b", "c", "d"] {
        keys(&stage.source).keys().for_each(|key| _ = stage.at_source(&format!("DEL {key}")));
        stage.pass(500);
        (0..220).for_each(|key| _ = stage.at_source(&format!("SET {{{tag}}}{key} {}", "x".repeat(4_000))));
    }
    stage.import.start();
    stage.catch_up();
    assert!(stage.switch().0 > 150);
}

#[test]
fn a_standby_follows_a_source_that_exceeds_the_same_limit() {
    let mut stage = filled(2, 1, MEMORY_BYTES / 4);
    stage.source.set_memory(MEMORY_BYTES / 4);
    stage.catch_up();
    assert_eq!(keys(&stage.import.target), keys(&stage.source));
}

#[test]
fn a_smaller_standby_says_that_it_is_full_and_continues_once_the_data_fits() {
    for gets_memory in [true, false] {
        let mut stage = filled(2, 1, MEMORY_BYTES / 4);
        stage.pass(2_000);
        let problem = stage.status().progress.unwrap().problem;
        assert!(problem.as_ref().is_some_and(|problem| problem.contains("memory")), "{problem:?}");
        assert!(keys(&stage.import.target).len() < keys(&stage.source).len() * 2 / 3);
        if gets_memory {
            stage.import.target.set_memory(MEMORY_BYTES);
        } else {
            keys(&stage.source).keys().skip(5).for_each(|key| _ = stage.at_source(&format!("DEL {key}")));
        }
        stage.catch_up();
        assert_eq!(keys(&stage.import.target), keys(&stage.source));
        assert_eq!(stage.status().progress.unwrap().problem, None);
    }
}

/// Each reader sends reads of 1.5 s, one after the other. Each partition has a lane of its own.
#[test]
fn long_reads_stop_neither_the_cuts_nor_the_writes_of_other_lanes() {
    let cases = [(1, &[0, 1, 2][..]), (3, &[1]), (1, &[1]), (1, &[0]), (3, &[0, 2])];
    for seed in seeds_at_least(2, 0..10) {
        let (machines, busy) = cases[seed as usize % cases.len()];
        let config = EngineConfig { lanes: 4, short_steps_max: 200_000, ..EngineConfig::default() };
        let mut stage = Stage::with_disks(seed, config, (4, 4), (machines, 1));
        let lists: Vec<String> =
            busy.iter().map(|&partition| stage.source.key_in(PartitionId(partition), "k")).collect();
        lists.iter().for_each(|list| _ = stage.at_source(&format!("RPUSH {list}{}", " 1".repeat(3_000))));
        stage.import.start();
        stage.catch_up();
        stage.source.job_us = Some(1_500_000);
        let (counter, mut longest_us) = (stage.source.key_in(PartitionId(3), "k"), 0);
        let mut reads: Vec<Vec<u64>> = vec![Vec::new(); lists.len()];
        for turn in 0..200 {
            // The readers begin at different times, and each has its next read waiting.
            for (list, numbers) in lists.iter().zip(&mut reads).take(1 + turn / 4) {
                numbers.retain(|&number| stage.source.try_answer(number).is_none());
                numbers.resize_with(2, || stage.send(MapId(0), &words(&format!("SORT_RO {list} LIMIT 0 1"))));
            }
            let sent_us = stage.source.now().mono_us;
            assert_eq!(stage.at_source(&format!("INCR {counter}")), format!(":{}", turn + 1));
            longest_us = longest_us.max(stage.source.now().mono_us - sent_us);
            stage.pass(100);
        }
        assert!(reads.iter().all(|numbers| numbers[0] + 5 < numbers[1]), "the reads are not long");
        let arrived: u64 =
            stage.at_target(&format!("GET {counter}")).rsplit(' ').next().unwrap().parse().unwrap_or(0);
        assert!(
            arrived > 120 && longest_us < 100_000,
            "{machines} {busy:?}: {arrived} writes, {longest_us} µs"
        );
    }
}

/// While one partition is offline, the others receive many times as much as the source keeps for observers.
#[test]
fn an_import_keeps_pulling_while_cuts_fail() {
    let settings = ClusterSettings { partitions: 4, replicas: 1, min_copies: 1, survival: Survival::Auto };
    let mut stage = Stage::with_disks(4, EngineConfig::default(), (1, 1), (1, 1));
    stage.source.cluster = formed_with(4, small_backlog(), settings, 3).0;
    stage.import.start();
    stage.catch_up();
    let [(home, key), _, (absent, _)] = stage.primaries();
    stage.source.pause(absent, 30 * SECOND_US);
    let (cuts, rounds) = (stage.import.cuts, stage.import.copy_rounds());
    for turn in 0..250 {
        stage.send_at(home, MapId(0), &words(&format!("SET {key} {turn:04000}")));
        stage.pass(100);
    }
    assert_eq!((stage.import.cuts, keys(&stage.import.target).len()), (cuts, 0));
    stage.catch_up();
    assert_eq!((stage.import.copy_rounds(), keys(&stage.import.target).len()), (rounds, 1));
}

/// Either the cuts fail, or the cuts succeed and one node sends no records.
#[test]
fn an_import_that_reaches_no_cut_stops_pulling_at_its_budget() {
    let faults: [fn(PartitionId, &Request) -> bool; 2] = [
        |_, request| matches!(request, Request::Cut(_)),
        |to, request| to == HOME && matches!(request, Request::Pull(_) | Request::NodePull(_)),
    ];
    for fault in faults {
        let mut stage = Stage::following(6, EngineConfig::default(), (4, 1));
        let [(_, small), (_, large), _] = stage.primaries();
        let received_in = |stage: &mut Stage, seconds: u64| {
            let before = stage.import.received_bytes;
            for turn in 0..5 * seconds {
                stage.at_source(&format!("INCR {small}"));
                stage.at_source(&format!("SET {large} {turn:02000}"));
                stage.pass(200);
            }
            stage.import.received_bytes - before
        };
        stage.import.set_budget(50_000);
        received_in(&mut stage, 1);
        stage.import.withholds_from_source = fault;
        let bytes = [12, 18].map(|seconds| received_in(&mut stage, seconds));
        assert!(bytes[0] > 50_000 && bytes[1] < 2_000, "{bytes:?}");
        let rounds = stage.import.copy_rounds();
        stage.import.withholds_from_source = |_, _| false;
        stage.catch_up();
        assert_eq!((keys(&stage.import.target), stage.import.copy_rounds()), (keys(&stage.source), rounds));
    }
}

#[test]
fn a_resumed_import_applies_records_without_a_cut_only_beyond_its_budget() {
    for (budget_bytes, copies) in [(100_000, true), (10_000_000, false)] {
        let mut stage = Stage::following(7, EngineConfig::default(), (1, 1));
        stage.import.kill();
        (0..20).for_each(|key| _ = stage.at_source(&format!("SET key{key} {key:050000}")));
        let rounds = stage.import.copy_rounds();
        stage.import.set_budget(budget_bytes);
        stage.import.start();
        stage.catch_up();
        assert_eq!((keys(&stage.import.target).len(), stage.import.copy_rounds() > rounds), (20, copies));
    }
}

#[test]
fn a_source_with_many_partitions_switches_over_a_long_link() {
    let mut stage = Stage::with_disks(5, EngineConfig::default(), (1, 4), (1, 1));
    (stage.source.cluster, stage.import.delay_us) = (cluster(5, EngineConfig::default(), 1_024, 1), 100_000);
    stage.import.start();
    stage.catch_up();
    let (requests, began_us) = (stage.import.source_requests, stage.source.now().mono_us);
    stage.import.request_switch();
    while stage.import.switched().is_none() {
        assert!(stage.source.now().mono_us < began_us + 5 * SECOND_US);
        if role(&stage.source) == ClusterRole::Open {
            (0..2_000).for_each(|key| _ = stage.send(MapId(0), &words(&format!("INCR key{key}"))));
            stage.source.replies.retain(|(_, id, _)| id.sink != 1);
        }
        stage.pass(300);
    }
    assert_eq!(stage.import.switched(), Some(&Ok(())));
    assert_eq!(keys(&stage.import.target), keys(&stage.source));
    assert!(stage.import.source_requests - requests < 100, "{}", stage.import.source_requests - requests);
}

#[test]
fn replaced_large_values_may_fill_the_buffer_of_an_import() {
    let config = EngineConfig { backlog_bytes_max: 2_000_000, ..EngineConfig::default() };
    let (mut stage, value) = (Stage::following(1, config, (1, 1)), "x".repeat(100_000));
    (0..5).for_each(|key| assert_eq!(stage.at_source(&format!("SET old{key} {value}")), "+OK"));
    stage.catch_up();
    stage.import.is_cut_off = true;
    stage.pass(500);
    let primary = stage.source.agreed().unwrap().partitions[0].primary;
    let before: u64 = stage.source.engine(primary).observer_bytes().1;
    (0..16).for_each(|_| assert_eq!(stage.at_source(&format!("SET busy {value}")), "+OK"));
    stage.pass(500);
    stage.import.is_cut_off = false;
    stage.catch_up();
    let sent: u64 = stage.source.engine(primary).observer_bytes().1 - before;
    assert!(sent >= 1_600_000, "the import has fallen out of the backlog, and has read only {sent} bytes");
}
