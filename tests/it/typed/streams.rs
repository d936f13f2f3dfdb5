//! Streams and consumer groups.

use super::{MINUTE, MOMENT, block_on};
use ringdove::map::{Fields, StreamEntry, StreamId, Trim};
use ringdove::types::Reply;
use ringdove::{Caller, Client, ClientConfig, Error, Map, Node};
use ringdove_testkit::cluster::Cluster;
use ringdove_testkit::permits::permit;
use ringdove_testkit::resp::{Resp, encode};
use ringdove_testkit::wait::eventually;
use serde::{Deserialize, Serialize};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Job(u32);

fn numbers(entries: Vec<StreamEntry<Job>>) -> Vec<u32> {
    entries.into_iter().map(|entry| entry.value.expect("a job").0).collect()
}

async fn use_stream<C: Caller>(map: Map<str, (), C>) -> Result<(), Error> {
    let jobs = map.stream::<Job, _>("log")?;
    assert_eq!((jobs.last_id().await?, jobs.is_empty().await?), (StreamId::MIN, true));
    let first: StreamId = "5-1".parse()?;
    jobs.add_with_id(first, &Job(1)).await?;
    assert!(matches!(jobs.add_with_id(first, &Job(1)).await, Err(Error::Command(_))));
    let (second, third) = (jobs.add(&Job(2)).await?, jobs.add(&Job(3)).await?);
    assert_eq!(numbers(jobs.range(.., usize::MAX).await?), [1, 2, 3]);
    assert_eq!(numbers(jobs.range(second..third, 9).await?), [2]);
    assert_eq!(numbers(jobs.range_rev((Excluded(first), Unbounded), 9).await?), [3, 2]);
    assert_eq!((jobs.range(..StreamId::MIN, 9).await?, jobs.range(.., 0).await?), (vec![], vec![]));
    assert_eq!(numbers(jobs.read_within(first, 1, Duration::ZERO).await?), [2]);
    for wait in [Duration::ZERO, Duration::from_micros(500), MOMENT] {
        assert_eq!(jobs.read_within(third, 9, wait).await?, []);
    }
    let (read, fourth) = tokio::try_join!(
        jobs.read_within(third, 9, Duration::MAX),
        jobs.add_and_trim(&Job(4), Trim::MaxLen(3))
    )?;
    assert_eq!(read, [StreamEntry { id: fourth, value: Ok(Job(4)) }]);
    assert_eq!((jobs.trim(Trim::ApproximateMaxLen(3)).await?, jobs.trim(Trim::MinId(third)).await?), (0, 1));
    assert_eq!((jobs.remove(&[first, fourth]).await?, jobs.remove(&[]).await?), (1, 0));
    assert_eq!((jobs.len().await?, jobs.last_id().await?), (1, fourth));
    map.set("log", &()).await?;
    assert_eq!(jobs.last_id().await, Err(Error::WrongType));
    use_group(map).await
}

async fn use_group<C: Caller>(map: Map<str, (), C>) -> Result<(), Error> {
    let (jobs, untyped) = (map.stream::<Job, _>("jobs")?, map.stream_of_fields("jobs")?);
    // The names of options are valid names.
    let group = jobs.group("STREAMS");
    let (ann, bob) = (group.consumer("ann"), group.consumer("BLOCK"));
    assert_eq!([group.create(StreamId::MIN).await?, group.create(StreamId::MIN).await?], [true, false]);
    assert_eq!(bob.read_within(9, MOMENT).await?, []);
    // No entry is delivered for a wait that was dropped.
    assert!(tokio::time::timeout(MOMENT, bob.read_within(9, MINUTE)).await.is_err());
    let (read, first) = tokio::try_join!(ann.read_within(9, MINUTE), jobs.add(&Job(1)))?;
    assert_eq!(numbers(read), [1]);

    let fields = Fields::from_iter([("from", "python")]);
    let (foreign, last) = (untyped.add(&fields).await?, jobs.add(&Job(2)).await?);
    assert_eq!(untyped.range(foreign.., 1).await?[0].value, Ok(fields));
    assert_eq!(ann.read(0).await?, []);
    let read = ann.read(9).await?;
    assert!(matches!(read[0], StreamEntry { id, value: Err(Error::Decode(_)) } if id == foreign));
    assert_eq!(read[1].value, Ok(Job(2)));
    assert_eq!((group.ack(&[foreign]).await?, group.ack(&[]).await?, group.pending_len().await?), (1, 0, 2));

    jobs.remove(&[first]).await?;
    assert_eq!(
        ann.read_pending(StreamId::MIN, 1).await?,
        [StreamEntry { id: first, value: Err(Error::EntryRemoved) }]
    );
    assert_eq!(bob.claim(Duration::MAX, &[last]).await?, []);
    let claimed = bob.claim_idle(Duration::ZERO, StreamId::MIN, usize::MAX).await?;
    assert_eq!((numbers(claimed.entries), claimed.removed, claimed.next), (vec![2], vec![first], None));
    assert_eq!(numbers(ann.claim(Duration::ZERO, &[last]).await?), [2]);
    let pending = &group.pending(.., 9).await?[0];
    assert_eq!((pending.id, &*pending.consumer, pending.deliveries), (last, "ann", 3));
    assert_eq!(group.remove_consumer("ann").await?, 1);
    group.seek(foreign).await?;
    assert_eq!(numbers(bob.read(9).await?), [2]);
    let (read, destroyed) = tokio::join!(bob.read_within(9, MINUTE), group.destroy());
    assert!(destroyed? && matches!(read, Err(Error::Command(text)) if text.starts_with("NOGROUP")));
    Ok(())
}

