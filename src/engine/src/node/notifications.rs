//! Delivers keyspace notifications and the messages of scripts from this node's partitions to the subscribers on all nodes.

use super::{Context, Node, PubSub};
use crate::peers::Arrival;
use ringdove_core::ids::NodeId;
use ringdove_core::notifications::{Notice, WireEvent};
use ringdove_core::pubsub::{OwnedPublication, Publication};

/// A message is sent once it holds this many bytes of events.
const MESSAGE_BYTES_MAX: usize = 256 << 10;

impl PubSub {
    /// Publishes the keyspace events that another node has sent.
    pub(crate) fn handle_events(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        number: u64,
        missed: bool,
        mut events: &[u8],
    ) {
        if cx.peers.arrived(from, number) == Arrival::Again {
            cx.stats.refused.sequence += 1;
            return;
        }
        if missed {
            self.notify_possible_gap(&mut cx.queues);
        }
        while !events.is_empty() {
            match WireEvent::decode(&mut events) {
                Some(wire_event) => self.publish_event(cx, &wire_event),
                None => return cx.stats.refused.malformed += 1,
            }
        }
    }
}

impl Node {
    /// Publishes the events of committed writes to local subscribers, and sends them to the other nodes.
    pub(super) fn notify(&mut self, notices: &[Notice]) {
        let table = self.cx.view.table.clone();
        let others: Vec<NodeId> = self.cx.peers.linked_nodes();
        let mut encoded = Vec::new();
        for notice in notices {
            let event = match notice {
                Notice::Event(event) => event,
                Notice::Publication(publication) => {
                    self.send_events(&others, &mut encoded);
                    // A script cannot retry, so a node whose link is full misses the message.
                    let OwnedPublication { sharded, ref channel, ref payload } = *publication;
                    self.publish_as(None, &Publication { sharded, channel, payload }, &mut Vec::new());
                    continue;
                }
            };
            let Some(wire_event) = event.to_wire(table.notifications, &table.places) else { continue };
            self.pubsub.publish_event(&mut self.cx, &wire_event);
            if !others.is_empty() {
                wire_event.encode(&mut encoded);
            }
            if encoded.len() >= MESSAGE_BYTES_MAX {
                self.send_events(&others, &mut encoded);
            }
        }
        self.send_events(&others, &mut encoded);
    }

    /// Sends the encoded events, if there are any, and clears the buffer.
    fn send_events(&mut self, to: &[NodeId], encoded: &mut Vec<u8>) {
        if !encoded.is_empty() {
            let number = self.ops.router.number();
            to.iter().for_each(|&node| self.cx.peers.send_events(node, number, encoded));
            encoded.clear();
        }
    }
}
