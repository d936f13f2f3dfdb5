//! Streams with their groups. Writing a whole stream is a patch of the empty stream.
//!
//! Only an existing entry can be made pending. A pending entry that has been deleted is therefore added as a *placeholder*, and
//! all deletions come last. No command sets the idle times of consumers, so those are not copied.

use super::Names;
use crate::export::script::{Command, Expect, OVERHEAD_BYTES, Script, runs};
use ringdove_families::stream::{Entry, GroupId, Pending, Stream, StreamId};
use std::collections::{BTreeMap, BTreeSet};

/// The entries and the pending entries that may differ, apart from the appended entries.
#[derive(Default)]
struct Touched {
    removed: BTreeSet<StreamId>,
    pending: BTreeMap<GroupId, Vec<StreamId>>,
}

/// Whether XNACK has left a pending entry without a consumer.
pub fn has_released(stream: Stream<'_>) -> bool {
    stream.groups().any(|(_, group)| {
        let owned =
            stream.consumers(group.id).map(|(_, it)| stream.consumer_positions(group.id, it.id).len());
        owned.sum::<usize>() < stream.pending_count(group.id)
    })
}

pub async fn write(script: &Script, new: Stream<'_>) {
    script.send(Command::new("XGROUP CREATE").args(["new", "0", "MKSTREAM"])).await;
    script.send(Command::new("XGROUP DESTROY").arg("new")).await;
    let ids = |group: GroupId| (group, new.pending_in(group, StreamId::ALL).map(|it| it.id).collect());
    let pending = new.groups().map(|(_, group)| ids(group.id)).collect();
    change(script, Stream::EMPTY, new, Touched { pending, ..Touched::default() }).await;
}

/// Returns false, before it sends anything, if no commands lead from `old` to `new`.
pub async fn patch(script: &Script, old: Stream<'_>, new: Stream<'_>, names: &Names) -> bool {
    let (last, mut touched) = (old.header().last_id, Touched::default());
    for name in names {
        script.spend(OVERHEAD_BYTES).await;
        if let Some(id) = Stream::entry_named(name).filter(|&id| id <= last) {
            if new.entry(id).is_some() {
                return false;
            }
            touched.removed.insert(id);
        } else if let Some((group, id)) = Stream::pending_named(name) {
            if id <= last && new.pending(group, id).is_some() && old.entry(id).is_none() {
                return false;
            }
            touched.pending.entry(group).or_default().push(id);
        }
    }
    let is_possible: bool = new.header().last_id >= last;
    if is_possible {
        change(script, old, new, touched).await;
    }
    is_possible
}

async fn change(
    script: &Script,
    old: Stream<'_>,
    new: Stream<'_>,
    Touched { mut removed, pending }: Touched,
) {
    let (last, header) = (old.header().last_id, new.header());
    for (&group, ids) in &pending {
        for &id in ids.iter().filter(|&&id| id > last) {
            script.spend(OVERHEAD_BYTES).await;
            removed.extend((new.pending(group, id).is_some() && new.entry(id).is_none()).then_some(id));
        }
    }
    append(script, new.entries(last.later()), removed.iter().copied().filter(|&id| id > last)).await;

    let id_in = |stream: Stream<'_>, name: &[u8]| stream.group(name).map(|group| group.id);
    for (name, _) in old.groups().filter(|(name, group)| id_in(new, name) != Some(group.id)) {
        script.send(Command::new("XGROUP DESTROY").arg(name)).await;
    }
    for (name, group) in new.groups() {
        let exists: bool = id_in(old, name) == Some(group.id);
        if !exists {
            script.send(Command::new("XGROUP CREATE").arg(name).arg("0")).await;
        }
        let ids: &[StreamId] = pending.get(&group.id).map_or(&[], Vec::as_slice);
        change_group(script, if exists { old } else { Stream::EMPTY }, new, (name, group.id), ids).await;
    }

    match new.first_entry_id() {
        None => script.send(Command::new("XTRIM").args(["MAXLEN", "0"])).await,
        Some(first) => {
            script.send(Command::new("XTRIM").arg("MINID").arg(first.text())).await;
            for run in runs(removed.range(first..).map(|id| id.text()), |id| id.len()) {
                script.send(Command::new("XDEL").args(run)).await;
            }
        }
    }
    let counters =
        Command::new("XSETID").arg(header.last_id.text()).arg("ENTRIESADDED").number(entries_added(new));
    script.send(counters.arg("MAXDELETEDID").arg(header.max_deleted_id.text())).await;
    for (name, group) in new.groups().filter(|(name, group)| old.group(name) != Some(*group)) {
        let position = Command::new("XGROUP SETID").arg(name).arg(group.last_delivered_id.text());
        script
            .send(position.arg("ENTRIESREAD").number(group.entries_read.map_or(-1, u64::cast_signed)))
            .await;
    }
}

fn entries_added(stream: Stream<'_>) -> u64 {
    stream.header().entries_added.max(stream.len() as u64)
}

/// Adds entries and placeholders in the order of their IDs.
async fn append(
    script: &Script,
    entries: impl Iterator<Item = Entry<'_>>,
    placeholders: impl Iterator<Item = StreamId>,
) {
    let (add, mut placeholders) =
        (|id: StreamId| Command::new("XADD").arg(id.text()), placeholders.peekable());
    for entry in entries.map(Some).chain([None]) {
        while let Some(id) = placeholders.next_if(|&id| entry.is_none_or(|entry| id < entry.id)) {
            script.send(add(id).args(["", ""])).await;
        }
        if let Some(entry) = entry {
            script
                .send(entry.pairs().fold(add(entry.id), |add, (field, value)| add.arg(&*field).arg(&*value)))
                .await;
        }
    }
}

