//! Keeps commands on keys of several slots in order with a connection's other commands.
//!
//! Commands for one partition keep their order because they take the same route. A distributed transaction reaches its
//! partitions through its coordinator instead. It therefore begins only when all earlier commands have replied, and
//! later commands wait for its reply.

use super::{Pending, Pipeline, State};
use crate::session::backend::Backend;
use crate::session::calls::FanOut;
use crate::session::host::Host;
use ringdove_core::mutants::Mutant;

impl Pipeline {
    /// Begins a command that [`FanOut::distributed`] has prepared, now or when the earlier commands have replied.
    pub(super) fn begin_distributed(&mut self, mut fan_out: FanOut, wants_reply: bool, host: &mut impl Host) {
        if !self.pending.is_empty() {
            self.push(State::Deferred(fan_out), wants_reply);
        } else if fan_out.start(host.backend(), &mut self.scratch).is_none() {
            self.push(State::Gathering(fan_out), wants_reply);
        } else {
            self.note_script_reply(&self.scratch, host);
            return self.push_scratch(wants_reply);
        }
        self.barrier = !host.backend().mutation().is(Mutant::OvertakeTransaction);
    }

    /// Begins the deferred command if all earlier commands have replied.
    #[inline]
    pub(super) fn resume_deferred(&mut self, host: &mut impl Host) {
        if let Some(Pending { state: state @ State::Deferred(_), .. }) = self.pending.front_mut()
            && let State::Deferred(mut fan_out) = std::mem::replace(state, State::Waiting(0))
        {
            let mut reply: Vec<u8> = Vec::new();
            match fan_out.start(host.backend(), &mut reply) {
                None => self.pending[0].state = State::Gathering(fan_out),
                Some(_) => self.store_reply(0, &reply, host.now()),
            }
        }
    }
}
