//! Tests that a node executes all commands that it has read before it closes a connection.

use ringdove_core::resp::Reply;
use ringdove_testkit::cluster::{Cluster, HEAL_DEADLINE};
use ringdove_testkit::resp::encode;
use ringdove_testkit::wait::eventually;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

#[test]
fn a_half_closed_connection_still_gets_its_replies() {
    const COMMANDS: usize = 3_000;
    let cluster = Cluster::start(2);
    let commands: String = (0..COMMANDS).map(|n| format!("SET key{n} {n}\r\n")).collect();
    for node in &cluster.nodes {
        let mut stream = TcpStream::connect(node.resp).expect("the node accepts");
        stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
        stream.write_all(commands.as_bytes()).expect("the node reads");
        stream.shutdown(Shutdown::Write).expect("half of it stays open");
        let mut replies = String::new();
        stream.read_to_string(&mut replies).expect("closed in good order");
        assert_eq!((replies.matches("+OK\r\n").count(), replies.len()), (COMMANDS, 5 * COMMANDS));
    }
}

#[test]
fn a_blocked_client_that_disconnects_gets_no_error() {
    let cluster = Cluster::start(1);
    for command in ["BZPOPMIN a 0", "XREAD BLOCK 0 STREAMS a $", "XREAD BLOCK 0 STREAMS a b 0 0"] {
        let mut stream = TcpStream::connect(cluster.nodes[0].resp).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        stream.write_all(format!("PING\r\n{command}\r\n").as_bytes()).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        assert_eq!(std::io::read_to_string(stream).unwrap(), "+PONG\r\n", "{command}");
    }
}

/// Each script waits for the message before it, and that message for a replicated write.
#[test]
fn commands_that_wait_for_earlier_ones_run_although_their_client_is_gone() {
    let cluster = Cluster::start(2);
    let mut stream = TcpStream::connect(cluster.nodes[0].resp).expect("the node accepts");
    let commands = "INCR counter\r\nPUBLISH news 1\r\nEVAL return(1) 1 counter\r\n";
    stream.write_all(commands.repeat(10).as_bytes()).expect("the node reads");
    drop(stream);
    let mut other = cluster.connect(0);
    eventually("all commands", HEAL_DEADLINE, || match other.words("GET counter").expect("a reply") {
        Reply::Bulk(count) if count == b"10" => Ok(()),
        some => Err(format!("{some:?}")),
    });
}

/// The commands take more than one time slice, so the node notices the disconnect before it has run them all.
#[test]
fn commands_run_although_their_client_is_gone() {
    let cluster = Cluster::start(1);
    let mut stream = TcpStream::connect(cluster.nodes[0].resp).expect("the node accepts");
    stream.write_all("INCR counter\r\n".repeat(1_000).as_bytes()).expect("the node reads");
    drop(stream);
    let mut other = cluster.connect(0);
    eventually("all commands", HEAL_DEADLINE, || match other.words("GET counter").expect("a reply") {
        Reply::Bulk(count) if count == b"1000" => Ok(()),
        some => Err(format!("{some:?}")),
    });
}

#[test]
fn a_node_that_leaves_answers_what_it_has_read() {
    const CLIENTS: usize = 16;
    let mut cluster = Cluster::start(2);
    let answered = Arc::new(AtomicUsize::new(0));
    let clients: Vec<_> = (0..CLIENTS)
        .map(|number| {
            let (mut resp, answered) = (cluster.connect(1), answered.clone());
            // Both commands arrive together, so a reply to PING proves that the node has also read INCR.
            let both = [encode(&["PING"]), encode(&["INCR", &format!("counter{number}")])].concat();
            std::thread::spawn(move || {
                let mut counted = 0;
                while resp.send(&both).and_then(|()| resp.reply()).is_ok() {
                    counted += 1;
                    assert_eq!(resp.reply().expect("it was read"), Reply::Integer(counted));
                    answered.fetch_add(1, Ordering::Relaxed);
                }
                counted
            })
        })
        .collect();
    eventually("clients at work", HEAL_DEADLINE, || match answered.load(Ordering::Relaxed) {
        1_000.. => Ok(()),
        few => Err(format!("{few} replies")),
    });
    cluster.nodes[1].stop(HEAL_DEADLINE);
    let mut stays = cluster.connect(0);
    for (number, client) in clients.into_iter().enumerate() {
        let counted: i64 = client.join().expect("all replies");
        let there = stays.words(&format!("GET counter{number}")).expect("the other node answers");
        assert_eq!(there, Reply::Bulk(counted.to_string().into_bytes()), "counted without a reply");
    }
}
