//! Submits commands of a batch together, as a [series](crate::engine::command::SeriesWrite).

use super::{Pipeline, State, ticket};
use crate::engine::ids::MapId;
use crate::engine::op::Submitted;
use crate::engine::session::batch::Batch;
use crate::engine::session::state::{Access, ReplyMode};
use crate::engine::session::{Backend, Host, Op};

impl Pipeline {
    /// Begins the series that starts at this index of a batch, which was decoded from `input` for the keys of `map`. Returns
    /// whether the replies were available at once; `None` if the commands have to begin one by one.
    #[inline(never)]
    pub(super) fn begin_series(
        &mut self,
        batch: &Batch<'_>,
        at: usize,
        input: &[u8],
        map: MapId,
        host: &mut impl Host,
    ) -> Option<bool> {
        let (commands, args) = batch.series_at(at);
        let (spec, (partition, hash)) = (commands.first()?.spec?, batch.key_of(commands.first()?)?);
        let session = &self.session;
        if (session.access, session.replies, session.info.map) != (Access::All, ReplyMode::On, map)
            || self.pending.len() + commands.len() > self.limits.pending_max
            || self.redirect(partition, host).is_some()
        {
            return None;
        }
        let series = Op { key_hash: Some(hash), ..Op::new(spec, partition, map, session.proto(), args) };
        let (direct, first) = (self.pending.is_empty(), self.next);
        if direct {
            self.reply_of(self.read);
        }
        let out = if direct { &mut self.output } else { &mut self.scratch };
        let submitted = host.backend().submit_series(&|at| ticket(first + at as u64, 0), series, out)?;
        self.commands += commands.len() as u64;
        self.session.info.command = spec.name;
        let Submitted::Pending(mut bytes) = submitted else {
            if !direct {
                self.push_scratch(true);
            }
            return Some(true);
        };
        self.pending_bytes += bytes;
        let mut start = batch.start_of(at);
        for command in commands {
            // The replies leave together: the first one counts for all.
            self.push(State::Waiting(std::mem::take(&mut bytes)), true);
            self.keep(&input[start..command.end]);
            start = command.end;
        }
        Some(false)
    }
}