/// A Redis client whose read takes several operations counts as blocked, and its wait ends when it disconnects.
fn disconnect_while_blocked(node: &Node) -> std::io::Result<()> {
    let mut other = Resp::connect(node.addresses().resp)?;
    let await_blocked = |other: &mut Resp, expected: bool| {
        eventually("the client's state changes", MINUTE, || match other.words("CLIENT LIST") {
            Ok(Reply::Bulk(list)) if String::from_utf8_lossy(&list).contains("flags=b") == expected => Ok(()),
            list => Err(format!("{list:?}")),
        })
    };
    other.words("XGROUP CREATE a g 0 MKSTREAM")?;
    other.words("XGROUP CREATE b g 0 MKSTREAM")?;
    let read = ["XREADGROUP", "GROUP", "g", "c", "BLOCK", "0", "STREAMS", "a", "b", ">", ">"];
    let mut gone = Resp::connect(node.addresses().resp)?;
    gone.send(&encode(&read))?;
    await_blocked(&mut other, true);
    drop(gone);
    await_blocked(&mut other, false);
    other.words("XADD a 1 f v")?;
    other.words("XADD b 1 f v")?;
    assert!(matches!(other.call(&read)?, Reply::Array(streams) if streams.len() == 2));
    // No read waits in a transaction, whether that runs atomically or is split.
    other.words("CONFIG SET split-transactions yes")?;
    for streams in ["a $", "a b $ $"] {
        other.words("MULTI")?;
        other.words(&format!("XREAD BLOCK 0 STREAMS {streams}"))?;
        assert_eq!(other.words("EXEC")?, Reply::Array(vec![Reply::Null]));
    }
    Ok(())
}

with_both!(streams_and_groups_deliver_entries, |caller| use_stream(caller.open("map").await?).await);

#[test]
fn the_read_of_a_redis_client_ends_when_it_disconnects() {
    let _permit = permit();
    let builder = Node::builder().ephemeral_ports().resp_address("127.0.0.1:0".parse().unwrap());
    block_on(async { Ok(disconnect_while_blocked(&builder.start().await?)?) });
}

#[test]
fn every_entry_is_added_and_delivered_once_although_its_primary_dies() {
    const JOBS: u32 = 80;
    let mut cluster = Cluster::start(3);
    block_on(async {
        let seeds = cluster.nodes.iter().map(|node| node.quic.to_string());
        let client = Client::connect(ClientConfig::new(seeds).deadline(MINUTE)).await?;
        let partitions = ringdove_testkit::http::partitions(cluster.nodes[0].admin)?.partitions;
        let partition = ringdove::types::Slot::of(b"jobs").partition(partitions.len() as u16);
        let primary = partitions[partition.index()].primary.as_ref();
        let victim = cluster.nodes.iter_mut().find(|node| Some(&node.node) == primary).expect("a primary");
        let jobs = client.open_unnamed::<str, ()>().await?.stream::<Job, _>("jobs")?;
        jobs.group("g").create(StreamId::MIN).await?;
        let produce = async {
            for number in 0..JOBS {
                jobs.add(&Job(number)).await?;
            }
            Ok::<_, Error>(())
        };
        let consume = async {
            let (consumer, mut received) = (jobs.group("g").consumer("c"), Vec::new());
            while received.last() != Some(&(JOBS - 1)) {
                let entries = consumer.read_within(3, MINUTE).await?;
                assert!(!entries.is_empty(), "after {received:?}");
                received.extend(numbers(entries));
            }
            Ok(received)
        };
        let follow = async {
            let mut position = StreamId::MIN;
            for number in 0..JOBS {
                let entry = jobs.read_within(position, 1, MINUTE).await?.remove(0);
                assert_eq!(entry.value, Ok(Job(number)));
                position = entry.id;
                if number == JOBS / 8 {
                    victim.kill();
                }
            }
            Ok(())
        };
        let ((), received, ()) = tokio::try_join!(produce, consume, follow)?;
        assert_eq!(received, Vec::from_iter(0..JOBS));
        Ok(())
    });
}
