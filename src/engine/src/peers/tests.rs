//! Tests the queues of the links.

use super::*;
use crate::context::Outbox;
use ringdove_core::ids::Sequence;

#[test]
fn the_frames_of_a_link_end_with_it() {
    let (mut peers, nodes) = (Peers::new(PeerConfig::default()), [NodeId(2), NodeId(3)]);
    for node in nodes {
        peers.link_up(node, 0);
        peers.send(node, &Message::Cancel { id: 1 });
    }
    peers.flush(0);
    peers.link_down(nodes[0], 0);
    peers.link_up(nodes[0], 0);
    let receivers: Vec<NodeId> = std::iter::from_fn(|| peers.poll()).map(|(to, ..)| to).collect();
    assert_eq!(receivers, nodes[1..]);
}

#[test]
fn batches_fit_into_frames() {
    let mut peers = Peers::new(PeerConfig::default());
    let node = NodeId(2);
    peers.link_up(node, 0);
    let mut outbox = Outbox::default();
    let value = vec![7; 45 << 20];
    for number in 1..=3 {
        let (partition, epoch, sequence) = (PartitionId(number), Epoch(1), Sequence(1));
        let (first, commit) = (sequence, Sequence(0));
        let records =
            message::Records { partition, epoch, first, count: 1, goes_on: false, commit, records: &value };
        outbox.send_records(
            node,
            &records,
            Mark { partition, epoch, sequence, attempt: 0, fence: 0, round: 0 },
        );
    }
    outbox.collect(|node, to| peers.take_output(node, to));
    let mut sent = Vec::new();
    for flush in 0..3 {
        peers.flush(flush);
        while let Some((_, class, frame)) = peers.poll() {
            assert!(frame.len() <= class.frame_bytes_max());
            sent.push(frame.len());
        }
        // The first flush sends two batches.
        let (number, table_version, refused) = (flush + 1, TableVersion(0), Vec::new());
        let ack = Ack { number, echo_us: flush / 2, granted: true, table_version, refused };
        assert_eq!(peers.acked(node, flush, &ack).map(|marks| marks.len()), Ok(1));
    }
    assert_eq!(sent.iter().filter(|&&bytes| bytes > value.len()).count(), 3);
    assert!(!peers.has_output_for(node));
}
