//! The bytes in flight over one link, as far as its sender can tell.

/// Counts the bytes that were sent over a link and may not have arrived. A link delivers bytes in order, so the
/// acknowledgement of a batch confirms everything that was sent before the batch.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    sent: u64,
    arrived: u64,
    /// The send time of the batch whose acknowledgement is awaited, and the total bytes that had been sent by then.
    asked: Option<(u64, u64)>,
}

impl Backlog {
    /// Bytes that may not have arrived.
    pub(super) fn bytes(&self) -> usize {
        (self.sent - self.arrived) as usize
    }

    /// Records that `bytes` more bytes were sent.
    pub(super) fn sent(&mut self, bytes: usize) {
        self.sent += bytes as u64;
    }

    /// Whether no batch is in flight whose answer would confirm further bytes.
    pub(super) fn is_unasked(&self) -> bool {
        self.asked.is_none()
    }

    /// Records that a batch was sent. Its acknowledgement will confirm all bytes sent so far.
    pub(super) fn asked(&mut self, now_us: u64) {
        if self.asked.is_none() {
            self.asked = Some((now_us, self.sent));
        }
    }

    /// Records the acknowledgement of the batch that was sent at `sent_us`.
    pub(super) fn answered(&mut self, sent_us: u64) {
        if let Some((_, sent)) = self.asked.take_if(|(asked_us, _)| *asked_us <= sent_us) {
            self.arrived = sent;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_tells_what_has_arrived() {
        let mut backlog = Backlog::default();
        backlog.sent(100);
        backlog.asked(10);
        backlog.sent(20);
        backlog.asked(11);
        backlog.answered(9);
        assert_eq!(backlog.bytes(), 120, "an earlier one");
        backlog.answered(10);
        assert!(backlog.bytes() == 20 && backlog.is_unasked());
        backlog.asked(12);
        // The answer was lost; the answer to a later batch confirms the same bytes.
        backlog.answered(15);
        assert_eq!(backlog.bytes(), 0);
    }
}
