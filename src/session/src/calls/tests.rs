//! Tests commands that are answered in any order. Each test controls when the partitions reply.

use super::{Call, Calls};
use crate::testing::TestNode;
use ringdove_commands::op::{Failure, IN_DOUBT, ReplyBytes, Submitted};
use ringdove_core::ids::MapId;
use ringdove_core::outcome::{OpOutcome, Unavailable};

const REFUSED: Failure = Failure {
    outcome: OpOutcome::NotRun(Unavailable::NoPrimary),
    error: "CLUSTERDOWN No primary for this key answers",
};

/// A client of a node with 16 partitions.
struct Client {
    node: TestNode,
    calls: Calls,
    next: u64,
}

impl Client {
    fn new() -> Client {
        Client { node: TestNode::new(16), calls: Calls::default(), next: 0 }
    }

    /// Begins a command. Returns its reply and outcome if it replied at once.
    fn begin(&mut self, command: &[&str]) -> Option<(OpOutcome, String)> {
        self.next += 1;
        let args: Vec<&[u8]> = command.iter().map(|arg| arg.as_bytes()).collect();
        let call = Call { number: self.next, map: MapId(0), exactly_once: None, args: &args };
        let mut out = Vec::new();
        let submitted = self.calls.submit(&call, &mut self.node, &mut out);
        assert_eq!(submitted.outcome().is_none(), out.is_empty(), "a reply or a promise of one");
        submitted.outcome().map(|outcome| (outcome, shown(&out)))
    }

    /// Begins a command whose parts will reply when the test calls `release`.
    fn defer(&mut self, command: &[&str]) -> u64 {
        self.node.deferring = true;
        assert_eq!(self.begin(command), None, "{command:?}");
        self.next
    }

    /// Completes the waiting operation number `index`, with `failure` if there is one.
    fn release(&mut self, index: usize, failure: Option<Failure>) -> Option<(u64, OpOutcome, String)> {
        let (op_id, reply) = self.node.waiting.remove(index).expect("an operation is waiting");
        let reply = failure.map_or(ReplyBytes::from(reply), ReplyBytes::from);
        let (call, reply) = self.calls.reply(op_id.0, reply, &mut self.node)?;
        Some((call, reply.outcome(), shown(&reply)))
    }
}

fn shown(reply: &[u8]) -> String {
    String::from_utf8_lossy(reply).replace("\r\n", " ").trim_end().to_owned()
}

fn answered(reply: &str) -> Option<(OpOutcome, String)> {
    Some((OpOutcome::Answered, reply.to_owned()))
}

#[test]
fn single_partition_and_split_commands() {
    let mut client = Client::new();
    for (command, reply) in [
        (&["MSET", "a", "1", "b", "2", "c", "3"][..], "+OK"),
        (&["MGET", "a", "b", "none", "c"], "*4 $1 1 $1 2 _ $1 3"),
        (&["GET", "a"], "$1 1"),
        (&["DEL", "a", "b", "none"], ":2"),
        (&["DBSIZE"], ":1"),
        (&["PUBLISH", "channel", "message"], ":0"),
        (&["RD.ACCEPTLOSS"], ":0"),
        (&["RD.ACCEPTLOSS", "EVERYTHING"], "-ERR syntax error"),
        (&["MSET", "a", "1", "b"], "-ERR wrong number of arguments for 'mset' command"),
        (&["PING"], "-ERR 'ping' is for RESP connections only"),
    ] {
        assert_eq!(client.begin(command), answered(reply), "{command:?}");
    }
}

