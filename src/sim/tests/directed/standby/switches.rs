//! A switch or a promotion holds no surprise for its operator.

use super::*;

use ringdove_core::catalog::{Catalog, CatalogChange, CatalogRequest};
use ringdove_core::observer::Phase;
use ringdove_core::table::TableChange;
use ringdove_sim::import::PROMOTE_US;

/// A standby of one node that follows a source of one node.
fn small(seed: u64) -> Stage {
    let mut stage = Stage::with_disks(seed, EngineConfig::default(), (4, 4), (1, 1));
    stage.import.start();
    stage.catch_up();
    stage
}

impl Stage {
    /// Asks for a switch that must fail, and returns the reason.
    #[track_caller]
    fn refusal(&mut self) -> String {
        self.import.request_switch();
        self.until("the switch ends", |import, _| import.switched().is_some());
        self.import.switched().unwrap().as_ref().unwrap_err().to_string()
    }
}

#[test]
fn a_switch_is_refused_if_keys_and_locks_would_end_early() {
    for (wall_ahead_ms, delay_us, is_refused) in
        [(120_000, 200, true), (3_000, 100_000, true), (300, 100_000, false), (-120_000, 200, false)]
    {
        let mut stage = Stage::with_disks(1, EngineConfig::default(), (4, 4), (1, 1));
        let clock = Clock { wall_ahead_ms, ..Clock::TRUE };
        stage.import.target = formed_on(2, EngineConfig::default(), *stage.source.settings(), 1, clock, None);
        stage.import.delay_us = delay_us;
        stage.import.start();
        stage.at_source("SET session v EX 100");
        stage.at_source("RD.LOCK lock ann 100000");
        stage.catch_up();
        if is_refused {
            assert!(stage.refusal().contains("ahead"));
            assert_eq!(stage.at_source("SET key v"), "+OK");
            assert!(stage.at_target("SET key v").starts_with("-READONLY"));
        } else {
            stage.switch();
            assert_eq!(
                [stage.at_target("GET session"), stage.at_target("RD.LOCK lock bob 1000")],
                ["$1 v", "_"]
            );
        }
    }
}

#[test]
fn an_old_import_does_not_recapture_an_empty_cluster_that_was_opened() {
    for (is_forced, follows) in [(true, true), (true, false), (false, true)] {
        let mut stage = small(3);
        stage.at_source("RPUSH jobs one");
        stage.catch_up();
        if is_forced {
            stage.promote();
        } else {
            stage.switch();
            stage.ask(Request::Change(Change::Role(RoleChange::new(role(&stage.source), ClusterRole::Open))));
        }
        assert_eq!(stage.at_target("LPOP jobs"), "$3 one");
        stage.import.target.restart_after(Blackout::Kill);
        stage.import.options.follows = follows;
        stage.import.start();
        stage.until("the import ends", |import, _| import.ending().is_some());
        assert!(matches!(stage.import.ending(), Some(Err(Error::Failed(why))) if why.contains("--over")));
        assert_eq!(
            (role(&stage.import.target), stage.at_target("LLEN jobs")),
            (ClusterRole::Open, ":0".into())
        );

        (stage.import.options.follows, stage.import.options.replaces) = (true, true);
        stage.import.start();
        stage.catch_up();
        assert_eq!(stage.at_target("LLEN jobs"), ":1");
    }
}

#[test]
fn a_standby_of_a_standby_reports_the_moment_of_the_first_source() {
    let mut first = small(4);
    first.import.kill();
    first.pass(20_000);
    let moment = first.status().progress.unwrap().moment.unwrap();
    let mut second = first.chained(5);
    second.import.start();
    second.catch_up();
    assert!(second.refusal().contains("itself a standby"));
    let (reported, lag_ms) = second.promote().moment.unwrap();
    assert!(reported.source_ms == moment.source_ms && lag_ms >= 20_000, "{reported:?} {lag_ms}, {moment:?}");
}

#[test]
fn an_import_changes_no_key_while_its_source_is_an_incomplete_standby() {
    let mut first = Stage::with_disks(14, EngineConfig::default(), (4, 4), (1, 1));
    first.write("key", 20);
    first.import.dies_before = |request| matches!(request, Request::Record(record) if record.cut.is_some());
    first.import.start();
    first.until("the import dies", |import, _| !import.is_running());
    let mut second = first.chained(15);
    assert_eq!(second.at_target("SET own v"), "+OK");
    second.import.options.replaces = true;
    second.import.start();
    second.pass(5_000);
    assert!(second.status().progress.unwrap().problem.unwrap().contains("first copy is incomplete"));
    assert!(keys(&second.import.target).keys().eq(["own"]));

    second.ask(Request::Change(Change::Role(RoleChange::new(role(&second.source), ClusterRole::Open))));
    second.catch_up();
    assert_eq!(keys(&second.import.target).len(), 20);
}

/// The role changes after a new import has read that role, and before the import's own change arrives.
#[test]
fn a_starting_import_overrides_a_late_import_but_not_an_operator() {
    for is_opened in [false, true] {
        let mut stage = small(16);
        stage.import.withholds = |request| matches!(request, Request::Change(Change::Claim(_)));
        stage.import.options.replaces = true;
        stage.import.start();
        stage.pass(1_000);
        let mut new = if is_opened { ClusterRole::Open } else { role(&stage.import.target) };
        if let ClusterRole::Standby { import, .. } = &mut new {
            import.0 += 1;
        }
        let change = RoleChange::new(role(&stage.import.target), new.clone());
        stage.ask_target(HOME, Request::Change(Change::Role(change)));
        assert_eq!(role(&stage.import.target), new);
        stage.import.withholds = |_| false;
        let cuts = stage.import.cuts;
        stage.until("an ending or a cut", |import, _| import.ending().is_some() || import.cuts > cuts);
        assert_eq!(stage.import.ending(), is_opened.then_some(&Err(Error::Fenced)));
        assert_eq!(role(&stage.import.target) == new, is_opened);
    }
}

