//! Receives the records of many partitions, with one request at a time for each node.
//!
//! A node answers such a request at once. A partition gets a request of its own, which waits like any read, if the node cannot
//! answer for it, or if an inherited position has to be confirmed.

use crate::feed::Feed;
use crate::host::{Error, Host, Link, RETRY_US, run_all};
use crate::source::{PART_BYTES, Source};
use ringdove_core::ids::{NodeId, Sequence};
use ringdove_core::observer::{Cut, LogRange, NodePulled, Pulled};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};

/// How many partitions have a request of their own in flight at a time.
pub(crate) const FEEDS_AT_A_TIME: usize = 256;
/// The most partitions in one request to a node.
const RANGES_MAX: usize = 4_096;

/// One pass over the logs of some partitions. While its budget lasts, the pass takes all records that the nodes have at hand.
/// Without a budget, the pass waits for the records up to the cut.
pub(crate) struct Pulls<'a, L, H> {
    source: &'a Source<'a, L, H>,
    /// The source's latest answer to a request for a cut.
    cut: &'a Cut,
    /// The budget is spent when the source has sent this many bytes in all.
    received_max: u64,
}

/// The feeds that have to ask a node again.
type Again<'f> = RefCell<Vec<&'f mut Feed>>;

impl<'a, L: Link, H: Host> Pulls<'a, L, H> {
    pub fn up_to(source: &'a Source<'a, L, H>, cut: &'a Cut) -> Pulls<'a, L, H> {
        Pulls::beyond(source, cut, 0)
    }

    pub fn beyond(source: &'a Source<'a, L, H>, cut: &'a Cut, budget_bytes: u64) -> Pulls<'a, L, H> {
        Pulls { source, cut, received_max: source.received_bytes() + budget_bytes }
    }

    /// Receives the records of these partitions. A feed stays short of the goal if its log ends earlier.
    pub async fn run(&self, mut feeds: Vec<&mut Feed>) -> Result<(), Error> {
        let is_at_goal =
            |feed: &Feed| !self.has_room() && feed.position == self.cut.position(feed.partition.index());
        feeds.retain(|feed| feed.has_begun() && !is_at_goal(feed));
        let alone: Vec<&mut Feed> = feeds.extract_if(.., |feed| feed.has_inherited()).collect();
        run_all(FEEDS_AT_A_TIME, alone.into_iter().map(|feed| self.ask_partition(feed, false))).await?;
        while !feeds.is_empty() {
            let (mut nodes, again): (BTreeMap<NodeId, VecDeque<&mut Feed>>, Again<'_>) = Default::default();
            feeds.into_iter().for_each(|feed| nodes.entry(feed.node).or_default().push_back(feed));
            run_all(FEEDS_AT_A_TIME, nodes.into_values().map(|feeds| self.ask_node(feeds, &again))).await?;
            feeds = again.into_inner();
        }
        Ok(())
    }

    /// How far the records of a feed are wanted.
    pub fn until(&self, feed: &Feed) -> Sequence {
        match self.has_room() {
            true => Sequence::MAX,
            false => self.cut.position(feed.partition.index()).map(|goal| goal.sequence).unwrap_or_default(),
        }
    }

    /// Whether some of the budget is left.
    pub fn has_room(&self) -> bool {
        self.source.received_bytes() < self.received_max
    }

    /// An occupied partition only answers between two long commands, so it is asked for as much as possible.
    async fn ask_partition(&self, feed: &mut Feed, is_occupied: bool) -> Result<(), Error> {
        let part_bytes: u32 = if is_occupied { PART_BYTES.1 } else { self.source.part_bytes() };
        feed.receive(self.source, part_bytes, |feed| self.until(feed)).await
    }

    /// Asks the node that is believed to be the primary of all these partitions.
    async fn ask_node<'f>(&self, mut feeds: VecDeque<&'f mut Feed>, again: &Again<'f>) -> Result<(), Error> {
        let mut unanswered: Vec<(&mut Feed, bool)> = Vec::new();
        while !feeds.is_empty() {
            let range = |feed: &&mut Feed| {
                Some(LogRange { partition: feed.partition, after: feed.position?, until: self.until(feed) })
            };
            let ranges: Option<Vec<LogRange>> = feeds.iter().take(RANGES_MAX).map(range).collect();
            for answer in self.source.pull_from_node(ranges.ok_or_else(Error::malformed)?).await? {
                let Some(feed) = feeds.pop_front() else { break };
                match answer {
                    NodePulled::Pulled(Pulled::Log { ref groups, .. }) if groups.is_empty() => {
                        unanswered.push((feed, false))
                    }
                    NodePulled::Pulled(pulled) => {
                        feed.take(pulled)?;
                        feeds.extend((!feed.has_reached(self.until(feed))).then_some(feed));
                    }
                    NodePulled::Elsewhere(node) if node != feed.node => {
                        feed.node = node;
                        again.borrow_mut().push(feed);
                    }
                    // The request has reached another node, so the next pass learns all primaries anew.
                    NodePulled::Elsewhere(_) => {
                        feed.node = NodeId::default();
                        unanswered.push((feed, false));
                    }
                    NodePulled::Unknown => unanswered.push((feed, false)),
                    NodePulled::Occupied => unanswered.push((feed, true)),
                }
            }
        }
        unanswered.retain(|_| !self.has_room());
        let ask = async |(feed, is_occupied): (&'f mut Feed, bool)| match self
            .ask_partition(feed, is_occupied)
            .await
        {
            // The long command has outlasted the request. A later cut would meet the next such command.
            Err(Error::Unavailable(_)) if is_occupied => {
                self.source.host.sleep(RETRY_US).await;
                again.borrow_mut().push(feed);
                Ok(())
            }
            result => result,
        };
        run_all(FEEDS_AT_A_TIME, unanswered.into_iter().map(ask)).await
    }
}
