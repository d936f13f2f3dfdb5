//! Tracks the messages that this node has published, until each of the other nodes has reported how many of its
//! subscribers received the message. SCRIPT KILL waits for the other nodes in the same way.

use crate::ids::NodeId;
use crate::outcome::RequestId;
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// The origin of a request to all nodes.
#[derive(Clone, Copy, Debug)]
pub enum Requester {
    /// A PUBLISH, whose reply is the total number of receivers.
    Publisher(RequestId),
    /// A script that has published a message and has already ended.
    Script,
    /// A SCRIPT KILL. Each node reports the number of scripts that it has killed, in place of receivers.
    Killer(RequestId),
}

/// A publication in progress.
#[derive(Clone, Debug)]
pub struct Waiting {
    /// Who waits for the total.
    pub requester: Requester,
    /// The number of receivers reported so far.
    pub receivers: u64,
    /// Whether a node that may have subscribers has not answered, and is not awaited any more.
    pub is_incomplete: bool,
    /// The nodes that have yet to answer.
    pub awaited: SmallVec<[NodeId; 8]>,
    /// The time after which the publication completes without waiting for the remaining nodes.
    pub deadline_us: u64,
}

/// All publications in progress, by the id that they were sent with.
#[derive(Debug, Default)]
pub struct InFlight(BTreeMap<u64, Waiting>);

impl InFlight {
    /// The number of publications in progress.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// True if no publication is in progress.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a publication that has been sent.
    pub fn begin(&mut self, number: u64, waiting: Waiting) {
        self.0.insert(number, waiting);
    }

    /// Records that node `from` has delivered publication `number` to `receivers` subscribers. Removes and returns the
    /// publication if this was the last outstanding answer.
    ///
    /// # Errors
    /// Fails if the publication is unknown or is not waiting for an answer from `from`.
    pub fn answered(
        &mut self,
        from: NodeId,
        number: u64,
        receivers: u64,
    ) -> Result<Option<Waiting>, UnexpectedAnswer> {
        let waiting = self.0.get_mut(&number).ok_or(UnexpectedAnswer)?;
        let at = waiting.awaited.iter().position(|&node| node == from).ok_or(UnexpectedAnswer)?;
        waiting.awaited.swap_remove(at);
        waiting.receivers = waiting.receivers.saturating_add(receivers);
        Ok(if waiting.awaited.is_empty() { self.0.remove(&number) } else { None })
    }

    /// Stops waiting for nodes that are `gone`, and for all nodes once a publication's deadline has passed. Removes and
    /// returns the publications that are now complete, in the order in which they were published.
    pub fn give_up(&mut self, now_us: u64, gone: impl Fn(NodeId) -> bool) -> Vec<Waiting> {
        let given_up = self.0.extract_if(.., |_, waiting| {
            let before = waiting.awaited.len();
            waiting.awaited.retain(|node| !gone(*node));
            waiting.is_incomplete |= waiting.awaited.len() < before || now_us >= waiting.deadline_us;
            waiting.awaited.is_empty() || now_us >= waiting.deadline_us
        });
        given_up.map(|(_, waiting)| waiting).collect()
    }
}

/// The error for an answer that no publication is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnexpectedAnswer;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_publication_ends_when_nobody_has_to_answer_any_more() {
        let (a, b) = (NodeId(2), NodeId(3));
        let mut in_flight = InFlight::default();
        for number in [1, 2, 3] {
            let requester = Requester::Publisher(RequestId { sink: 1, number });
            let awaited = SmallVec::from_slice(&[a, b]);
            let (is_incomplete, deadline_us) = (false, number * 100);
            in_flight.begin(number, Waiting { requester, receivers: 1, is_incomplete, awaited, deadline_us });
        }
        assert!(in_flight.answered(a, 1, 5).expect("owed").is_none());
        assert_eq!(in_flight.answered(a, 1, 5).unwrap_err(), UnexpectedAnswer, "once is enough");
        assert_eq!(in_flight.answered(a, 9, 5).unwrap_err(), UnexpectedAnswer);
        assert_eq!(in_flight.answered(b, 1, 2).expect("owed").expect("the last").receivers, 8);
        // One node is lost, and the other node has already answered the second publication.
        assert!(in_flight.answered(b, 2, 7).expect("owed").is_none());
        let ended = in_flight.give_up(0, |node| node == a);
        assert_eq!(ended.iter().map(|ended| ended.receivers).collect::<Vec<_>>(), [8]);
        assert!(in_flight.give_up(299, |_| false).is_empty());
        assert_eq!(in_flight.give_up(300, |_| false)[0].receivers, 1);
        assert!(in_flight.is_empty());
    }
}