/// Updates the consumers of a group, and its pending entries with these IDs.
async fn change_group(
    script: &Script,
    old: Stream<'_>,
    new: Stream<'_>,
    (name, group): (&[u8], GroupId),
    ids: &[StreamId],
) {
    for (command, with, without) in [("XGROUP DELCONSUMER", old, new), ("XGROUP CREATECONSUMER", new, old)] {
        for (consumer, _) in with.consumers(group).filter(|(it, _)| without.consumer(group, it).is_none()) {
            script.send(Command::new(command).arg(name).arg(consumer)).await;
        }
    }
    for pending in ids.iter().filter_map(|&id| new.pending(group, id)) {
        let command: Command = match owner(new, group, &pending) {
            Some(owner) => claim(name, owner, &pending),
            None => Command::new("XNACK").arg(name).args(["FAIL", "IDS", "1"]).arg(pending.id.text()),
        };
        script.send(command.arg("RETRYCOUNT").number(deliveries(&pending)).arg("FORCE")).await;
    }
    let acknowledged =
        ids.iter().filter(|&&id| old.pending(group, id).is_some() && new.pending(group, id).is_none());
    for run in runs(acknowledged.map(|id| id.text()), |id| id.len()) {
        script.send(Command::new("XACK").arg(name).args(run)).await;
    }
}

/// Sets the delivery times of the pending entries. XPENDING only shows idle times, so [`verify`] cannot compare them.
pub async fn write_delivery_times(script: &Script, stream: Stream<'_>) {
    for (name, group) in stream.groups() {
        for pending in stream.pending_in(group.id, StreamId::ALL) {
            // A claim of a deleted entry would remove it from the group.
            match owner(stream, group.id, &pending).filter(|_| stream.entry(pending.id).is_some()) {
                Some(owner) => script.send(claim(name, owner, &pending)).await,
                None => script.spend(OVERHEAD_BYTES).await,
            }
        }
    }
}

fn claim(group: &[u8], owner: &[u8], pending: &Pending) -> Command {
    let claim = Command::new("XCLAIM").arg(group).arg(owner).arg("0").arg(pending.id.text());
    claim.args(["JUSTID", "TIME"]).number(pending.delivered_ms)
}

fn owner<'a>(stream: Stream<'a>, group: GroupId, pending: &Pending) -> Option<&'a [u8]> {
    stream.consumer_name(group, pending.consumer?)
}

fn deliveries(pending: &Pending) -> i64 {
    pending.deliveries.try_into().unwrap_or(i64::MAX)
}

fn id(id: StreamId) -> Expect {
    Expect::bytes(&id.text())
}

pub async fn verify(script: &Script, stream: Stream<'_>) {
    let (header, added) = (stream.header(), entries_added(stream));
    // XSETID cannot reset the highest deleted ID.
    let deleted = Some(header.max_deleted_id).filter(|&id| id > StreamId::MIN).map_or(Expect::Success, id);
    let counters = vec![
        ("length", Expect::count(stream.len())),
        ("last-generated-id", id(header.last_id)),
        ("max-deleted-entry-id", deleted),
        ("entries-added", Expect::Integer(added.cast_signed())),
    ];
    script.send(Command::new("XINFO STREAM").expecting(Expect::Fields(counters))).await;

    let bytes = |entry: &Entry<'_>| {
        entry.pairs().map(|(field, value)| OVERHEAD_BYTES + field.len() + value.len()).sum()
    };
    for run in runs(stream.entries(StreamId::ALL), bytes) {
        let entries = run.iter().map(|entry| {
            let pairs =
                entry.pairs().flat_map(|(field, value)| [Expect::bytes(&field), Expect::bytes(&value)]);
            Expect::List(vec![id(entry.id), Expect::List(pairs.collect())])
        });
        let range = Command::new("XRANGE").arg(run[0].id.text()).args(["+", "COUNT"]).number(run.len());
        script.send(range.expecting(Expect::List(entries.collect()))).await;
    }

    let groups = stream.groups().map(|(name, group)| {
        let read: Expect = match group.entries_read {
            None => Expect::Null,
            // Some servers limit this counter to the number of added entries.
            Some(read) if read > added => Expect::Success,
            Some(read) => Expect::Integer(read.cast_signed()),
        };
        Expect::Fields(vec![
            ("name", Expect::bytes(name)),
            ("pending", Expect::count(stream.pending_count(group.id))),
            ("last-delivered-id", id(group.last_delivered_id)),
            ("entries-read", read),
        ])
    });
    script.send(Command::new("XINFO GROUPS").expecting(Expect::List(groups.collect()))).await;
    for (name, group) in stream.groups() {
        verify_group(script, stream, name, group.id).await;
    }
}

async fn verify_group(script: &Script, stream: Stream<'_>, name: &[u8], group: GroupId) {
    let consumers =
        stream.consumers(group).map(|(name, _)| Expect::Fields(vec![("name", Expect::bytes(name))]));
    script.send(Command::new("XINFO CONSUMERS").arg(name).expecting(Expect::List(consumers.collect()))).await;
    let owner = |pending: &Pending| owner(stream, group, pending).unwrap_or_default();
    for run in
        runs(stream.pending_in(group, StreamId::ALL), |pending| 4 * OVERHEAD_BYTES + owner(pending).len())
    {
        let rows = run.iter().map(|it| {
            Expect::List(vec![
                id(it.id),
                Expect::bytes(owner(it)),
                Expect::Success,
                Expect::Integer(deliveries(it)),
            ])
        });
        let range = Command::new("XPENDING").arg(name).arg(run[0].id.text()).arg("+").number(run.len());
        script.send(range.expecting(Expect::List(rows.collect()))).await;
    }
}
