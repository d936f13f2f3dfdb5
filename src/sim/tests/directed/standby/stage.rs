//! A source, a standby and the import between them, as the tests drive them.

use super::*;
use ringdove_core::observer::{self, Status};
use ringdove_sim::import::contents::{Contents, Keys};

pub struct Stage {
    pub source: Fixture,
    pub import: Import,
}

pub fn cluster(seed: u64, config: EngineConfig, partitions: u16, nodes: usize) -> Cluster {
    formed_with(
        seed,
        config,
        ClusterSettings { partitions, replicas: 2, min_copies: 2, survival: Survival::Auto },
        nodes,
    )
    .0
}

pub fn small_backlog() -> EngineConfig {
    EngineConfig { backlog_bytes_max: 300_000, ..EngineConfig::default() }
}

/// Submits a call that needs no further step at the first live node. The import owns the standby, which therefore has no fixture.
pub fn submit_first(cluster: &mut Cluster, number: u64, map: MapId, args: &[&[u8]]) -> Option<Vec<u8>> {
    let call = Call { number, map, exactly_once: None, args };
    submit_through(cluster, cluster.live()[0], &mut Calls::at_primaries(None), 1, &call)
}

fn fixture(source: Cluster) -> Fixture {
    Fixture::with_requests(source, FrontEnd::CallsAtPrimaries)
}

pub fn keys(cluster: &Cluster) -> Keys {
    Contents::of(cluster).expect("all partitions are served").keys()
}

impl Stage {
    /// Two given clusters. The import has not started.
    pub fn of(seed: u64, source: Cluster, target: Cluster) -> Stage {
        Stage { source: fixture(source), import: Import::new(seed, target, Default::default()) }
    }

    /// Two clusters of three nodes, with these numbers of partitions. The import has not started.
    pub fn new(seed: u64, config: EngineConfig, (from, to): (u16, u16)) -> Stage {
        let target = cluster(seed + 1_000, EngineConfig::default(), to, 3);
        Stage {
            source: fixture(cluster(seed, config, from, 3)),
            import: Import::new(seed, target, config.mutation),
        }
    }

    /// As [`Stage::new`], for clusters of these numbers of machines with data directories.
    pub fn with_disks(
        seed: u64,
        config: EngineConfig,
        (from, to): (u16, u16),
        machines: (u16, u16),
    ) -> Stage {
        let formed = |seed, config, partitions, machines| {
            let settings =
                ClusterSettings { partitions, replicas: 2, min_copies: 2, survival: Survival::Auto };
            formed_on(seed, config, settings, machines, Clock::TRUE, Some(SECOND_US))
        };
        let mutation = config.mutation;
        let target = formed(seed + 1_000, mutated(mutation), to, machines.1);
        Stage {
            source: fixture(formed(seed, config, from, machines.0)),
            import: Import::new(seed, target, mutation),
        }
    }

    /// Ends the import, and makes its standby the source of a further cluster.
    pub fn chained(self, seed: u64) -> Stage {
        Stage::of(seed, self.import.target, cluster(seed, EngineConfig::default(), 2, 1))
    }

    pub fn following(seed: u64, config: EngineConfig, partitions: (u16, u16)) -> Stage {
        let mut stage = Stage::new(seed, config, partitions);
        stage.import.start();
        stage.catch_up();
        stage
    }

    #[track_caller]
    pub fn until(&mut self, what: &str, holds: impl FnMut(&mut Import, &Cluster) -> bool) {
        assert!(
            self.import.run_until(&mut self.source, 90 * SECOND_US, holds).unwrap(),
            "{what}: {:?}",
            self.import.ending()
        );
    }

    pub fn pass(&mut self, ms: u64) {
        self.import.run_until(&mut self.source, ms * 1_000, |_, _| false).unwrap();
    }

    /// Waits for a cut that was taken after this call.
    #[track_caller]
    pub fn catch_up(&mut self) {
        let cuts = self.import.cuts;
        self.until("two more cuts", |import, _| import.cuts >= cuts + 2);
    }

    /// Sends a command to the source, and returns its number.
    pub fn send(&mut self, map: MapId, args: &[&[u8]]) -> u64 {
        self.send_at(self.source.live()[0], map, args)
    }

    pub fn send_at(&mut self, node: NodeId, map: MapId, args: &[&[u8]]) -> u64 {
        self.source.map = map;
        self.source.submit_bytes(node, args)
    }

