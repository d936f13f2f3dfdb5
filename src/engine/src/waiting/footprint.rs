//! Describes what a parked operation uses, which decides the operations that may pass it (`turns.rs`).

use super::{Parked, ReplyTo};
use crate::context::NodeView;
use crate::partition::primary::{Rank, TransactionId, locks_of_step, name_hash};
use arrayvec::ArrayVec;
use ringdove_commands::command::Flags;
use ringdove_commands::command::distributed::LockSet;
use ringdove_commands::op::Op;
use ringdove_commands::trailer::Origin;
use ringdove_core::mutants::Mutant;
use ringdove_core::sort;
use smallvec::SmallVec;

/// What an operation uses in its partition. The default may use any key.
#[derive(Debug, Default)]
pub(crate) struct Footprint {
    /// The [`name_hash`] of each key, in ascending order. `None` if the operation may use any key.
    pub keys: Option<SmallVec<[u64; 2]>>,
    /// Identifies each series whose operations keep their order: its connection, and the numbered writes of its node.
    pub series: ArrayVec<u64, 2>,
    /// The attempt and the rank of a `PREPARE`.
    pub attempt: Option<TransactionId>,
    pub rank: Option<Rank>,
    pub writes: bool,
}

impl Footprint {
    pub fn of(parked: &Parked, view: &NodeView) -> Footprint {
        let Some(opened) = parked.op.encoded().open(&view.table.places) else { return Footprint::default() };
        let op: Op<'_> = opened.as_op();
        let mut footprint = Footprint { writes: op.spec.is_write(), ..Footprint::default() };
        let origin: Option<Origin> = match parked.reply_to {
            ReplyTo::Local(request_id) => Some(Origin::new(view.me, request_id.sink)),
            _ => op.trailer.origin(),
        };
        if op.spec.flags.has(Flags::DISTRIBUTED) {
            // A distributed transaction is the only operation of its connection.
            let locks: LockSet<'_>;
            (footprint.attempt, footprint.rank, locks) = locks_of_step(&op, &view.table);
            footprint.keys =
                (!locks.is_whole).then(|| locks.keys.iter().map(|(_, key)| name_hash(key)).collect());
        } else if let Some(origin) = origin {
            // Without an origin, any other operation may belong to the same connection.
            footprint.keys = op.named_keys().map(|keys| keys.map(name_hash).collect());
            footprint.series.push(origin.0);
        }
        footprint.keys.iter_mut().for_each(|names| sort::by_key(names, |&name| name));
        let numbered = op.exactly_once.filter(|tag| tag.is_of_node() && !tag.is_of_read());
        footprint.series.extend(numbered.map(|tag| tag.client.0));
        footprint.series.retain(|_| !view.config.mutation.is(Mutant::PassOwnSeries));
        footprint
    }
}
