//! Lets a primary keep its role when its node continues the cluster as a new incarnation.
//!
//! The log continues, so the writes of local clients keep waiting for their commit. But the other side of a network split may have
//! issued greater fencing tokens in the former incarnation, so a write is refused if its records begin or renew the lease of a lock
//! whose grant is not committed.

use super::replies::Replies;
use crate::context::{LaneState, ReleaseCondition};
use crate::partition::log::Group;
use crate::partition::{Partition, Replica, Role};
use crate::waiting::{ReplyTo, WaitReason};
use ringdove_core::ids::{Incarnation, MapId};
use ringdove_core::outcome::RequestId;
use ringdove_core::sort;
use ringdove_store::record::Effect;
use ringdove_store::value::Value;
use ringdove_store::value::lock::Lock;
use std::collections::BTreeSet;

impl Partition {
    /// Routes all operations again, except for the writes of local clients that have run. The partition must have been flushed.
    pub(crate) fn outlast_incarnation(&mut self, lane: &mut LaneState, former: Incarnation) {
        self.undo_script(lane);
        let (Role::Primary(primary), Some(replica)) = (&mut self.role, &self.replica) else { return };
        primary.hand_over_operations(lane);
        let grants: Vec<RequestId> = lock_grants(lane, &primary.replies, replica, former);
        primary.replies.retry(lane, self.id, WaitReason::Rerouting, true);
        primary.replies.refuse(lane, self.id, &grants);
    }
}

/// The unanswered local requests that have taken a lock in `incarnation` or renewed such a lock, sorted.
///
/// **Invariant:** writes wait in the order of the log, so a record belongs to the first write that waits for it. A later write
/// that waits for the same position, such as a retry, has logged nothing.
fn lock_grants(
    lane: &LaneState,
    replies: &Replies,
    replica: &Replica,
    incarnation: Incarnation,
) -> Vec<RequestId> {
    let mut granted: BTreeSet<(MapId, &[u8])> = BTreeSet::new();
    let records =
        replica.tail.groups().flat_map(Group::effects).filter(|&(sequence, _)| sequence > replica.commit);
    let grants = records.filter(|(_, effect)| match *effect {
        Effect::Put { map, key, kind, value, .. } => {
            let is_grant: bool =
                Lock::of(&Value::new(kind, value)).is_some_and(|lock| lock.token.incarnation == incarnation);
            _ = if is_grant { granted.insert((map, key)) } else { granted.remove(&(map, key)) };
            is_grant
        }
        Effect::Delete { map, key, .. } => {
            granted.remove(&(map, key));
            false
        }
        Effect::Expire { map, key, .. } => granted.contains(&(map, key)),
        _ => false,
    });
    let mut grants = grants.peekable();
    let writes = replies.iter(lane).filter(|waiter| waiter.release.condition == ReleaseCondition::Commit);
    let mut requests: Vec<RequestId> = Vec::new();
    for write in writes {
        let own = std::iter::from_fn(|| grants.next_if(|(sequence, _)| *sequence <= write.release.sequence));
        if let (1.., ReplyTo::Local(request_id)) = (own.count(), write.reply_to) {
            requests.push(request_id);
        }
    }
    sort::by(&mut requests, Ord::cmp);
    requests
}
