//! Delivers keyspace notifications and the messages of scripts from this node's partitions to the subscribers on all nodes.

use super::Node;
use super::availability::linked_peers;
use crate::peers::Arrival;
use ringdove_core::ids::NodeId;
use ringdove_core::notifications::{Notice, WireEvent};

/// A message is sent once it holds this many bytes of events.
const MESSAGE_BYTES_MAX: usize = 256 << 10;

impl Node {
    /// Publishes the events of committed writes to local subscribers, and sends them to the other nodes.
    pub(super) fn notify(&mut self, notices: &[Notice]) {
        let table = self.view.table.clone();
        let others: Vec<NodeId> = linked_peers(&self.peers);
        let mut encoded = Vec::new();
        for notice in notices {
            let event = match notice {
                Notice::Event(event) => event,
                Notice::Publication(publication) => {
                    self.send_events(&others, &mut encoded);
                    self.publish_for_script(publication);
                    continue;
                }
            };
            let Some(wire_event) = event.to_wire(table.notifications, &table.places) else { continue };
            self.pubsub.publish_event(&mut self.queues, &mut self.stats, &wire_event);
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
            let number = self.router.number();
            to.iter().for_each(|&node| self.peers.send_events(node, number, encoded));
            encoded.clear();
        }
    }

    /// Publishes the keyspace events that another node has sent.
    pub(crate) fn handle_events(&mut self, from: NodeId, number: u64, missed: bool, mut events: &[u8]) {
        if self.peers.arrived(from, number) == Arrival::Again {
            self.stats.refused.sequence += 1;
            return;
        }
        if missed {
            self.pubsub.notify_possible_gap(&mut self.queues);
        }
        while !events.is_empty() {
            match WireEvent::decode(&mut events) {
                Some(wire_event) => self.pubsub.publish_event(&mut self.queues, &mut self.stats, &wire_event),
                None => return self.stats.refused.malformed += 1,
            }
        }
    }
}