#[test]
fn replies_come_in_any_order_and_go_where_they_belong() {
    let mut client = Client::new();
    client.begin(&["MSET", "a", "1", "b", "2", "c", "3", "d", "4"]);
    let first = client.defer(&["MGET", "a", "b"]);
    let second = client.defer(&["GET", "c"]);
    let third = client.defer(&["MGET", "d", "c", "a"]);
    // The waiting operations are for the keys a and b (first call), c (second call), and d, c and a (third call).
    assert_eq!(client.release(5, None), None);
    assert_eq!(client.release(1, None), None);
    assert_eq!(client.release(1, None), Some((second, OpOutcome::Answered, "$1 3".into())));
    assert_eq!(client.release(0, None), Some((first, OpOutcome::Answered, "*2 $1 1 $1 2".into())));
    assert_eq!(client.release(1, None), None);
    assert_eq!(client.release(0, None), Some((third, OpOutcome::Answered, "*3 $1 4 $1 3 $1 1".into())));
}

/// SCAN finds the only stored key, however many partitions it has to query.
#[test]
fn a_scan_goes_from_partition_to_partition() {
    let mut client = Client::new();
    client.begin(&["SET", "only", "1"]);
    let call = client.defer(&["SCAN", "0", "COUNT", "100"]);
    let mut rounds = 0;
    let reply = loop {
        rounds += 1;
        if let Some(reply) = client.release(0, None) {
            break reply;
        }
    };
    assert_eq!((reply, rounds), ((call, OpOutcome::Answered, "*2 $1 0 *1 $4 only".into()), 16));
    assert!(client.node.waiting.is_empty());
}

/// Regression: a write was reported as not done although a part of it was done.
#[test]
fn a_split_write_counts_as_not_run_only_if_no_part_ran() {
    let write = ["MSET", "a", "1", "b", "2"];
    let full = Failure { outcome: OpOutcome::Answered, error: "OOM command not allowed" };
    for (failures, outcome, code) in [
        ([Some(REFUSED), Some(REFUSED)], REFUSED.outcome, "-CLUSTERDOWN"),
        ([Some(full), Some(REFUSED)], OpOutcome::Answered, "-OOM"),
        ([Some(REFUSED), None], OpOutcome::InDoubt, "-INDOUBT"),
        ([None, Some(REFUSED)], OpOutcome::InDoubt, "-INDOUBT"),
        ([None, Some(full)], OpOutcome::InDoubt, "-INDOUBT"),
        ([Some(REFUSED), Some(IN_DOUBT)], OpOutcome::InDoubt, "-INDOUBT"),
        ([None, None], OpOutcome::Answered, "+OK"),
    ] {
        let mut client = Client::new();
        let call = client.defer(&write);
        assert_eq!(client.release(0, failures[0]), None);
        let (done, found, reply) = client.release(0, failures[1]).expect("all have replied");
        assert_eq!((done, found), (call, outcome), "{failures:?}");
        assert_eq!(reply.split(' ').next(), Some(code), "{failures:?}");
    }
    // A read keeps the outcome of the part that was not run: repeating a read is harmless.
    let mut client = Client::new();
    client.defer(&["MGET", "a", "b"]);
    client.release(0, None);
    assert_eq!(client.release(0, Some(REFUSED)).map(|(_, outcome, _)| outcome), Some(REFUSED.outcome));
}

/// Stored values may look like errors, and received names may contain line breaks.
#[test]
fn values_and_names_are_not_mistaken_for_errors() {
    let mut client = Client::new();
    let value = "-INDOUBT The retried request is no longer remembered";
    client.begin(&["SET", "k", value]);
    assert_eq!(client.begin(&["GET", "k"]), answered(&format!("${} {value}", value.len())));
    assert_eq!(client.begin(&["MGET", "k"]), answered(&format!("*1 ${} {value}", value.len())));
    let unknown = "-ERR unknown command 'NO  -INDOUBT x', with args beginning with:";
    assert_eq!(client.begin(&["NO\r\n-INDOUBT x"]), answered(unknown));
}

#[test]
fn a_submission_has_the_outcome_of_its_reply() {
    for outcome in [OpOutcome::Answered, OpOutcome::InDoubt, OpOutcome::Forgotten, REFUSED.outcome] {
        assert_eq!(Submitted::of(outcome).outcome(), Some(outcome));
    }
}