#[test]
fn a_switch_ends_in_time_and_does_not_happen_later() {
    for is_standby_silent in [false, true] {
        let mut stage = small(6);
        stage.import.is_cut_off = !is_standby_silent;
        if is_standby_silent {
            stage.import.withholds = |_| true;
        }
        let began_us = stage.source.now().mono_us;
        stage.refusal();
        assert!(stage.source.now().mono_us <= began_us + PROMOTE_US);
        stage.import.withholds = |_| false;
        stage.import.is_cut_off = false;
        stage.catch_up();
        assert_eq!(stage.at_source("SET key v"), "+OK");
    }
}

#[test]
fn a_switch_fails_if_no_cut_is_quick_enough() {
    let mut stage = small(7);
    stage.import.delay_us = 900_000;
    let began_us = stage.source.now().mono_us;
    assert!(stage.refusal().contains("in time"));
    assert!(stage.source.now().mono_us < began_us + PROMOTE_US / 2);
    assert_eq!(stage.at_source("SET key v"), "+OK");
}

#[test]
fn a_forced_promotion_ends_in_time_if_the_cluster_is_down() {
    let mut stage = small(8);
    stage.import.target.black_out(Blackout::Kill);
    stage.import.promote();
    stage.pass(PROMOTE_US / 1_000);
    assert!(matches!(stage.import.take_opened(), Some(Err(Error::Unavailable(_)))));
}

/// The signal arrives when the standby has a part of the writes between two cuts. A kill at that moment is the control.
#[test]
fn a_signal_stops_an_import_at_a_cut() {
    for is_killed in [false, true] {
        let mut stage = small(9);
        stage.import.target_delay_us_max = 20_000;
        stage.write("key", 20);
        stage.until("a write arrives", |import, _| !keys(&import.target).is_empty());
        if is_killed {
            stage.import.kill()
        } else {
            stage.import.stop()
        }
        stage.until("the import ends", |import, _| !import.is_running());
        assert_eq!(stage.import.ending(), (!is_killed).then_some(&Ok(Ending::Stopped)));
        assert_eq!(keys(&stage.import.target).len() < 20, is_killed);
        assert_eq!(
            stage.status().progress.unwrap().phase,
            if is_killed { Phase::Applying } else { Phase::AtCut }
        );
    }
}

#[test]
fn a_signal_does_not_wait_for_a_lost_source() {
    let mut stage = small(10);
    stage.import.is_cut_off = true;
    stage.pass(1_000);
    stage.import.stop();
    stage.pass(10);
    assert_eq!(stage.import.ending(), Some(&Ok(Ending::Stopped)));
}

#[test]
fn a_signal_during_a_switch_leaves_one_cluster_open() {
    for ms in [0, 30, 60] {
        let mut stage = small(11);
        (stage.import.delay_us, stage.import.target_delay_us_max) = (10_000, 10_000);
        stage.import.request_switch();
        stage.until("the source is paused", |_, source| role(source) != ClusterRole::Open);
        stage.pass(ms);
        stage.import.stop();
        stage.until("the import ends", |import, _| !import.is_running());
        assert_ne!(
            role(&stage.source) == ClusterRole::Open,
            role(&stage.import.target) == ClusterRole::Open,
            "{ms}"
        );
    }
}

/// Stores settings in a new cluster of one node, as `CONFIG REWRITE` does.
fn store(cluster: &mut Cluster, settings: &[&str]) {
    let node = cluster.live()[0];
    let settings = settings.iter().map(|name| (Catalog::setting_of_parameter(name), Some("99".into())));
    let request = CatalogRequest { number: 1, changes: vec![CatalogChange::Configure(settings.collect())] };
    cluster.propose(node, vec![TableChange::Catalog(node, request)]);
    cluster.run(100_000);
    // The next process numbers its requests anew.
    cluster.restart_after(Blackout::Kill);
    cluster.settle(30 * SECOND_US);
}

#[test]
fn a_switch_names_the_users_and_the_settings_that_the_standby_lacks() {
    for copies_users in [false, true] {
        let mut stage = Stage::with_disks(12, EngineConfig::default(), (4, 4), (1, 1));
        store(&mut stage.source, &["maxclients", "timeout"]);
        store(&mut stage.import.target, &["timeout"]);
        stage.import.options.copies_users = copies_users;
        stage.import.start();
        stage.catch_up();
        // These users are newer than the last comparison.
        let users: &str = "ACL SETUSER ann on >word; ACL SETUSER bob on >word";
        assert_eq!(stage.source.ask_all(stage.source.live()[0], users), ["+OK"; 2]);
        let mut target = Fixture::new(stage.import.target);
        assert_eq!(target.ask(target.live()[0], "ACL SETUSER bob on >word"), "+OK");
        stage.import.target = target.cluster;
        stage.switch();
        // Both the import and the command print each warning.
        let count =
            |name: &str| stage.import.warnings.iter().filter(|warning| warning.contains(name)).count();
        assert_eq!(
            [" ann", " bob", " maxclients", " timeout"].map(count),
            [if copies_users { 0 } else { 2 }, 0, 2, 0]
        );
    }
}

#[test]
fn the_time_of_the_last_comparison_advances_only_while_the_import_follows() {
    let mut stage = small(13);
    stage.import.has_witnesses = true;
    for is_cut_off in [false, true] {
        stage.import.is_cut_off = is_cut_off;
        stage.pass(12_000);
        let status = stage.status();
        assert_eq!(status.now_ms - status.findings.equal_ms.unwrap() > 11_000, is_cut_off);
    }
}
