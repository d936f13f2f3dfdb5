//! XDEL, XDELEX and XACKDEL, which delete entries by their IDs.

use super::args::{self, RefPolicy, is};
use super::value::{Group, Header, Stream, StreamId, Update};
use super::{G, WRITE, apply, find_group, notify, stream_at, work};
use crate::arguments::at_least;
use ringdove_commands::command::{
    CommandError, CommandSpec, Events, Execution, Flags, KeyUse, LOOKUP_STEPS, Misses,
};
use ringdove_core::key::KeyRef;
use std::collections::BTreeSet;

#[rustfmt::skip] // One row per line.
pub(crate) const SPECS: &[CommandSpec] = &[
    CommandSpec::key(G, "xdel", -3, WRITE.and(Flags::FAST), xdel, "5.0.0", "Remove entries by their IDs; returns how many of them existed")
        .with_key_use(KeyUse::DELETE_PART)
        .with_events(Events::Direct),
    CommandSpec::key(G, "xdelex", -5, WRITE.and(Flags::FAST).and(Flags::METERED), xdelex, "8.2.0", "As XDEL, with a choice of how to treat entries that groups still refer to; returns a result code for each ID")
        .with_key_use(KeyUse::DELETE_PART)
        .with_work(work::DELETE)
        .with_events(Events::Direct),
    CommandSpec::key(G, "xackdel", -6, WRITE.and(Flags::FAST).and(Flags::METERED), xackdel, "8.2.0", "Combine XACK and XDELEX in one step; returns a result code for each ID")
        .with_key_use(KeyUse::UPDATE_AND_DELETE)
        .with_work(work::DELETE)
        .with_events(Events::Direct).with_misses(Misses::AllKeys),
];

/// The reply of XDELEX and XACKDEL for one ID.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Missing = -1,
    Deleted = 1,
    StillReferenced = 2,
}

/// The changes of a command that deletes entries.
#[derive(Default)]
struct Deletion {
    policy: RefPolicy,
    /// The stream's groups, unless the policy ignores them.
    groups: Vec<Group>,
    header: Header,
    deleted: BTreeSet<StreamId>,
    update: Update,
}

impl Deletion {
    fn new(stream: &Stream<'_>, policy: RefPolicy) -> Deletion {
        let groups = match policy {
            RefPolicy::Keep => Vec::new(),
            RefPolicy::Delete | RefPolicy::Acked => stream.groups().map(|(_, group)| group).collect(),
        };
        Deletion { policy, groups, header: stream.header(), ..Deletion::default() }
    }

    /// Deletes an entry if the policy allows that. `acked_by` is a group that has just acknowledged the entry.
    fn delete(&mut self, stream: &Stream<'_>, id: StreamId, acked_by: Option<&Group>) -> Outcome {
        for group in &self.groups {
            let pending = stream.pending(group.id, id).filter(|_| Some(group) != acked_by);
            if self.policy == RefPolicy::Acked && (pending.is_some() || group.last_delivered_id < id) {
                return Outcome::StillReferenced;
            }
            if let Some(pending) = pending {
                self.update.remove_pending(group, &pending);
            }
        }
        if stream.entry(id).is_some() && self.deleted.insert(id) {
            Outcome::Deleted
        } else {
            Outcome::Missing
        }
    }

    fn apply(&mut self, e: &mut Execution<'_, '_>, key: KeyRef<'_>) {
        let Some(&highest) = self.deleted.last() else { return apply(e, key, &mut self.update) };
        self.deleted.iter().for_each(|&id| self.update.remove_entry(id));
        self.header.max_deleted_id = self.header.max_deleted_id.max(highest);
        self.update.set_header(&self.header);
        apply(e, key, &mut self.update);
        notify(e, "xdel", key);
    }
}

fn xdel(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let key = e.key(1);
    let Some(stream) = stream_at(e.keys, key)? else {
        e.reply.count(0);
        return Ok(());
    };
    let mut deletion = Deletion::new(&stream, RefPolicy::Keep);
    for id in args::ids(&e.args[2..])? {
        deletion.delete(&stream, id, None);
    }
    deletion.apply(e, key);
    e.reply.count(deletion.deleted.len() as u64);
    Ok(())
}

/// Parses `[KEEPREF | DELREF | ACKED]` and `IDS count id [id ...]`, in either order.
fn parse<'a>(mut rest: &'a [&'a [u8]]) -> Result<(RefPolicy, &'a [&'a [u8]]), CommandError> {
    let (mut policy, mut ids) = (None, None);
    while let Some(word) = rest.split_off_first() {
        if is(word, "IDS")
            && let Some(count) = rest.split_off_first()
        {
            let count = at_least(1, count, "Number of IDs must be a positive integer")?;
            let too_few = || CommandError::err("The `numids` parameter must match the number of arguments");
            ids = Some(rest.split_off(..count).ok_or_else(too_few)?);
        } else {
            policy = Some(RefPolicy::parse(word).filter(|_| policy.is_none()).ok_or(CommandError::Syntax)?);
        }
    }
    Ok((policy.unwrap_or_default(), ids.ok_or_else(|| CommandError::err("IDS option is required"))?))
}

/// Refuses if looking up each ID in each group of the stream would exceed the command's budget.
fn spend(e: &Execution<'_, '_>, policy: RefPolicy, ids: usize) -> Result<(), CommandError> {
    let entry = (policy != RefPolicy::Keep).then(|| e.keys.look(e.key(1))).flatten();
    let groups = entry.and_then(|entry| Stream::of(&entry.value)).map_or(0, |stream| stream.group_count());
    e.spend(groups as u64 * ids as u64 * LOOKUP_STEPS)
}

fn reply_all_missing(e: &mut Execution<'_, '_>, count: usize) -> Result<(), CommandError> {
    e.reply.array(count);
    (0..count).for_each(|_| e.reply.integer(Outcome::Missing as i64));
    Ok(())
}

fn xdelex(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let key = e.key(1);
    let parsed = parse(&e.args[2..]);
    parsed.iter().try_for_each(|(policy, ids)| spend(e, *policy, ids.len()))?;
    let (found, (policy, ids)) = (stream_at(e.keys, key)?, parsed?);
    let Some(stream) = found else { return reply_all_missing(e, ids.len()) };
    let (ids, mut deletion) = (args::ids(ids)?, Deletion::new(&stream, policy));
    e.reply.array(ids.len());
    ids.into_iter().for_each(|id| e.reply.integer(deletion.delete(&stream, id, None) as i64));
    deletion.apply(e, key);
    Ok(())
}

fn xackdel(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let key = e.key(1);
    let parsed = parse(&e.args[3..]);
    parsed.iter().try_for_each(|(policy, ids)| spend(e, *policy, ids.len()))?;
    let (found, (policy, ids)) = (find_group(e.keys, key, e.args[2])?, parsed?);
    let Some((stream, group)) = found else { return reply_all_missing(e, ids.len()) };
    let (ids, mut deletion, mut acked) = (args::ids(ids)?, Deletion::new(&stream, policy), BTreeSet::new());
    e.reply.array(ids.len());
    for id in ids {
        let pending = stream.pending(group.id, id).filter(|_| acked.insert(id));
        let outcome = pending.map_or(Outcome::Missing, |pending| {
            deletion.update.remove_pending(&group, &pending);
            match deletion.delete(&stream, id, Some(&group)) {
                Outcome::StillReferenced => Outcome::StillReferenced,
                Outcome::Deleted | Outcome::Missing => Outcome::Deleted,
            }
        });
        e.reply.integer(outcome as i64);
    }
    deletion.apply(e, key);
    Ok(())
}