    pub fn wait(&mut self, number: u64) -> String {
        if !self.source.is_answered(number) {
            self.until("a reply", |_, source| {
                source.replies.iter().any(|(_, id, _)| (id.sink, id.number) == (1, number))
            });
        }
        self.source.answer_within(number, 0)
    }

    pub fn ask(&mut self, request: Request) -> String {
        let [name, partition, payload] = &request.to_args(HOME);
        let number = self.send(MapId(0), &[name, partition, payload]);
        self.wait(number)
    }

    pub fn at_source_in(&mut self, map: MapId, command: &str) -> String {
        let number = self.send(map, &words(command));
        self.wait(number)
    }

    pub fn at_source(&mut self, command: &str) -> String {
        self.at_source_in(MapId(0), command)
    }

    pub fn at_target_in(&mut self, map: MapId, command: &str) -> String {
        text(&self.call_target(map, &words(command)))
    }

    fn call_target(&mut self, map: MapId, args: &[&[u8]]) -> Vec<u8> {
        let (target, number) = (&mut self.import.target, u64::MAX / 4);
        submit_first(target, number, map, args).or_else(|| arrived(target, number)).expect("a reply")
    }

    pub fn at_target(&mut self, command: &str) -> String {
        self.at_target_in(MapId(0), command)
    }

    /// Sets this number of keys at the source.
    pub fn write(&mut self, prefix: &str, count: usize) {
        (0..count).for_each(|key| assert_eq!(self.at_source(&format!("SET {prefix}{key} v")), "+OK"));
    }

    /// Sends a request to a partition of the standby, and returns the reply.
    pub fn ask_target(&mut self, partition: PartitionId, request: Request) -> Vec<u8> {
        let [name, partition, payload] = &request.to_args(partition);
        self.call_target(MapId(0), &[name, partition, payload])
    }

    pub fn status(&mut self) -> Status {
        let reply = self.ask_target(HOME, Request::Status { with_resume: false });
        observer::payload(&reply).and_then(observer::decode).unwrap()
    }

    /// For each node of the source, a key of which it is the primary. The first node coordinates the cuts, and the last
    /// has no replica of the first key.
    pub fn primaries(&self) -> [(NodeId, String); 3] {
        let (table, mut nodes) = (self.source.agreed().unwrap(), self.source.live());
        let home = &table.partitions[HOME.index()];
        nodes.sort_by_key(|&node| (node != home.primary, !home.holds(node)));
        let led =
            |node| table.partition_ids().find(|id| table.partitions[id.index()].primary == node).unwrap();
        std::array::from_fn(|at| (nodes[at], self.source.key_in(led(nodes[at]), "k")))
    }

    /// Returns the number of keys and the pause.
    #[track_caller]
    pub fn switch(&mut self) -> (u64, u64) {
        self.import.request_switch();
        self.until("the switch", |import, _| import.switched().is_some());
        assert_eq!(self.import.switched(), Some(&Ok(())));
        self.until("the import ends", |import, _| import.ending().is_some());
        let Some(&Ok(Ending::Switched { keys, paused_us })) = self.import.ending() else {
            panic!("{:?}", self.import.ending())
        };
        (keys, paused_us)
    }

    pub fn promote(&mut self) -> Opened {
        let mut opened = None;
        self.import.promote();
        self.until("the promotion", |import, _| {
            opened = import.take_opened();
            opened.is_some()
        });
        opened.unwrap().unwrap()
    }

    /// Creates a list, a hash, a sorted set, a stream and a string in pages, each of about 600 KB.
    pub fn add_large_values(&mut self) {
        let items = |make: fn(usize) -> String| (0..6_000).map(make).collect::<String>();
        self.at_source(&format!("RPUSH list{}", items(|at| format!(" {at:0100}"))));
        self.at_source(&format!("HSET hash{}", items(|at| format!(" f{at} {at:0100}"))));
        self.at_source(&format!("ZADD scores{}", items(|at| format!(" {at} m{at:0100}"))));
        (0..60).for_each(|at| _ = self.at_source(&format!("XADD stream * f {at:010000}")));
        self.at_source(&format!("SET text {}", "x".repeat(600_000)));
        self.at_source("SETRANGE text 300000 paged");
    }

    /// Overflows the source's backlogs with writes that leave nothing behind.
    pub fn overflow(&mut self) {
        for key in 0..40 {
            self.at_source(&format!("SET filler{key} {}", "x".repeat(100_000)));
            self.at_source(&format!("DEL filler{key}"));
        }
    }
}
