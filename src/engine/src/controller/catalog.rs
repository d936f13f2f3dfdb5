//! Adds the members' requests to change the catalog to Raft entries. Members repeat their requests until the catalog
//! has a receipt, so a request may be dropped here at any time.

use super::draft::Draft;
use ringdove_core::catalog::CatalogRequest;
use ringdove_core::ids::NodeId;
use ringdove_core::table::{Table, TableChange};
use std::collections::VecDeque;

/// The maximum size of the requests in one entry, unless the entry consists of a single request.
const SHARED_BYTES_MAX: usize = 256 << 10;

/// The waiting requests in the order of their arrival, at most one for each member.
#[derive(Debug, Default)]
pub(super) struct CatalogRequests(VecDeque<(NodeId, CatalogRequest)>);

impl CatalogRequests {
    /// Records a request. Returns false if the request is invalid, already applied or already waiting.
    pub(super) fn add(&mut self, table: &Table, by: NodeId, request: CatalogRequest) -> bool {
        let is_new = table.accepts_request(by, &request)
            && !self.0.iter().any(|(member, waiting)| *member == by && waiting.number >= request.number);
        if is_new {
            self.0.retain(|(member, _)| *member != by);
            self.0.push_back((by, request));
        }
        is_new
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Moves requests into the entry. A large request waits for an entry of its own, so that it delays no failover.
    pub(super) fn conclude(&mut self, draft: &mut Draft) {
        let mut bytes = 0;
        for (by, request) in std::mem::take(&mut self.0) {
            let with_request = bytes + request.bytes();
            if with_request > SHARED_BYTES_MAX && !draft.is_empty() {
                self.0.push_back((by, request));
            } else if draft.push(TableChange::Catalog(by, request)) {
                bytes = with_request;
            }
        }
    }
}
