//! Takes CLIENT LIST and CLIENT KILL through the node's connections in steps, between which all other work runs.

use super::{type_of, write_line};
use crate::host::{ClientInfo, ConnectionId, Host};
use ringdove_core::clients::{ClientType, KillFilter};
use ringdove_core::resp::ReplyWriter;
use ringdove_core::time::Now;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// The filters of CLIENT LIST, and its lines so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Listing {
    pub kind: Option<ClientType>,
    pub ids: Option<BTreeSet<ConnectionId>>,
    pub text: String,
}

impl Listing {
    /// Adds the line of a connection that passes the filters.
    pub fn show(&mut self, info: &ClientInfo, now: Now) {
        if self.kind.is_none_or(|kind| kind == type_of(info))
            && self.ids.as_ref().is_none_or(|ids| ids.contains(&info.id))
        {
            write_line(&mut self.text, info, now);
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    List(Listing),
    /// The old form of CLIENT KILL has only an address, and does not reply with the count.
    Kill {
        filter: KillFilter,
        count: u64,
        is_old_form: bool,
    },
}

/// A command that visits the connections which exist at its start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Walk {
    /// The IDs that have not been visited.
    ids: RangeInclusive<u64>,
    purpose: Purpose,
}

impl Walk {
    pub(super) fn new(purpose: Purpose) -> Box<Walk> {
        Box::new(Walk { ids: 0..=u64::MAX, purpose })
    }

    /// Visits the next connections. Returns the length of the unfinished reply, or `None` once the reply has been written.
    pub fn step(&mut self, host: &mut impl Host, reply: &mut ReplyWriter<'_>) -> Option<usize> {
        let (now, mut killed): (Now, Vec<ConnectionId>) = (host.now(), Vec::new());
        let rest = host.clients(self.ids.clone(), &mut |info| match &mut self.purpose {
            Purpose::List(listing) => listing.show(info, now),
            Purpose::Kill { filter, count, .. } => {
                if info.is_killed_by(filter, now) {
                    killed.push(info.id);
                    *count += 1;
                }
            }
        });
        killed.into_iter().for_each(|id| host.kill(id));
        if let Some(ids) = rest {
            self.ids = ids;
            return Some(if let Purpose::List(listing) = &self.purpose { listing.text.len() } else { 0 });
        }
        match &self.purpose {
            Purpose::List(listing) => reply.verbatim(listing.text.as_bytes()),
            Purpose::Kill { is_old_form: true, count: 0, .. } => reply.error("ERR No such client"),
            Purpose::Kill { is_old_form: true, .. } => reply.ok(),
            Purpose::Kill { count, .. } => reply.count(*count),
        }
        None
    }

    /// Whether the command's own connection closes after the reply.
    pub fn kills_sender(&self) -> bool {
        matches!(&self.purpose, Purpose::Kill { filter, .. } if filter.counts_sender)
    }
}
