//! Lets a primary keep its role when its node continues the cluster as a new incarnation.
//!
//! The log continues, so the writes of local clients keep waiting for their commit. Only a write that has taken a lock is
//! refused, because the other side of a network split may have issued greater fencing tokens in the former incarnation.

use super::replies::Replies;
use crate::context::{LaneState, ReleaseCondition};
use crate::partition::log::Group;
use crate::partition::{Partition, Replica, Role};
use crate::waiting::{ReplyTo, WaitReason};
use ringdove_core::ids::Incarnation;
use ringdove_core::outcome::RequestId;
use ringdove_store::record::Effect;
use ringdove_store::value::Value;
use ringdove_store::value::lock::Lock;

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

/// The unanswered local requests that have taken a lock in `incarnation`, or may repeat the token of such a lock, sorted.
///
/// **Invariant:** writes wait in the order of the log, so a record belongs to the first write that waits for it. A later write
/// that waits for the same position, such as a retry, has logged nothing.
fn lock_grants(
    lane: &LaneState,
    replies: &Replies,
    replica: &Replica,
    incarnation: Incarnation,
) -> Vec<RequestId> {
    let is_grant = |effect: &Effect<'_>| match *effect {
        Effect::Put { kind, value, .. } => {
            Lock::of(&Value::new(kind, value)).is_some_and(|lock| lock.token.incarnation == incarnation)
        }
        _ => false,
    };
    let records = replica.tail.groups().flat_map(Group::effects);
    let mut grants =
        records.filter(|(sequence, effect)| *sequence > replica.commit && is_grant(effect)).peekable();
    let writes = replies.iter(lane).filter(|waiter| waiter.release.condition == ReleaseCondition::Commit);
    let (mut requests, mut follows_grant): (Vec<RequestId>, bool) = (Vec::new(), false);
    let token_start: Vec<u8> = format!("*3\r\n:{}\r\n", incarnation.0).into_bytes();
    for write in writes {
        let own = std::iter::from_fn(|| grants.next_if(|(sequence, _)| *sequence <= write.release.sequence));
        let has_grant: bool = own.count() > 0;
        follows_grant |= has_grant;
        if let ReplyTo::Local(request_id) = write.reply_to
            && (has_grant
                || (follows_grant && write.reply.windows(token_start.len()).any(|it| it == token_start)))
        {
            requests.push(request_id);
        }
    }
    requests.sort_unstable();
    requests
}
