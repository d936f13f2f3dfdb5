//! Tests of the deadlines of keys in maps with an idle time.

use super::*;

const KEY: &[u8] = b"session";

type Step = fn(&mut Keyspace<'_>);

fn with_idle_times(idle_ms: [u64; 2]) -> Primary {
    let mut primary = Primary::new();
    for (map, idle_ms) in primary.maps.iter_mut().zip(idle_ms) {
        map.defaults = MapDefaults { idle_ms, ..MapDefaults::default() };
    }
    primary
}

impl Primary {
    fn operate<R>(&mut self, run: impl FnOnce(&mut Keyspace<'_>) -> R) -> R {
        let mut keys: Keyspace<'_> = self.keyspace();
        let result: R = run(&mut keys);
        keys.settle();
        result
    }

    fn create(&mut self, map: MapId) -> Version {
        self.operate(|keys| keys.put(KeyRef::new(map, KEY), Value::string(b"v"), 0))
    }

    fn has(&mut self, map: MapId) -> bool {
        self.keyspace().look(KeyRef::new(map, KEY)).is_some()
    }

    fn sweep(&mut self) {
        self.operate(|keys| (keys.sweep_expired(1_000), keys.sweep_elements(1_000)));
    }
}

#[test]
fn a_key_ends_within_a_quarter_after_its_idle_time_whenever_it_was_last_read() {
    for idle_ms in [4, 15, 100, 8_000, 20 * 365 * 86_400_000] {
        for reads in 0..12 {
            let mut primary = with_idle_times([idle_ms, 0]);
            let version: Version = primary.create(SESSIONS);
            for _ in 0..reads {
                primary.advance_ms(idle_ms.div_ceil(30));
                let read = primary.operate(|keys| keys.get(KeyRef::new(SESSIONS, KEY)).map(|it| it.version));
                assert_eq!(read, Some(version));
            }
            primary.advance_ms(idle_ms);
            assert!(primary.has(SESSIONS), "{idle_ms} ms, {reads} reads");
            primary.advance_ms(idle_ms / 4);
            assert!(!primary.has(SESSIONS), "{idle_ms} ms, {reads} reads");
        }
    }
    let mut primary = with_idle_times([u64::MAX, 0]);
    primary.create(SESSIONS);
    primary.advance_ms(1 << 40);
    primary.sweep();
    assert!(primary.has(SESSIONS));
}

#[test]
fn a_busy_key_has_eight_records_per_idle_time() {
    let mut primary = with_idle_times([8_000, 0]);
    primary.create(SESSIONS);
    primary.log.clear();
    for _ in 0..800 {
        primary.advance_ms(100);
        assert!(primary.operate(|keys| keys.get(KeyRef::new(SESSIONS, KEY)).is_some()));
    }
    assert!((70..=80).contains(&primary.log.count()), "{} records", primary.log.count());
    assert!(primary.shard.has_deadlines());
}

#[test]
fn keys_of_one_name_have_their_own_deadlines_which_count_as_no_keys() {
    let mut primary = with_idle_times([1_000, 10_000]);
    [SESSIONS, BOUNDED, UNNAMED].into_iter().for_each(|map| _ = primary.create(map));
    let shard: &Shard = &primary.shard;
    assert_eq!((shard.key_count(), shard.expiring(), shard.with_expiring_elements()), (3, 0, 0));
    assert_eq!(shard.named_maps().collect::<Vec<_>>(), [SESSIONS, BOUNDED]);
    let mut scanned: usize = 0;
    primary.keyspace().scan(0, 100, |_| scanned += 1);
    assert_eq!(scanned, 3);
    for (ms, entries) in [(3_000, 3), (10_000, 1)] {
        primary.advance_ms(ms);
        primary.sweep();
        assert_eq!(primary.shard.len(), entries);
    }
}

#[test]
fn a_deadline_goes_with_its_key() {
    let removals: [Step; 3] = [
        |keys| _ = keys.delete(KeyRef::new(SESSIONS, KEY)),
        |keys| keys.apply_stored(Effect::Delete { map: SESSIONS, key: KEY, version: Version(0) }),
        |keys| {
            keys.clear(SESSIONS);
            keys.sweep_expired(10);
        },
    ];
    for remove in removals {
        let mut primary = Primary::new();
        primary.create(SESSIONS);
        primary.sweep();
        primary.operate(remove);
        assert!(primary.shard.is_empty());
    }
}

#[test]
fn a_transaction_that_overwrites_an_ended_key_sees_it_and_revives_nothing_if_it_is_undone() {
    let ends: [(Step, bool); 3] = [
        (|keys| keys.commit(), true),
        (|keys| _ = keys.roll_back(), false),
        (|keys| _ = keys.end_trial(), false),
    ];
    for (end, exists) in ends {
        let (mut primary, key) = (Primary::new(), KeyRef::new(SESSIONS, KEY));
        primary.create(SESSIONS);
        primary.advance_ms(20_000);
        let paused = primary.operate(|keys| {
            keys.begin_transaction();
            keys.put(key, Value::string(b"new"), 0);
            keys.pause_transaction()
        });
        primary.operate(|keys| {
            keys.resume_transaction(paused.expect("a transaction"));
            assert!(keys.get(key).is_some());
            end(keys);
        });
        assert_eq!(primary.has(SESSIONS), exists);
    }
}

#[test]
fn a_deadline_that_a_trial_has_chosen_applies_at_the_commit() {
    let (mut primary, key) = (with_idle_times([10_000; 2]), KeyRef::new(SESSIONS, KEY));
    primary.create(BOUNDED);
    let (records, _) = primary.operate(|keys| {
        keys.begin_trial();
        keys.put(key, Value::string(b"v"), 0);
        keys.set_idle_deadline(key, START_MS + 1_000);
        keys.end_trial()
    });
    primary.operate(|keys| record::effects(records.records()).for_each(|effect| keys.apply_stored(effect)));
    let deadlines = [SESSIONS, BOUNDED].map(|map| primary.shard.idle_deadline_ms(&primary.arena, map, KEY));
    assert_eq!(deadlines, [Some(START_MS + 1_000), Some(START_MS + 11_875)]);
}

#[test]
fn a_key_without_a_deadline_gets_the_deadline_of_its_last_use() {
    let mut primary = Primary::new();
    // The write is not settled.
    primary.keyspace().put(KeyRef::new(SESSIONS, KEY), Value::string(b"v"), 0);
    assert!(!primary.shard.has_deadlines());
    primary.advance_ms(6_000);
    primary.sweep();
    primary.shard.begin_serving_reads(primary.now);
    primary.advance_ms(4_000);
    assert!(primary.has(SESSIONS));
    primary.advance_ms(2_500);
    assert!(!primary.has(SESSIONS));
}

#[test]
fn a_key_follows_a_changed_idle_time_from_its_next_use_on() {
    for (idle_ms, exists) in [(1_000, false), (100_000, true), (0, true)] {
        let mut primary = Primary::new();
        primary.create(SESSIONS);
        primary.maps[0].defaults.idle_ms = idle_ms;
        primary.operate(|keys| _ = keys.get(KeyRef::new(SESSIONS, KEY)));
        primary.advance_ms(if exists { 50_000 } else { 1_250 });
        primary.sweep();
        assert_eq!(primary.has(SESSIONS), exists, "{idle_ms} ms");
        assert!(idle_ms > 0 || !primary.shard.has_deadlines());
    }
}
