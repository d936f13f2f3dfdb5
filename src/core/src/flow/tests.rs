//! Meters and a ledger, with clients that send commands of given lengths.

use super::*;
use crate::random::next_random;
use std::collections::VecDeque;

const LIMIT: usize = 8 << 20;
const READ_BYTES: usize = 32 << 10;

#[derive(Default)]
struct Client {
    meter: Meter,
    commands: VecDeque<usize>,
    /// The bytes that the client sends before it stops.
    sendable: usize,
    holdings: Holdings,
    in_flight: VecDeque<Charge>,
    /// A client that is slowed runs again only when it is woken, or gets a reply.
    sleeps: bool,
}

struct Node {
    ledger: Ledger,
    clients: Vec<Client>,
    now_us: u64,
    peak: usize,
}

impl Node {
    fn new() -> Node {
        Node { ledger: Ledger::new(LIMIT), clients: Vec::new(), now_us: 0, peak: 0 }
    }

    fn connect(&mut self, commands: &[usize]) -> usize {
        self.clients.push(Client {
            commands: commands.to_vec().into(),
            sendable: usize::MAX,
            ..Client::default()
        });
        self.clients.len() - 1
    }

    /// Reads once from a client, whose command shows its length only when it is complete.
    fn turn(&mut self, at: usize) {
        let Client { meter, commands, sendable, holdings, in_flight, sleeps } = &mut self.clients[at];
        if *sleeps {
            return;
        }
        meter.offer(self.ledger.free_bytes());
        if let Some(&length) = commands.front().filter(|_| !meter.is_slowed(0)) {
            let read = READ_BYTES.min(length - holdings.input).min(*sendable);
            (holdings.input, *sendable) = (holdings.input + read, *sendable - read);
            if holdings.input < length {
                meter.awaits(holdings.input + 1);
            } else if meter.admits(length, 0, || None) {
                in_flight.push_back(meter.charge(cost_of(length)));
                (holdings.input, holdings.command) = (0, holdings.command + 1);
                commands.pop_front();
            }
        }
        let mut woken = Vec::new();
        meter.settle(self.now_us, *holdings, &mut |demand| {
            self.ledger.update(self.now_us, AccountId(at as u64), demand, &mut |id| woken.push(id))
        });
        *sleeps = meter.is_slowed(0);
        woken.iter().for_each(|id| self.clients[id.0 as usize].sleeps = false);
        self.peak = self.peak.max(self.ledger.usage(0).used_bytes);
    }

    fn reply(&mut self, at: usize) {
        let client = &mut self.clients[at];
        if let Some(charge) = client.in_flight.pop_front() {
            client.meter.release(charge, 5);
            client.sleeps = false;
        }
    }

    /// Gives each client one turn per millisecond. No command replies.
    fn pass_ms(&mut self, ms: usize) {
        for _ in 0..ms {
            self.now_us += 1_000;
            (0..self.clients.len()).for_each(|at| self.turn(at));
        }
    }
}

#[test]
fn every_command_ends_and_the_budget_is_exceeded_by_little_more_than_one_command() {
    for (mut random, longest) in (1..).zip([100, 20_000, 300_000, 3 << 20, 20 << 20]) {
        let mut node = Node::new();
        for _ in 0..100 {
            let lengths = [(); 4].map(|()| 1 + next_random(&mut random) as usize % longest);
            node.connect(&lengths);
        }
        while node.clients.iter().any(|client| !client.commands.is_empty() || !client.in_flight.is_empty()) {
            let can_move = |client: &Client| {
                !client.in_flight.is_empty()
                    || (!client.sleeps && (!client.commands.is_empty() || client.meter.is_reported()))
            };
            assert!(node.clients.iter().any(can_move), "a deadlock with commands of {longest} bytes");
            (0..100).for_each(|at| node.turn(at));
            node.reply(next_random(&mut random) as usize % 100);
        }
        node.pass_ms(1);
        assert!(node.peak <= LIMIT * 5 / 4 + cost_of(longest), "{} with {longest}", node.peak);
        assert_eq!(node.ledger.usage(0).used_bytes, 0);
    }
}

#[test]
fn light_clients_are_served_while_heavy_ones_get_no_replies() {
    let mut node = Node::new();
    (0..40).for_each(|_| _ = node.connect(&[100_000; 100]));
    node.pass_ms(100);
    let light = [node.connect(&[100]), node.connect(&[20_000])];
    node.pass_ms(2);
    assert_eq!(light.map(|at| node.clients[at].in_flight.len()), [1, 1]);
    let usage = node.ledger.usage(node.now_us);
    assert!(usage.slowed_clients == 40 && usage.slowed_us > 50_000 && usage.used_bytes <= LIMIT, "{usage:?}");
}

#[test]
fn clients_that_stop_sending_are_set_aside_up_to_a_limit() {
    let mut node = Node::new();
    let stop_after_50_mib = |node: &mut Node| {
        let stopped = node.connect(&[60 << 20]);
        node.clients[stopped].sendable = 50 << 20;
        node.pass_ms(2_000);
        let other = node.connect(&[100_000]);
        node.pass_ms(6_000);
        (node.clients[stopped].meter.is_obstructive(), node.clients[other].commands.is_empty())
    };
    for _ in 0..2 {
        assert_eq!(stop_after_50_mib(&mut node), (false, true));
    }
    assert!((0..2).any(|_| stop_after_50_mib(&mut node) == (true, false)));
}

