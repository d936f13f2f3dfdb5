//! Converts a stream with entries that XNACK has released for Valkey, where every pending entry needs an owner.
//!
//! The entries go to the consumer with the empty name, which is the owner that XPENDING shows for them. Their delivery time
//! is 0, so any consumer can still claim them at once.

use super::WITH_ACTIVE_TIMES;
use super::part::read_id;
use crate::rdb::{Converted, DumpError, Reader, push_len};

const ID_BYTES: usize = 16;
const TIME_BYTES: usize = 8;
/// The empty name as an RDB string.
const EMPTY_NAME: &[u8] = &[0];
const DIFFERENCE: &str = "Valkey lacks XNACK, so the file assigns the released entries of streams to a consumer with an empty name";

/// The encoded fields of a consumer.
struct Consumer<'a> {
    name: &'a [u8],
    times: &'a [u8],
    ids: &'a [u8],
}

pub(super) fn without_released(dump: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<Converted, DumpError> {
    // The nodes and the counters.
    out.extend_from_slice(dump.span(|dump| {
        (0..dump.count()?).try_for_each(|_| dump.skip_string().and_then(|()| dump.skip_string()))?;
        (0..8).try_for_each(|_| dump.number().map(drop))
    })?);
    let groups: usize = dump.count()?;
    push_len(groups, out);
    (0..groups).try_for_each(|_| convert_group(dump, out))?;
    // The rest describes idempotent producers, of which ringdove writes none.
    Ok(Converted { number: WITH_ACTIVE_TIMES, difference: Some(DIFFERENCE) })
}

fn convert_group(dump: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<(), DumpError> {
    out.extend_from_slice(dump.span(|dump| {
        dump.skip_string()?;
        let (_last_delivered_id, _entries_read, pending) = (read_id(dump)?, dump.number()?, dump.count()?);
        (0..pending).try_for_each(|_| dump.take(ID_BYTES + TIME_BYTES).and_then(|_| dump.number()).map(drop))
    })?);
    let mut consumers: Vec<Consumer<'_>> = Vec::new();
    for _ in 0..dump.count()? {
        let (name, times) = (dump.span(Reader::skip_string)?, dump.take(2 * TIME_BYTES)?);
        consumers.push(Consumer { name, times, ids: read_ids(dump)? });
    }
    let released: &[u8] = read_ids(dump)?;
    if !released.is_empty() && consumers.iter().all(|consumer| consumer.name != EMPTY_NAME) {
        consumers.push(Consumer { name: EMPTY_NAME, times: &[0; 2 * TIME_BYTES], ids: &[] });
    }
    push_len(consumers.len(), out);
    for Consumer { name, times, ids } in consumers {
        let added: &[u8] = if name == EMPTY_NAME { released } else { &[] };
        out.extend(name.iter().chain(times));
        push_len((ids.len() + added.len()) / ID_BYTES, out);
        out.extend(ids.iter().chain(added));
    }
    Ok(())
}

fn read_ids<'a>(dump: &mut Reader<'a>) -> Result<&'a [u8], DumpError> {
    let count: usize = dump.count()?;
    dump.take(count.saturating_mul(ID_BYTES))
}
