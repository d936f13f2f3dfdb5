//! Publishes a client's messages after the client's earlier commands have replied.
//!
//! A subscriber may answer a message by reading the key that was written before it. A follower would answer that read without
//! the write, unless the write has been acknowledged.
//!
//! Commands on keys may begin while a message is held, so a pipeline of writes and messages does not wait for each round trip.
//! Other commands wait, because they may publish or subscribe.

use super::{Pending, Pipeline, State, op_id};
use crate::{Backend, Host, calls};
use ringdove_commands::command::{Route, SessionOp, resolve};
use ringdove_commands::op::Submitted;
use ringdove_core::pubsub::{Kind, OwnedPublication, Publication};
use std::collections::VecDeque;

/// The messages of a connection that wait for earlier commands.
#[derive(Debug, Default)]
pub(super) struct Publications {
    /// The messages, with the numbers of their commands.
    held: VecDeque<(u64, OwnedPublication)>,
    /// Each command with a lower number has replied, or is a message that has been published.
    settled: u64,
    /// Whether the next command waits for the held messages.
    pub is_barring: bool,
}

impl Publications {
    /// Whether a command has to stay in the input until the held messages are published.
    #[inline(always)]
    pub(super) fn bars(&mut self, args: &[&[u8]]) -> bool {
        !self.held.is_empty() && self.bar_unless_independent(args)
    }

    #[cold]
    fn bar_unless_independent(&mut self, args: &[&[u8]]) -> bool {
        let is_independent = |route: Route| {
            matches!(route, Route::Key | Route::PerKey(_) | Route::Session(SessionOp::Publish(_)))
        };
        self.is_barring = !args.is_empty() && resolve(args).is_ok_and(|spec| !is_independent(spec.route));
        self.is_barring
    }
}

impl Pipeline {
    /// Begins PUBLISH or SPUBLISH.
    pub(super) fn publish(&mut self, kind: Kind, args: &[&[u8]], wants_reply: bool, host: &mut impl Host) {
        let publication: Publication<'_> = calls::publication(kind, args);
        if self.is_settled_before(self.next) {
            let submitted = host.backend().publish(op_id(self.next, 0), &publication, &mut self.scratch);
            self.follow(None, submitted, wants_reply);
            self.publications.settled = self.next;
        } else {
            let Publication { sharded, channel, payload } = publication;
            let owned = OwnedPublication { sharded, channel: channel.into(), payload: payload.into() };
            self.publications.held.push_back((self.next, owned));
            self.follow(None, Submitted::Pending(channel.len() + payload.len()), wants_reply);
        }
    }

    /// Publishes the held messages that are due. If the client is gone, all are due, because no reply may be awaited any more.
    #[inline(always)]
    pub(super) fn release_publications(&mut self, is_client_gone: bool, host: &mut impl Host) {
        while let Some(&(number, _)) = self.publications.held.front()
            && (is_client_gone || self.is_settled_before(number))
        {
            self.release_first_publication(host);
        }
    }

    #[inline(never)]
    fn release_first_publication(&mut self, host: &mut impl Host) {
        let Some((number, OwnedPublication { sharded, channel, payload })) =
            self.publications.held.pop_front()
        else {
            return;
        };
        self.publications.settled = number + 1;
        self.publications.is_barring &= !self.publications.held.is_empty();
        let (publication, mut reply) =
            (Publication { sharded, channel: &channel, payload: &payload }, Vec::new());
        if host.backend().publish(op_id(number, 0), &publication, &mut reply).outcome().is_some() {
            self.pending_bytes -= channel.len() + payload.len();
            self.store_reply(self.pending.len() - (self.next - number) as usize, &reply, host.now());
        }
    }

    /// Whether a message with this number has no earlier command to wait for.
    fn is_settled_before(&mut self, number: u64) -> bool {
        let first: u64 = self.next - self.pending.len() as u64;
        let from: u64 = self.publications.settled.max(first);
        let has_replied = |pending: &&Pending| matches!(pending.state, State::Ready(_));
        let replied: usize = self.pending.range((from - first) as usize..).take_while(has_replied).count();
        self.publications.settled = from + replied as u64;
        self.publications.settled >= number
    }
}

#[cfg(test)]
mod tests {
    use crate::Connection;
    use crate::testing::{TestNode, sent};

    /// A node that defers its replies, with a subscriber, and a client that has sent `commands`.
    fn after(commands: &str) -> (TestNode, Connection) {
        let mut node = TestNode::new(4);
        node.connect().receive(b"SUBSCRIBE news\r\n", &mut node);
        node.deferring = true;
        let mut client = node.connect();
        client.receive(format!("{}\r\n", commands.replace("; ", "\r\n")).as_bytes(), &mut node);
        (node, client)
    }

    fn published(node: &TestNode) -> Vec<u8> {
        node.messages.iter().map(|(_, message)| message.payload[0]).collect()
    }

    #[test]
    fn a_message_waits_for_earlier_writes_but_not_for_earlier_messages() {
        let (mut node, mut client) = after(
            "PUBLISH news 0; PUBLISH news 1; SET a 1; PUBLISH news 2; SET b 1; PUBLISH news 3; SET c 1; PUBLISH news 4",
        );
        assert_eq!((published(&node), node.waiting.len()), (b"01".to_vec(), 5));
        node.release(3, &mut client);
        assert_eq!(published(&node), b"01");
        node.release(2, &mut client);
        assert_eq!(published(&node), b"0123");
        node.deferring = false;
        while !node.waiting.is_empty() {
            node.release(0, &mut client);
        }
        assert_eq!(published(&node), b"01234");
        assert_eq!(sent(&mut client), ":1 :1 +OK :1 +OK :1 +OK :1");
        assert_eq!(client.info().output_bytes, 0);
    }

    #[test]
    fn no_later_message_overtakes_a_held_one() {
        let (mut node, mut client) = after("SET a 1; PUBLISH news 1; MULTI; PUBLISH news 2; EXEC");
        assert!(node.messages.is_empty() && !client.wants_input() && client.commands() == 2);
        while !node.waiting.is_empty() {
            node.release(0, &mut client);
        }
        assert_eq!(published(&node), b"12");
    }

    #[test]
    fn a_client_that_leaves_loses_no_message() {
        let (mut node, mut client) = after("SET a 1; PUBLISH news 1");
        client.give_up(&mut node);
        assert_eq!(published(&node), b"1");
    }
}