#[test]
fn slow_readers_of_very_long_replies_stop_no_ordinary_command() {
    let mut node = Node::new();
    for _ in 0..5 {
        let at = node.connect(&[]);
        node.clients[at].holdings = Holdings { output: 50 << 20, is_unread: true, ..Holdings::default() };
    }
    node.pass_ms(2);
    let others = [40_000, 1 << 20].map(|length| node.connect(&[length]));
    node.pass_ms(100);
    assert!(node.ledger.is_exhausted());
    assert_eq!(others.map(|at| node.clients[at].in_flight.len()), [1, 1]);
    // A further long read has to wait, because the memory for its reply is in use.
    let reader = node.connect(&[30]);
    node.clients[reader].meter.foresee(50 << 20);
    node.pass_ms(100);
    assert!(node.clients[reader].in_flight.is_empty() && node.ledger.usage(0).slowed_clients == 1);
}

fn read(meter: &mut Meter, name: &'static str) -> Charge {
    meter.charge_work(1, Work { name, returns_data: true, ..Work::default() }, UNKNOWN_REPLY_BYTES)
}

#[test]
fn only_clients_with_many_unpredicted_replies_are_overdrawn() {
    let mut node = Node::new();
    for (count, reply_bytes) in [(1, 500 << 20), (3, 1 << 20), (400, 1 << 20)] {
        let at = node.connect(&[]);
        let Client { meter, holdings, .. } = &mut node.clients[at];
        let charges: Vec<Charge> = (0..count).map(|_| read(meter, "get")).collect();
        charges.into_iter().for_each(|charge| meter.release(charge, reply_bytes));
        holdings.output = count * reply_bytes;
    }
    let overdrawn = |node: &mut Node| {
        node.pass_ms(2);
        [0, 1, 2].map(|at| node.clients[at].meter.overdraft_bytes() > 0)
    };
    assert_eq!(overdrawn(&mut node), [false, false, true]);
    node.clients[2].meter.note_sent(100 << 20);
    assert_eq!(overdrawn(&mut node), [false; 3]);
}

#[test]
fn replies_are_predicted_for_each_command() {
    let (mut meter, get, exists) = (Meter::default(), "get", "exists");
    for _ in 0..30 {
        let charge = read(&mut meter, exists);
        meter.release(charge, 4);
    }
    read(&mut meter, exists);
    let first = read(&mut meter, get);
    assert_eq!(meter.expected_bytes(), 4 + UNKNOWN_REPLY_BYTES);
    meter.release(first, 1_000_000);
    read(&mut meter, get);
    assert_eq!(meter.expected_bytes(), 1_000_004);
}

#[test]
fn a_spent_budget_stops_only_the_commands_with_long_replies() {
    let (mut meter, get, expire) = (Meter::default(), "get", "expire");
    for (name, reply_bytes) in [(get, 1 << 20), (expire, 4)] {
        let charge = read(&mut meter, name);
        meter.release(charge, reply_bytes);
    }
    meter.offer(0);
    assert_eq!([get, expire, "ping"].map(|name| meter.admits(30, 0, || Some(name))), [false, true, true]);
}

#[test]
fn a_wide_command_is_predicted_from_its_values() {
    let (mut meter, mget) = (Meter::default(), "mget");
    meter.offer(0);
    assert!(!meter.admits_wide(100, 0, (mget, 10), 0));
    let (mut ledger, id) = (Ledger::new(LIMIT), AccountId(0));
    let mut update = |demand: Demand| ledger.update(0, id, demand, &mut |_| {});
    assert!(meter.settle(0, Holdings::default(), &mut update));
    assert!(meter.admits_wide(100, 0, (mget, 10), 0));
    let charge = read(&mut meter, mget);
    meter.release(charge, 1_000);
    meter.settle(0, Holdings::default(), &mut update);
    assert_eq!([20, 1_000].map(|values| meter.admits_wide(100, 0, (mget, values), 0)), [true, false]);
}

#[test]
fn a_wide_command_runs_in_the_class_in_which_it_has_waited() {
    let (mut meter, mget, mut ledger) = (Meter::default(), "mget", Ledger::new(LIMIT));
    let mut classes = Vec::new();
    let mut update = |demand: Demand| {
        classes.push(demand.has_long_replies);
        ledger.update(0, AccountId(0), demand, &mut |_| {})
    };
    meter.offer(0);
    for values in [10, 200] {
        assert!(!meter.admits_wide(100, 0, (mget, values), 0));
        assert!(meter.settle(0, Holdings::default(), &mut update));
        assert!(meter.admits_wide(100, 0, (mget, values), 0));
        let charge = read(&mut meter, mget);
        meter.settle(0, Holdings::default(), &mut update);
        meter.release(charge, 1_000_000);
        meter.settle(0, Holdings::default(), &mut update);
    }
    assert!(!classes.contains(&true), "{classes:?}");
}
