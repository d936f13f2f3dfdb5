//! One of the clusters goes back in time, through a power cut or restored directories.

use super::*;
use crate::mutants::catches;
use ringdove_core::mutants::{Mutant, Mutation};
use ringdove_core::table::Survival;
use ringdove_sim::cluster::Directories;
use ringdove_sim::disk::Disk;
use ringdove_sim::faults::sever;
use ringdove_sim::import::RandomImport;
use ringdove_sim::terms::{FaultMode, Terms};

/// The ways in which a cluster returns to the moment of a copy, at which its journals were last synced.
const REWINDS: [fn(&Directories) -> Blackout<'_>; 3] =
    [|_| Blackout::WorstPowerCut, |copy| Blackout::Restore(copy), |copy| Blackout::Rollback(copy)];

/// A standby that has the source's 20 keys, and copies of the directories of the source and of the standby. Neither cluster
/// syncs its journals again before it restarts.
fn synced(seed: u64, mutation: Mutation, machines: (u16, u16)) -> (Stage, Directories, Directories) {
    let mut stage = Stage::with_disks(seed, mutated(mutation), (4, 8), machines);
    stage.write("early", 20);
    stage.import.start();
    stage.catch_up();
    stage.pass(1_500);
    (stage.source.sync_us, stage.import.target.sync_us) = (Some(1_000 * SECOND_US), Some(1_000 * SECOND_US));
    let (of_source, of_standby) = (stage.source.copy_directories(), stage.import.target.copy_directories());
    (stage, of_source, of_standby)
}

/// Restarts all nodes, of which only some lose their unsynced bytes.
fn restart_with_power_cuts(cluster: &mut Cluster, loses: impl Fn(NodeId) -> bool) {
    cluster.disks.values_mut().filter(|disk| disk.user.is_some_and(&loses)).for_each(Disk::cut_to_synced);
    cluster.sync_us = Some(SECOND_US);
    cluster.restart_after(Blackout::Kill);
}

impl Stage {
    fn restart_source(&mut self, blackout: Blackout<'_>) {
        self.source.sync_us = Some(SECOND_US);
        self.source.restart_after(blackout);
        self.until("the source is back", |_, source| whole(source));
    }

    fn restart_standby(&mut self, blackout: Blackout<'_>) {
        self.import.target.sync_us = Some(SECOND_US);
        self.import.target.restart_after(blackout);
        self.until("the standby is back", |import, _| whole(&import.target));
    }

    /// Starts an import that must be refused, and returns the reason.
    #[track_caller]
    fn refused_import(&mut self) -> String {
        self.import.start();
        self.until("the import ends", |import, _| import.ending().is_some());
        self.import.ending().unwrap().as_ref().unwrap_err().to_string()
    }

    /// Whether the import reports a loss before it reaches another cut.
    fn stops(&mut self) -> bool {
        let cuts = self.import.cuts;
        self.until("an ending or a cut", |import, _| import.ending().is_some() || import.cuts > cuts);
        self.import.ending() == Some(&Err(Error::Lost))
    }
}

#[test]
fn a_standby_repairs_what_it_has_lost() {
    for seed in seeds_at_least(6, 0..24) {
        let (mut stage, _, copy) =
            synced(seed, Mutation::default(), (1, if seed / 2 % 2 == 0 { 3 } else { 1 }));
        stage.write("late", 20);
        stage.catch_up();
        let is_restarted = seed % 2 == 1;
        if is_restarted {
            stage.import.kill();
        }
        stage.restart_standby(REWINDS[seed as usize % 3](&copy));
        if is_restarted {
            assert_eq!(keys(&stage.import.target).len(), 20, "seed {seed}");
            stage.import.start();
        }
        // No further write reveals the hole.
        stage.catch_up();
        assert_eq!(keys(&stage.import.target), keys(&stage.source), "seed {seed}");
        let opened = stage.promote();
        assert!(opened.is_at_cut && !opened.has_lost, "seed {seed}: {opened:?}");
    }
}

/// The restored Raft log names the previous import.
#[test]
fn an_import_continues_with_a_standby_that_has_forgotten_it() {
    let (mut stage, _, copy) = synced(1, Mutation::default(), (1, 1));
    stage.import.start();
    stage.write("late", 20);
    stage.catch_up();
    stage.restart_standby(Blackout::Rollback(&copy));
    stage.catch_up();
    assert_eq!(keys(&stage.import.target), keys(&stage.source));
}

/// A standby that had 60 keys. Only the machines without the import's progress lose their last writes.
fn after_a_partial_power_cut(seed: u64) -> Stage {
    let (mut stage, ..) = synced(seed, Mutation::default(), (1, 3));
    stage.write("late", 40);
    stage.catch_up();
    stage.import.kill();
    let spared = stage.import.target.agreed().unwrap().partitions[HOME.index()].primary;
    restart_with_power_cuts(&mut stage.import.target, |node| node != spared);
    stage
}

#[test]
fn a_forced_promotion_admits_a_power_cut() {
    let mut losses = 0;
    for seed in seeds_at_least(3, 0..6) {
        let mut stage = after_a_partial_power_cut(seed);
        let opened = stage.promote();
        // The spared machine may have a replica of everything that the others have lost.
        assert_eq!(opened.has_lost, keys(&stage.import.target).len() < 60, "seed {seed}: {opened:?}");
        losses += u32::from(opened.has_lost);
    }
    assert!(losses > 0);
}

/// An import that finds a closed standby opens it, which removes the progress that the promotion examines.
#[test]
fn a_forced_promotion_admits_a_power_cut_although_an_import_opens_the_standby_first() {
    let mut losses = 0;
    for seed in 0..12 {
        let mut stage = after_a_partial_power_cut(seed);
        stage.until("the standby is back", |import, _| whole(&import.target));
        stage.ask_target(HOME, Request::Wish(Wish::Close));
        let before = role(&stage.import.target);
        stage.import.start();
        stage.until("the import has taken over", |import, _| role(&import.target) != before);
        stage.pass(2 << (seed / 2));
        stage.import.promote();
        stage.pass(2_000);
        let opened = match stage.import.take_opened().expect("the promotion ends") {
            // The promotion has read the role of the earlier import.
            Err(Error::Fenced) => continue,
            opened => opened.unwrap(),
        };
        if opened.moment.is_some() && keys(&stage.import.target).len() < 60 {
            assert!(opened.has_lost, "seed {seed}: {opened:?}");
            losses += 1;
        }
    }
    assert!(losses > 0);
}

/// The promotion is interrupted after it has closed the standby, so only the import can tell the operator.
#[test]
fn an_import_that_completes_a_forced_promotion_admits_a_power_cut() {
    let mut losses = 0;
    for seed in seeds_at_least(3, 0..6) {
        let mut stage = after_a_partial_power_cut(seed);
        stage.until("the standby is back", |import, _| whole(&import.target));
        stage.ask_target(HOME, Request::Wish(Wish::Close));
        stage.import.start();
        stage.until("the import ends", |import, _| import.ending() == Some(&Ok(Ending::Completed)));
        let has_warned: bool = stage.import.warnings.iter().any(|it| it.contains("may have lost data"));
        assert_eq!(has_warned, keys(&stage.import.target).len() < 60, "seed {seed}");
        losses += u32::from(has_warned);
    }
    assert!(losses > 0);
}

/// Two of three nodes lose their Raft logs but no write, and `accept-loss` gives the source a new cluster id. The operator of the random runs must
/// expect the import to stop.
#[test]
fn an_import_stops_when_its_source_has_split_off_without_a_loss() {
    for seed in seeds(0..4) {
        let mut source = Stage::with_disks(seed, EngineConfig::default(), (4, 1), (3, 1)).source.cluster;
        source.run(5 * SECOND_US);
        let terms = Terms { fault_mode: FaultMode::Outages, ..Terms::draw(&mut Random::new(seed)) };
        let mut run = RandomImport::new(seed, &terms, &source);
        let mut follow = |source: &mut Cluster| {
            let followed = (0..120).find_map(|_| {
                for node in source.live() {
                    if source.engine(node).remedy().is_some() {
                        source
                            .input(node, |engine, now| engine.admin(now).accept_loss(Loss::Members).is_ok());
                    }
                }
                run.supervise(source, false).unwrap();
                let cuts: u64 = run.import.cuts;
                let has_cuts =
                    run.import.run_until(source, 2 * SECOND_US, |import, _| import.cuts > cuts + 1);
                has_cuts.unwrap().then(|| role(&run.import.target).standby_id())
            });
            followed.expect("the standby catches up")
        };
        let before = follow(&mut source);
        assert_eq!(source.latest_log().map(|log| log.voters.len()), Some(3));
        for node in source.live().into_iter().take(2) {
            let machine: u16 = source.nodes[&node].disk.expect("a disk");
            source.crash(node);
            source.disks.get_mut(&machine).expect("a disk").voter_state = None;
            source.start_on(node_spec(machine));
        }
        assert_ne!(follow(&mut source), before, "the import has not stopped");
        assert_eq!(source.committed.guessed, 0);
    }
}

#[test]
fn an_import_stays_stopped_after_its_source_has_gone_back() {
    for seed in seeds_at_least(6, 0..24) {
        let (mut stage, copy, _) =
            synced(seed, Mutation::default(), (if seed / 2 % 2 == 0 { 3 } else { 1 }, 1));
        stage.write("late", 20);
        stage.catch_up();
        let (before, is_running) = (keys(&stage.import.target), seed % 2 == 0);
        if !is_running {
            stage.import.kill();
        }
        stage.restart_source(REWINDS[seed as usize % 3](&copy));
        assert_eq!(keys(&stage.source).len(), 20, "seed {seed}");
        assert!(!is_running || stage.stops(), "seed {seed}");
        for prefix in ["new", "newer"] {
            stage.write(prefix, 60);
            stage.import.options.replaces = prefix == "newer";
            stage.import.start();
            assert!(stage.stops(), "seed {seed}");
            assert_eq!(keys(&stage.import.target), before, "seed {seed}");
            stage.restart_source(Blackout::Kill);
        }

        stage.import.options.accepts_loss = true;
        stage.import.start();
        stage.catch_up();
        stage.import.options.accepts_loss = false;
        stage.import.start();
        stage.catch_up();
        assert_eq!(stage.switch().0, 140, "seed {seed}");
    }
}

/// The source writes the same keys again, so each of its logs has exactly the length that the import knows.
#[test]
fn a_position_names_a_history() {
    catches(Mutant::IgnoreBranches, |seed, mutation| {
        let (mut stage, ..) = synced(seed, mutation, (1, 1));
        stage.import.checks_cuts = false;
        stage.write("late", 20);
        stage.catch_up();
        stage.import.kill();
        stage.restart_source(Blackout::WorstPowerCut);
        stage.write("late", 20);
        stage.import.start();
        stage.stops()
    });
}

/// Both times, the source continues with the same epochs and the same versions of its table.
#[test]
fn two_histories_from_the_same_copy_are_told_apart() {
    let (mut stage, copy, _) = synced(1, Mutation::default(), (1, 1));
    for is_second in [false, true] {
        stage.import.kill();
        stage.restart_source(Blackout::Rollback(&copy));
        stage.write("late", 20);
        stage.import.start();
        assert_eq!(stage.stops(), is_second);
    }
}

#[test]
fn a_standby_notices_its_second_return_to_the_same_copy() {
    let (mut stage, _, copy) = synced(2, Mutation::default(), (1, 1));
    stage.write("late", 20);
    for _ in 0..2 {
        stage.restart_standby(Blackout::Rollback(&copy));
        stage.catch_up();
        assert_eq!(keys(&stage.import.target), keys(&stage.source));
    }
}

/// The standby has records beyond the positions that the import has stored.
#[test]
fn records_that_were_applied_after_the_last_cut_count_as_received() {
    let (mut stage, ..) = synced(3, Mutation::default(), (1, 1));
    stage.import.target_delay_us_max = 10_000;
    stage.write("late", 20);
    stage.until("a write arrives", |import, _| keys(&import.target).len() > 20);
    stage.import.kill();
    stage.restart_source(Blackout::WorstPowerCut);
    let before = keys(&stage.import.target);
    stage.write("new", 60);
    stage.import.start();
    assert!(stage.stops());
    assert_eq!(keys(&stage.import.target), before);
}

/// The import dies in a comparison, which has fetched keys from beyond its stored positions.
#[test]
fn keys_that_a_comparison_has_fetched_count_as_received() {
    let (mut stage, ..) = synced(5, Mutation::default(), (1, 1));
    stage.import.kill();
    // The restart empties the backlogs, so the next import has to compare keys.
    stage.restart_source(Blackout::Kill);
    stage.pass(1_500);
    (stage.source.sync_us, stage.import.target_delay_us_max) = (Some(1_000 * SECOND_US), 10_000);
    stage.write("late", 20);
    stage.import.start();
    stage.until("a key arrives", |import, _| keys(&import.target).len() > 20);
    stage.import.kill();
    stage.restart_source(Blackout::WorstPowerCut);
    stage.import.start();
    assert!(stage.stops());
}

/// The standby loses the positions that the import has stored, but keeps some of the later records.
#[test]
fn an_import_stops_after_a_power_cut_in_both_clusters() {
    let (mut stage, ..) = synced(6, Mutation::default(), (1, 3));
    stage.write("late", 40);
    stage.catch_up();
    stage.import.kill();
    let home = stage.import.target.agreed().unwrap().partitions[HOME.index()].clone();
    restart_with_power_cuts(&mut stage.import.target, |node| home.holds(node));
    stage.restart_source(Blackout::WorstPowerCut);
    stage.until("the standby is back", |import, _| whole(&import.target));
    let before = keys(&stage.import.target);
    assert!((21..60).contains(&before.len()));
    stage.import.start();
    assert!(stage.stops());
    assert_eq!(keys(&stage.import.target), before);
}

#[test]
fn an_import_continues_if_the_source_has_all_that_the_standby_has() {
    for seed in seeds_at_least(3, 0..9) {
        let (mut stage, copy, _) = synced(seed, Mutation::default(), (1 + (seed + seed / 3) as u16 % 3, 1));
        stage.import.kill();
        stage.write("unsent", 20);
        stage.restart_source(REWINDS[seed as usize % 3](&copy));
        stage.write("new", 30);
        stage.import.start();
        stage.catch_up();
        stage.restart_source(Blackout::Kill);
        stage.write("newer", 10);
        stage.catch_up();
        assert_eq!(stage.switch().0, 60, "seed {seed}");
    }
}

#[test]
fn an_idle_partition_is_followed_through_many_restarts() {
    let (mut stage, ..) = synced(4, Mutation::default(), (1, 1));
    for _ in 0..12 {
        stage.restart_source(Blackout::Kill);
        stage.write("busy", 1);
        stage.catch_up();
    }
    assert_eq!(stage.switch().0, 21);
}

#[test]
fn the_takeover_in_a_pair_stops_no_import() {
    for seed in seeds(0..4) {
        let (mut stage, ..) = synced(seed, Mutation::default(), (2, 1));
        stage.source.set_survival(Survival::Takeover);
        let leader: NodeId = stage.source.latest_log().unwrap().leader.unwrap();
        stage.source.crash(leader);
        stage.until("the takeover", |_, source| source.committed.takeovers > 0 && whole(source));
        stage.write("late", 20);
        stage.catch_up();
        assert_eq!(stage.switch().0, 40, "seed {seed}");
    }
}

/// Both sides of a split pair accept writes, and the import reaches only one side. The side of the leader loses in the end.
#[test]
fn an_import_stops_if_it_has_followed_the_losing_side_of_a_pair() {
    for seed in seeds_at_least(2, 0..8) {
        let (mut stage, ..) = synced(seed, Mutation::default(), (2, 1));
        stage.source.set_survival(Survival::Takeover);
        let loser = stage.source.latest_log().unwrap().leader.unwrap();
        let winner = stage.source.live().into_iter().find(|&node| node != loser).unwrap();
        let follows_loser = seed % 2 == 0;
        stage.import.only_node = Some(if follows_loser { loser } else { winner });
        sever(&mut stage.source, &[loser], &[winner]);
        stage.pass(15_000);
        for (node, value) in [(loser, "lost"), (winner, "kept")] {
            let number = stage.send_at(node, MapId(0), &["SET", "key", value].map(str::as_bytes));
            assert_eq!(stage.wait(number), "+OK");
        }
        stage.catch_up();
        stage.source.sync_us = Some(SECOND_US);
        stage.source.network.heal();
        stage.until("the pair is united", |_, source| whole(source));
        assert_eq!(stage.at_source("GET key"), "$4 kept");
        assert_eq!(stage.stops(), follows_loser, "seed {seed}");
        assert_eq!(stage.at_target("GET key"), if follows_loser { "$4 lost" } else { "$4 kept" });
    }
}

/// The power fails after the import has last read the standby's status, and before a batch arrives.
#[test]
fn no_batch_is_applied_on_top_of_a_hole() {
    catches(Mutant::IgnorePredecessor, |seed, mutation| {
        let (mut stage, ..) = synced(seed, mutation, (1, 1));
        stage.at_source("HSET order paid 1");
        stage.catch_up();
        stage.import.withholds = |request| matches!(request, Request::Apply(_));
        stage.at_source("HSET order shipped 1");
        stage.pass(1_000);
        stage.restart_standby(Blackout::WorstPowerCut);
        // Without its source, the import cannot cover up the result.
        stage.import.withholds = |_| false;
        (stage.import.is_cut_off, stage.import.checks_cuts) = (true, false);
        stage.pass(10_000);
        stage.at_target("HLEN order") == ":0"
    });
}

/// A value changes on its way to the standby, which no position shows.
#[test]
fn a_difference_of_unknown_cause_is_repaired() {
    catches(Mutant::SkipComparison, |seed, mutation| {
        let (mut stage, ..) = synced(seed, mutation, (1, 1));
        stage.import.checks_cuts = false;
        stage.import.alters = |request| {
            if let Request::Apply(apply) = request
                && let Some(at) = apply.records.windows(5).position(|bytes| bytes == b"right")
            {
                apply.records.0[at..at + 5].copy_from_slice(b"wrong");
            }
        };
        stage.at_source("SET key right");
        stage.until("the write arrives", |import, _| keys(&import.target).contains_key("key"));
        stage.import.alters = |_| ();
        assert_eq!(stage.at_target("GET key"), "$5 wrong");
        stage.pass(8_000);
        keys(&stage.import.target) == keys(&stage.source)
    });
}

/// A returning node reuses its old entries, and imported records change those entries before the new replica is in the journal.
/// The records have versions below the standby's clock. A journal that judges by versions would therefore list the entries as
/// unchanged, and could not be replayed.
#[test]
fn a_standby_restarts_after_its_import_has_changed_reused_entries() {
    let mut stage = Stage::with_disks(9, EngineConfig::default(), (4, 4), (1, 1));
    let clock = Clock { wall_ahead_ms: 60_000, ..Clock::TRUE };
    stage.import.target =
        formed_on(9_000, EngineConfig::default(), *stage.source.settings(), 2, clock, Some(SECOND_US));
    let set_fields = |stage: &mut Stage, field: &str| {
        (0..20).for_each(|key| assert_eq!(stage.at_source(&format!("HSET hash{key} {field} v")), ":1"));
        stage.catch_up();
    };
    stage.import.start();
    set_fields(&mut stage, "first");
    let target = &mut stage.import.target;
    target.stop(target.disks[&1].user.unwrap());
    stage.pass(3_000);
    stage.write("missed", 20);
    stage.catch_up();
    stage.import.target.start_on(NodeSpec { machine: 1, weight: 100, clock });
    let disk = stage.import.target.disks.get_mut(&1).unwrap();
    (disk.is_behind, disk.keeps_segments) = (true, true);
    stage.until("a replica is complete", |import, _| {
        import.target.live().into_iter().any(|node| import.target.engine(node).has_unsaved())
    });
    set_fields(&mut stage, "second");
    stage.import.target.disks.get_mut(&1).unwrap().is_behind = false;
    stage.until("the replicas are saved", |import, _| whole(&import.target));
    stage.restart_standby(Blackout::Kill);
    assert_eq!(keys(&stage.import.target), keys(&stage.source));
}

/// The survivor has every write, but continues under a new cluster id, because the other members may still run.
#[test]
fn an_import_stays_stopped_after_its_source_has_given_up_a_majority() {
    for is_elsewhere in [false, true] {
        let mut stage = Stage::with_disks(10, EngineConfig::default(), (1, 4), (1, 1));
        let settings =
            ClusterSettings { partitions: 4, replicas: 3, min_copies: 1, survival: Survival::Takeover };
        stage.source.cluster = formed_with(10, EngineConfig::default(), settings, 3).0;
        stage.import.start();
        stage.write("early", 20);
        stage.pass(5_000);
        stage.source.live().into_iter().skip(1).for_each(|node| stage.source.crash(node));
        stage.until("the survivor continues", |_, source| source.committed.takeovers > 0);
        assert!(stage.stops());
        stage.write("late", 20);
        stage.import.options.replaces = true;
        assert_eq!(stage.refused_import(), Error::Lost.to_string());
        assert_eq!(keys(&stage.import.target).len(), 20);

        (stage.import.options.replaces, stage.import.options.accepts_loss) = (false, true);
        if is_elsewhere {
            stage.import.options.source = "elsewhere".to_owned();
            assert!(stage.refused_import().contains("add --over"));
            (stage.import.options.replaces, stage.import.options.accepts_loss) = (true, false);
        }
        stage.import.start();
        stage.catch_up();
        assert_eq!(keys(&stage.import.target).len(), 40);
    }
}

#[test]
fn no_loss_is_accepted_from_a_retired_source_or_by_a_standby_that_is_being_opened() {
    let (mut stage, ..) = synced(11, Mutation::default(), (1, 1));
    stage.write("late", 20);
    stage.catch_up();
    stage.restart_source(Blackout::WorstPowerCut);
    assert!(stage.stops());
    (stage.import.options.replaces, stage.import.options.accepts_loss) = (true, true);
    let before = role(&stage.import.target);
    for (new, part) in [
        (ClusterRole::Retired { to: ImportId(1) }, "follow that cluster"),
        (ClusterRole::Retired { to: before.standby_id().unwrap() }, "Complete that switch"),
        (ClusterRole::Open, "has begun to open"),
    ] {
        if new == ClusterRole::Open {
            stage.ask_target(HOME, Request::Wish(Wish::Close));
        }
        stage.ask(Request::Change(Change::Role(RoleChange::new(role(&stage.source), new))));
        let why = stage.refused_import();
        assert!(why.contains(part), "{why}");
        assert_eq!(role(&stage.import.target), before);
    }
    assert!(stage.promote().is_at_cut);
    assert_eq!(keys(&stage.import.target).len(), 40);
}

/// Only the machine without the import's progress loses its last writes. A restart without a loss is the control.
#[test]
fn a_further_standby_warns_of_a_damaged_standby() {
    for (loses, is_repaired) in [(false, false), (true, false), (true, true)] {
        let mut stage = Stage::with_disks(12, EngineConfig::default(), (4, 1), (1, 1));
        let settings =
            ClusterSettings { partitions: 8, replicas: 1, min_copies: 1, survival: Survival::Auto };
        stage.import.target =
            formed_on(13, EngineConfig::default(), settings, 2, Clock::TRUE, Some(SECOND_US));
        stage.import.start();
        stage.catch_up();
        stage.pass(1_500);
        stage.import.target.sync_us = Some(1_000 * SECOND_US);
        stage.write("late", 40);
        stage.catch_up();
        stage.import.kill();
        let spared = stage.import.target.agreed().unwrap().partitions[HOME.index()].primary;
        restart_with_power_cuts(&mut stage.import.target, |node| loses && node != spared);
        stage.until("the standby is back", |import, _| whole(&import.target));
        assert_eq!(keys(&stage.import.target).len() < 40, loses);
        if is_repaired {
            stage.import.start();
            stage.catch_up();
        }
        let mut second = stage.chained(14);
        second.import.start();
        second.catch_up();
        second.promote();
        // Both the import and the command print the warning.
        let warnings = second.import.warnings.iter().filter(|warning| warning.contains("may lack that data"));
        assert_eq!(warnings.count(), if loses && !is_repaired { 2 } else { 0 });
    }
}

/// Both clusters lose the same writes, so a new import continues. The standby then gets those writes back from a copy.
#[test]
fn a_running_import_stops_at_a_standby_that_returns_with_writes_that_its_source_has_lost() {
    for rewind in &REWINDS[1..] {
        let (mut stage, of_source, of_standby) = synced(1, Mutation::default(), (1, 1));
        stage.write("late", 20);
        stage.catch_up();
        stage.import.kill();
        let with_late_writes = stage.import.target.copy_directories();
        stage.restart_source(Blackout::Restore(&of_source));
        stage.restart_standby(Blackout::Restore(&of_standby));
        stage.import.start();
        stage.write("other", 60);
        stage.catch_up();
        stage.restart_standby(rewind(&with_late_writes));
        assert!(stage.stops());
        assert_eq!(keys(&stage.import.target).len(), 40);
    }
}

/// The import notices the source's loss first, and then finds that the standby has lost the same writes.
#[test]
fn a_loss_that_both_clusters_share_does_not_stop_a_later_import() {
    let (mut stage, of_source, of_standby) = synced(1, Mutation::default(), (1, 1));
    stage.import.start();
    stage.write("late", 20);
    stage.catch_up();
    stage.import.is_cut_off = true;
    stage.pass(500);
    stage.restart_source(Blackout::Restore(&of_source));
    stage.restart_standby(Blackout::Restore(&of_standby));
    stage.import.is_cut_off = false;
    stage.write("other", 5);
    stage.catch_up();
    stage.import.kill();
    stage.import.start();
    assert!(!stage.stops());
}

/// The first import dies before it stores its bookmarks. The second has the source confirm the standby's positions, and the source
/// returns to the bookmarks only then.
#[test]
fn an_import_stops_if_its_source_loses_inherited_records_after_their_check() {
    for rewind in REWINDS {
        let (mut stage, copy, _) = synced(1, Mutation::default(), (1, 1));
        stage.import.is_cut_off = true;
        stage.write("late", 20);
        stage.import.withholds = |request| matches!(request, Request::Record(it) if it.cut.is_some());
        stage.import.is_cut_off = false;
        stage.until("the standby has the late keys", |import, _| keys(&import.target).len() == 40);
        stage.import.kill();
        stage.import.withholds = |_| false;
        stage.import.withholds_from_source = |_, request| matches!(request, Request::Pull(_));
        stage.import.start();
        stage.pass(500);
        stage.restart_source(rewind(&copy));
        stage.import.withholds_from_source = |_, _| false;
        assert!(stage.stops());
        assert_eq!(keys(&stage.import.target).len(), 40);
    }
}

/// The standby returns to an earlier import, but keeps the writes that the source has lost.
#[test]
fn a_restored_standby_that_keeps_the_lost_writes_stops_all_imports() {
    for (rewind, others) in REWINDS[1..].iter().flat_map(|it| [(it, 5), (it, 200)]) {
        let (mut stage, of_source, _) = synced(1, Mutation::default(), (1, 1));
        stage.write("late", 20);
        stage.catch_up();
        let with_late = stage.import.target.copy_directories();
        stage.import.kill();
        stage.import.start();
        stage.catch_up();
        stage.import.is_cut_off = true;
        stage.pass(500);
        stage.restart_source(Blackout::Restore(&of_source));
        stage.restart_standby(rewind(&with_late));
        stage.write("other", others);
        stage.import.is_cut_off = false;
        assert!(stage.stops());
        stage.import.start();
        assert!(stage.stops());
        assert_eq!(keys(&stage.import.target).len(), 40);
    }
}
