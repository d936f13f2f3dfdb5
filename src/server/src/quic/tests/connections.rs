//! Tests of two nodes that get a second connection.

use super::*;
use ringdove_core::frame::encode_frames;

async fn write_frame(stream: &mut quinn::SendStream, frame: &'static str) {
    let mut chunks: Vec<Bytes> = Vec::new();
    encode_frames(&mut vec![frame.into()], &mut chunks);
    // The node may have closed the connection.
    let _closed = stream.write_all_chunks(&mut chunks).await;
}

async fn hot_stream(opened: &handshake::Opened) -> quinn::SendStream {
    let mut stream = opened.connection.open_uni().await.unwrap();
    stream.write_all(&[Class::Hot.tag()]).await.unwrap();
    stream
}

async fn is_closed_as_silent(opened: &handshake::Opened) -> bool {
    matches!(opened.connection.closed().await.into(), DownReason::Closed(Some(CloseCode::Silent), _))
}

/// Checks the result of a dial that loses. The peer may close such a connection before its hello has left.
fn check_outranked(dialled: Result<NodeId, DialError>, peer: NodeId) {
    let closed_early = Err(DialError::Failed(crate::quic::current::OUTRANKED.into()));
    assert!(dialled == Ok(peer) || dialled == closed_early, "{dialled:?}");
}

/// Waits until both nodes use the connection with this dialler and serial number, and checks that the connection works.
async fn agree_on(a: &TestNode, b: &TestNode, (dialler, serial): (NodeId, u64)) {
    let uses = |node: &TestNode, peer: NodeId| {
        node.mesh.0.current(peer).is_some_and(|it| (it.facts.dialler, it.facts.serial) == (dialler, serial))
    };
    until(|| uses(a, B) && uses(b, A)).await;
    for (from, to) in [(a, b), (b, a)] {
        assert!(from.mesh.send(to.mesh.node(), Class::Hot, "on the one link".into()));
        let mut is_up: bool = false;
        loop {
            match (to.event().await, is_up) {
                (Event::Up(_), false) | (Event::Down(..), true) => is_up = !is_up,
                (Event::Reset(_), true) => {}
                (Event::Frames(..), true) => break,
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(to.mesh.counters().links_lost, 0);
    }
}

#[test]
fn crossed_dials_end_with_the_connection_of_the_lower_id() {
    run(async {
        for is_lower_first in [true, false] {
            let (a, b) = (TestNode::start(A), TestNode::start(B));
            let (lower, higher) = (a.mesh.dial(b.addr), b.mesh.dial(a.addr));
            let (winner, loser) = if is_lower_first {
                tokio::join!(lower, higher)
            } else {
                let (loser, winner) = tokio::join!(higher, lower);
                (winner, loser)
            };
            assert_eq!(winner, Ok(B));
            check_outranked(loser, A);
            agree_on(&a, &b, (A, 1)).await;
        }
    });
}

#[test]
fn two_dials_of_one_node_end_with_the_later_one() {
    run(async {
        let (a, b) = (TestNode::start(A), TestNode::start(B));
        let (loser, winner) = tokio::join!(b.mesh.dial(a.addr), b.mesh.dial(a.addr));
        assert_eq!(winner, Ok(A));
        check_outranked(loser, A);
        agree_on(&a, &b, (B, 2)).await;
    });
}

#[test]
fn a_better_connection_is_a_new_link_and_the_old_one_is_not_read_again() {
    run(async {
        let a = TestNode::start(A);
        let old = open(a.addr, Role::Node, &numbered(1, None)).await.unwrap();
        a.up(B).await;
        let mut old_stream = hot_stream(&old).await;
        write_frame(&mut old_stream, "in time").await;
        assert_eq!(a.frames(B, Class::Hot, 1).await, ["in time"]);
        let begun: u64 = a.mesh.links_begun();
        assert!(!a.mesh.is_linked_after(B, begun));

        let new = open(a.addr, Role::Node, &numbered(2, None)).await.unwrap();
        write_frame(&mut old_stream, "too late").await;
        write_frame(&mut hot_stream(&new).await, "new").await;
        assert_eq!(a.down(B).await, DownReason::Local);
        a.up(B).await;
        assert_eq!(a.frames(B, Class::Hot, 1).await, ["new"]);
        assert!(is_closed_as_silent(&old).await && a.mesh.is_linked_after(B, begun));
        assert!(a.mesh.send(B, Class::Hot, "answer".into()));
        new.connection.accept_uni().await.unwrap();
        assert!(a.has_event().is_none());
    });
}

#[test]
fn a_worse_connection_is_answered_and_closed_unread_and_resets_the_link() {
    run(async {
        let a = TestNode::start(A);
        let current = open(a.addr, Role::Node, &numbered(2, None)).await.unwrap();
        a.up(B).await;
        let loser = open(a.addr, Role::Node, &numbered(1, None)).await.unwrap();
        assert_eq!(loser.hello.node, A);
        write_frame(&mut hot_stream(&loser).await, "never read").await;
        assert!(is_closed_as_silent(&loser).await);
        assert!(matches!(a.event().await, Event::Reset(B)));
        write_frame(&mut hot_stream(&current).await, "still here").await;
        assert_eq!(a.frames(B, Class::Hot, 1).await, ["still here"]);
        assert_eq!(a.mesh.links_begun(), 1);
    });
}
