//! Hands entries to a consumer, for XREADGROUP, XCLAIM and XAUTOCLAIM.

use super::lag::Progress;
use super::reply::{self, List};
use super::value::{Consumer, Group, Pending, Stream, StreamId, Update};
use super::{apply, notify};
use ringdove_commands::command::Execution;
use ringdove_core::key::KeyRef;
use ringdove_core::resp::ReplyWriter;

/// The highest delivery count. `XNACK … FATAL` sets this count.
pub(super) const DELIVERIES_MAX: u64 = i64::MAX as u64;
/// A command that changes nothing else only writes its consumer's seen time if that time is at least this old. Otherwise
/// every poll of an empty stream would be replicated.
const SEEN_STEP_MS: u64 = 10;
/// The most pending entries that one command adds to the index by delivery time.
pub(super) const INDEXED_MAX: usize = 10_000;

/// The names of a group and of one of its consumers.
#[derive(Clone, Copy)]
pub(super) struct Names<'a> {
    pub group: &'a [u8],
    pub consumer: &'a [u8],
}

/// The changes that one command makes for one consumer. The consumer is created if it doesn't exist.
pub(super) struct Delivery<'a> {
    names: Names<'a>,
    now_ms: u64,
    stored_group: Group,
    stored_consumer: Option<Consumer>,
    consumer: Consumer,
    pub group: Group,
    pub update: Update,
    /// How old the consumer's seen time must be to cause a write by itself.
    pub seen_step_ms: u64,
}

/// The delivery count of a pending entry after another delivery.
pub(super) fn redelivered(pending: &Pending) -> u64 {
    pending.deliveries.saturating_add(1).min(DELIVERIES_MAX)
}

impl<'a> Delivery<'a> {
    #[inline]
    pub fn new(stream: &Stream<'_>, group: Group, names: Names<'a>, now_ms: u64) -> Delivery<'a> {
        let stored_consumer = stream.consumer(group.id, names.consumer);
        let consumer =
            stored_consumer.unwrap_or_else(|| stream.new_consumer(group.id, names.consumer, now_ms));
        Delivery {
            names,
            now_ms,
            stored_group: group,
            stored_consumer,
            consumer,
            group,
            update: Update::default(),
            seen_step_ms: SEEN_STEP_MS,
        }
    }

    /// Makes an entry pending for the consumer. `old` is the entry's previous state, and the new state is returned.
    pub fn assign(
        &mut self,
        id: StreamId,
        old: Option<&Pending>,
        delivered_ms: u64,
        deliveries: u64,
    ) -> Pending {
        let new = Pending { id, consumer: Some(self.consumer.id), delivered_ms, deliveries };
        self.update.set_pending(&self.group, old, &new);
        self.consumer.active_ms = Some(self.now_ms);
        new
    }

    /// Delivers entries that the group has not delivered yet. `numbers` follow each entry in the reply.
    pub fn deliver_new(
        &mut self,
        stream: &Stream<'_>,
        count: usize,
        needs_ack: bool,
        numbers: &[u64],
        (out, list): (&mut ReplyWriter<'_>, &mut List),
    ) {
        let ids = self.group.last_delivered_id.later();
        let mut entries = stream.entries(ids.clone()).take(count).peekable();
        if entries.peek().is_none() {
            return;
        }
        let progress = Progress::of(*stream);
        // Such entries only exist after XGROUP SETID or a forced claim.
        let may_be_pending = needs_ack && stream.pending_in(self.group.id, ids).next().is_some();
        for entry in
            entries.take_while(|entry| list.try_push(out, |out| reply::entry_with(out, entry, numbers)))
        {
            progress.advance(&mut self.group, entry.id);
            if needs_ack {
                let old = if may_be_pending { stream.pending(self.group.id, entry.id) } else { None };
                self.assign(entry.id, old.as_ref(), self.now_ms, 1);
            }
        }
    }

    /// Delivers the consumer's own pending entries after an ID again.
    pub fn deliver_history(
        &mut self,
        stream: &Stream<'_>,
        after: StreamId,
        count: usize,
        (out, list): (&mut ReplyWriter<'_>, &mut List),
    ) {
        for old in stream.pending_of(self.group.id, self.consumer.id, after.later()).take(count) {
            let entry = stream.entry(old.id);
            let fits = list.try_push(out, |out| match &entry {
                Some(entry) => reply::entry(out, entry),
                None => {
                    out.array(2);
                    reply::id(out, old.id);
                    out.null_array();
                }
            });
            if !fits {
                break;
            }
            if entry.is_some() {
                let new = Pending { delivered_ms: self.now_ms, deliveries: redelivered(&old), ..old };
                self.update.set_pending(&self.group, Some(&old), &new);
            }
        }
    }

    /// Adds further pending entries to the index by delivery time, which [`Delivery::deliver_idle`] reads.
    pub fn extend_time_index(&mut self, stream: &Stream<'_>) {
        let missing = stream.pending_in(self.group.id, self.group.time_index_end.later());
        for pending in missing.take(INDEXED_MAX) {
            self.group.time_index_end = pending.id;
            self.update.index_by_time(&self.group, &pending);
        }
        if stream.last_pending_id(self.group.id) <= Some(self.group.time_index_end) {
            self.group.time_index_end = StreamId::MAX;
        }
    }

    /// Claims and delivers the entries that have been pending for at least `idle_ms_min`, longest first.
    pub fn deliver_idle(
        &mut self,
        stream: &Stream<'_>,
        idle_ms_min: u64,
        count: usize,
        (out, list): (&mut ReplyWriter<'_>, &mut List),
    ) {
        let now_ms = self.now_ms;
        let idle_ms = |pending: &Pending| now_ms.saturating_sub(pending.delivered_ms);
        let idle =
            stream.pending_by_time(self.group.id).take_while(|pending| idle_ms(pending) >= idle_ms_min);
        for (old, entry) in idle.filter_map(|old| Some((old, stream.entry(old.id)?))).take(count) {
            if !list.try_push(out, |out| reply::entry_with(out, &entry, &[idle_ms(&old), old.deliveries])) {
                break;
            }
            self.assign(old.id, Some(&old), now_ms, redelivered(&old));
        }
    }

    /// Applies the changes, including those to the group and the consumer.
    pub fn apply(&mut self, e: &mut Execution<'_, '_>, key: KeyRef<'_>) {
        let Delivery { names, group, consumer, update, .. } = self;
        if *group != self.stored_group {
            update.set_group(names.group, group);
        }
        if !update.bytes().is_empty() || self.now_ms.abs_diff(consumer.seen_ms) >= self.seen_step_ms {
            consumer.seen_ms = self.now_ms;
        }
        match self.stored_consumer {
            None => update.add_consumer(group.id, names.consumer, consumer),
            Some(stored) if stored != *consumer => update.set_consumer(group.id, names.consumer, consumer),
            Some(_) => {}
        }
        apply(e, key, update);
        if self.stored_consumer.is_none() {
            notify(e, "xgroup-createconsumer", key);
        }
    }
}
