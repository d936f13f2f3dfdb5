//! Every operation of version 0.2.0 on streams, with the types of its results.

use ringdove::map::{
    Claimed, Consumer, ConsumerGroup, Fields, PendingEntry, Stream, StreamEntry, StreamId, Trim,
};
use ringdove::{Client, Error, Map};
use std::time::Duration;

const MOMENT: Duration = Duration::from_millis(10);

fn id(ms: u64) -> StreamId {
    StreamId { ms, seq: 0 }
}

fn values(entries: Vec<StreamEntry<u64>>) -> Vec<u64> {
    entries.into_iter().map(|StreamEntry { id: _, value }| value.expect("a value")).collect()
}

pub async fn use_all(map: &Map<str, u64, Client>) -> Result<(), Error> {
    let stream: Stream<u64, Client> = map.stream("stream")?;
    let is_empty: bool = stream.is_empty().await?;
    assert!(is_empty);
    for number in 1..=4 {
        let (): () = stream.add_with_id(id(number), &number).await?;
    }
    let added: [StreamId; 2] = [stream.add(&5).await?, stream.add_and_trim(&6, Trim::MaxLen(5)).await?];
    let (last, count): (StreamId, u64) = (stream.last_id().await?, stream.len().await?);
    assert_eq!((last, count), (added[1], 5));
    let removed: [u64; 3] = [
        stream.remove(&added).await?,
        stream.trim(Trim::MinId(id(2))).await?,
        stream.trim(Trim::ApproximateMaxLen(1_000)).await?,
    ];
    assert_eq!(removed, [2, 0, 0]);
    assert_eq!(values(stream.range(.., 2).await?), [2, 3]);
    assert_eq!(values(stream.range_rev(.., 2).await?), [4, 3]);
    assert_eq!(values(stream.read_within(id(3), 9, MOMENT).await?), [4]);
    consume(stream.group("workers")).await
}

/// The group's stream has the entries 2, 3 and 4.
async fn consume(group: ConsumerGroup<u64, Client>) -> Result<(), Error> {
    let is_new: bool = group.create(StreamId::MIN).await?;
    let [ann, bob]: [Consumer<u64, Client>; 2] = [group.consumer("ann"), group.consumer("bob")];
    assert_eq!((is_new, values(ann.read(1).await?)), (true, vec![2]));
    assert_eq!(values(ann.read_within(9, MOMENT).await?), [3, 4]);
    let counts: [u64; 2] = [group.ack(&[id(2)]).await?, group.pending_len().await?];
    assert_eq!(counts, [1, 2]);
    let pending: Vec<PendingEntry> = group.pending(.., 1).await?;
    let PendingEntry { id: first, consumer, idle, deliveries, .. } = pending[0].clone();
    let (consumer, _, deliveries): (String, Duration, u64) = (consumer, idle, deliveries);
    assert_eq!((first, &*consumer, deliveries), (id(3), "ann", 1));
    assert_eq!(values(ann.read_pending(id(3), 9).await?), [4]);
    assert_eq!(values(bob.claim(Duration::ZERO, &[id(3)]).await?), [3]);
    let Claimed { entries, removed, next, .. } = bob.claim_idle(Duration::ZERO, StreamId::MIN, 9).await?;
    assert_eq!((values(entries), removed, next), (vec![3, 4], Vec::<StreamId>::new(), None::<StreamId>));
    let (): () = group.seek(StreamId::MIN).await?;
    let (dropped, existed): (u64, bool) = (group.remove_consumer("bob").await?, group.destroy().await?);
    assert_eq!((dropped, existed), (2, true));
    Ok(())
}

/// A new build reads the IDs that an old one stored.
#[test]
fn fields_and_ids_have_the_forms_that_they_had() {
    let fields: Fields = [("to", "ann")].into_iter().collect();
    assert_eq!(fields.get("to"), Some(&b"ann"[..]));

    let id = StreamId { ms: 1u64, seq: 2u64 };
    let parsed: Result<StreamId, Error> = "1-2".parse();
    assert_eq!((parsed, &*id.to_string()), (Ok(id), "1-2"));
    assert!(StreamId::MIN < id && id < StreamId::MAX);
    let stored = r#"{"ms":1,"seq":2}"#;
    assert_eq!(serde_json::to_string(&id).expect("JSON"), stored);
    assert_eq!(serde_json::from_str::<StreamId>(stored).expect("an ID"), id);
}
