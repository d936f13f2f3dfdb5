//! Delivers keyspace notifications from this node's partitions to the subscribers on all nodes.

use super::Node;
use crate::peers::Arrival;
use ringdove_core::ids::NodeId;
use ringdove_core::notifications::{Classes, Event, Told};
use ringdove_core::pubsub::{NAME_BYTES_MAX, Publication};

/// A message is sent once it holds this many bytes of events.
const MESSAGE_BYTES_MAX: usize = 256 << 10;

impl Node {
    /// Publishes the events of committed writes to local subscribers, and sends them to the other nodes.
    pub(super) fn notify(&mut self, events: &[Event]) {
        let table = self.view.table.clone();
        let others: Vec<NodeId> =
            self.peers.iter().filter(|(_, peer)| peer.linked).map(|(node, _)| node).collect();
        let mut encoded = Vec::new();
        for (left, event) in (0..events.len()).rev().zip(events) {
            let Some(told) = event.told(table.notifications, &table.places) else { continue };
            self.publish_event(&told);
            if others.is_empty() {
                continue;
            }
            told.encode(&mut encoded);
            if left == 0 || encoded.len() >= MESSAGE_BYTES_MAX {
                let number = self.router.number();
                others.iter().for_each(|&node| self.peers.send_events(node, number, &encoded));
                encoded.clear();
            }
        }
    }

    /// Publishes the keyspace events that another node has sent.
    pub(crate) fn notified(&mut self, from: NodeId, number: u64, missed: bool, mut events: &[u8]) {
        if self.peers.arrived(from, number) == Arrival::Again {
            self.stats.refused.sequence += 1;
            return;
        }
        if missed {
            self.may_have_missed();
        }
        while !events.is_empty() {
            match Told::decode(&mut events) {
                Some(told) => self.publish_event(&told),
                None => return self.stats.refused.malformed += 1,
            }
        }
    }

    /// Publishes an event to the subscribers here.
    fn publish_event(&mut self, told: &Told<'_>) {
        if self.registry.is_empty() {
            return;
        }
        let &Told { classes, database, name, key } = told;
        let channel = |kind: &str, of: &[u8]| [format!("__{kind}@{database}__:").as_bytes(), of].concat();
        let mut publish = |channel: &[u8], payload: &[u8]| {
            // Skip longer channel names, because matching patterns against them is slow.
            if channel.len() <= NAME_BYTES_MAX {
                let publication = Publication { sharded: false, channel, payload };
                self.stats.delivered += self.deliver_to(&publication, |_| true);
            }
        };
        if classes.has(Classes::KEYSPACE) {
            publish(&channel("keyspace", key), name);
        }
        if classes.has(Classes::KEYEVENT) {
            publish(&channel("keyevent", name), key);
        }
    }
}
