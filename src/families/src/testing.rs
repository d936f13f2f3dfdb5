//! One partition on which tests run commands.

use ringdove_commands::command::{Request, execute, resolve};
use ringdove_core::hlc::Hlc;
use ringdove_core::ids::MapId;
use ringdove_core::key::KeyRef;
use ringdove_core::resp::{Proto, Reply, ReplyLimits};
use ringdove_core::time::Now;
use ringdove_store::record::{Limits, RecordLog};
use ringdove_store::{Arena, EntryView, Keyspace, KeyspaceContext, Shard, Value};

pub(crate) struct Stage {
    shard: Shard,
    arena: Arena,
    hlc: Hlc,
    pub limits: Limits,
    pub proto: Proto,
    pub arena_bytes_max: u64,
    /// The size of the last command's records.
    pub logged_bytes: usize,
}

impl Stage {
    pub fn new() -> Stage {
        crate::install();
        Stage {
            shard: Shard::new(),
            arena: Arena::new(),
            hlc: Hlc::default(),
            limits: Limits::default(),
            proto: Proto::Resp2,
            arena_bytes_max: u64::MAX,
            logged_bytes: 0,
        }
    }

    pub fn call(&mut self, args: &[impl AsRef<[u8]>]) -> Reply {
        self.call_bytes(&args.iter().map(AsRef::as_ref).collect::<Vec<_>>())
    }

    fn call_bytes(&mut self, args: &[&[u8]]) -> Reply {
        let context = KeyspaceContext {
            limits: self.limits,
            ..KeyspaceContext::detached(Now { mono_us: 0, wall_ms: 1_700_000_000_000 })
        };
        let (mut log, mut out) = (RecordLog::new(), Vec::new());
        let request = Request::new(args, MapId(0), self.proto);
        let mut keys = Keyspace::new(&mut self.shard, &mut self.arena, &mut self.hlc, &mut log, context);
        keys.arena_bytes_max = self.arena_bytes_max;
        execute(resolve(args).unwrap(), request, &mut keys, &mut out);
        self.logged_bytes = log.records().len();
        let (reply, len) = Reply::parse(&out, &ReplyLimits::default()).unwrap().unwrap();
        assert_eq!(len, out.len());
        reply
    }

    /// Runs a command whose words are separated by spaces, and returns its reply as text.
    pub fn run(&mut self, command: &str) -> String {
        shown(&self.call(&command.split(' ').collect::<Vec<_>>()))
    }

    /// Runs lines of the form `command => reply`. An expected error only has to begin the reply.
    #[track_caller]
    pub fn check(&mut self, lines: &str) {
        for (command, expected) in lines.lines().filter_map(|line| line.trim().split_once(" => ")) {
            let reply = self.run(command);
            assert!(
                reply == expected || (expected.starts_with('-') && reply.starts_with(expected)),
                "{command:.200} => {reply:.200}"
            );
            assert!(!reply.starts_with("-ERR") || self.logged_bytes == 0, "{command:.200} has written");
        }
    }

    pub fn value(&self, key: &str) -> Value<'_> {
        self.entry(key).value
    }

    pub fn entry(&self, key: &str) -> EntryView<'_> {
        self.shard.get(&self.arena, KeyRef::new(MapId(0), key.as_bytes())).unwrap()
    }
}

pub(crate) fn shown(reply: &Reply) -> String {
    let list =
        |replies: Vec<&Reply>| format!("({})", replies.into_iter().map(shown).collect::<Vec<_>>().join(" "));
    match reply {
        Reply::Simple(text) => text.clone(),
        Reply::Error(text) => format!("-{text}"),
        Reply::Integer(number) => format!(":{number}"),
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Reply::Null => "nil".to_owned(),
        Reply::Array(items) => list(items.iter().collect()),
        Reply::Map(pairs) => list(pairs.iter().flat_map(|(name, value)| [name, value]).collect()),
        other => format!("{other:?}"),
    }
}
