//! Range checks for the numbers in a message.
//!
//! Epochs, sequence numbers and times only grow by one or with the clock, so a real cluster never gets near their
//! maximum. A message with a larger number is rejected, because incrementing that number could overflow.

use super::{
    Ack, AppendError, Batch, CutStep, DatabaseLoad, GrantMessage, Load, Message, USE_BYTES, USES_MAX,
};
use crate::controller::{CapacityQuestion, Held, Order, Report, Sealed, Taken};
use crate::message::{CLAIMED_SEEDS_MAX, DirectoryMessage, PROCESSES_MAX, RECEIVED_BYTES_MAX};
use ringdove_core::database::DATABASES;
use ringdove_core::failure_timeout::FailureTimeout;
use ringdove_core::ids::{PARTITION_COUNT_MAX, Sequence, Version};
use ringdove_core::limits::NUMBER_MAX;
use ringdove_core::table::{MEMBER_COUNT_MAX, REPLICAS_MAX};

/// The upper limit for each figure in a node's load. It keeps sums over all members from overflowing.
const LOAD_MAX: u64 = 1 << 48;

fn all_in_range(numbers: &[u64]) -> bool {
    numbers.iter().all(|&number| number <= NUMBER_MAX)
}

impl Message<'_> {
    /// Whether all numbers in the message are in range. Records and partition tables are not checked here, but by
    /// the code that applies them.
    pub fn is_possible(&self) -> bool {
        match self {
            Message::Batch(batch) => batch.is_possible(),
            Message::Ack(ack) => ack.is_possible(),
            Message::Attach { epoch, attempt, after, .. } => all_in_range(&[epoch.0, *attempt, after.0]),
            Message::SnapshotChunk { as_of, .. }
            | Message::Outline { as_of, .. }
            | Message::DigestManifest { as_of, .. } => all_in_range(&[as_of.0]),
            Message::SnapshotEnd { sequence, clock, .. } => all_in_range(&[sequence.0, clock.0]),
            Message::Delta { epoch, end, .. } => {
                all_in_range(&[epoch.0]) && end.is_none_or(|end| all_in_range(&[end.last.0, end.clock.0]))
            }
            Message::Order { term, order } => all_in_range(&[*term]) && is_possible_order(order),
            Message::Report { report, .. } => match &**report {
                Report::Held(held) => held.iter().all(is_possible_held),
                Report::CheckCapacity(_, CapacityQuestion::Replicas(count)) => *count <= REPLICAS_MAX,
                Report::OldReplicas(partitions) => partitions.len() <= PARTITION_COUNT_MAX.into(),
                Report::Sizes(sizes) => sizes.iter().all(|&(_, bytes)| bytes <= LOAD_MAX),
                _ => true,
            },
            Message::Cut(_, step) => {
                !matches!(&**step, CutStep::Shares(shares) if shares.len() > PARTITION_COUNT_MAX.into())
            }
            Message::RepliesReceived { requests, .. } => requests.len() <= RECEIVED_BYTES_MAX,
            Message::Departed(ids) => ids.len() <= super::DEPARTED_IDS_MAX,
            Message::Links(links) => {
                links.len() <= MEMBER_COUNT_MAX && links.iter().all(|link| link.loss_percent <= 100)
            }
            Message::Misfit(misfit) => misfit.is_valid(),
            Message::FailureTimeout(us) => FailureTimeout::from_us(*us).is_some(),
            Message::ClaimSeeds(seeds) => seeds.len() <= CLAIMED_SEEDS_MAX,
            Message::TableStepWithPasts(step, pasts) => step.partitions.len() == pasts.len(),
            Message::Sealed(Sealed { partitions, .. }) => {
                partitions.iter().all(|promise| all_in_range(&[promise.epoch.0, promise.last.0]))
            }
            Message::Publish { number, .. }
            | Message::Events { number, .. }
            | Message::Query { number, .. }
            | Message::KillScripts { number } => all_in_range(&[*number]),
            Message::TopicsPull { asked_us, version, .. } => all_in_range(&[*asked_us, version.0]),
            Message::Topics(update) => update.after <= update.version && all_in_range(&[update.version.0]),
            Message::TopicsNoted(version) => all_in_range(&[version.0]),
            Message::Feed { header, .. } => all_in_range(&[header.number, header.redirected]),
            Message::Published { number, receivers } => all_in_range(&[*number]) && *receivers <= LOAD_MAX,
            Message::Databases(databases) => databases.iter().all(|database| {
                let DatabaseLoad { number, keys, bytes, room } = *database;
                u16::from(number) < DATABASES
                    && [keys, bytes, room.unwrap_or(0)].into_iter().all(|figure| figure <= LOAD_MAX)
            }),
            Message::Reserve { bytes, .. } | Message::Ceiling(bytes) => *bytes <= LOAD_MAX,
            Message::Uses(uses) => uses.len() <= USES_MAX * USE_BYTES && uses.len().is_multiple_of(USE_BYTES),
            Message::Offers { offers, .. } => {
                offers.len() <= MEMBER_COUNT_MAX && offers.iter().all(|offer| offer.bytes <= LOAD_MAX)
            }
            Message::Delayed { partitions, .. } => {
                partitions.len() <= usize::from(PARTITION_COUNT_MAX) && partitions.is_sorted()
            }
            Message::Grants(GrantMessage::Partial { lags, .. }) => {
                lags.len() <= usize::from(PARTITION_COUNT_MAX)
                    && lags.is_sorted_by(|one, next| one.0 < next.0)
            }
            Message::Returned(returned) => returned.processes.len() <= PROCESSES_MAX,
            Message::Store(DirectoryMessage::Descends(ancestry)) => ancestry.is_bounded(),
            Message::Store(DirectoryMessage::Witnessed(peer_ancestry)) => peer_ancestry.ancestry.is_bounded(),
            Message::Build { .. }
            | Message::DiskLate(_)
            | Message::DiskFull(_)
            | Message::Shortage(_)
            | Message::Store(_) => true,
            Message::Attestation(attestation) => {
                attestation.reports.len() <= MEMBER_COUNT_MAX
                    && all_in_range(&[attestation.asked_us, attestation.majority_us, attestation.latest.0])
                    && attestation.agreed <= attestation.latest
            }
            Message::AttestationPull { asked_us }
            | Message::TimePull { asked_us }
            | Message::ProposeIncarnation { asked_us, .. } => all_in_range(&[*asked_us]),
            Message::Time { asked_us, wall_ms, .. } => {
                all_in_range(&[*asked_us]) && *wall_ms <= Version::MAX.wall_ms()
            }
            Message::Records(_)
            | Message::Forward { .. }
            | Message::Cancel { .. }
            | Message::VotersChanging
            | Message::Unused
            | Message::Silence(..)
            | Message::ReceivingRecords
            | Message::ReceivingBulk
            | Message::Rival(_)
            | Message::Subscribe(_)
            | Message::SubscribeForBroadcast(_)
            | Message::RedirectBroken(_)
            | Message::Answer { .. }
            | Message::Resume { .. }
            | Message::WatchCommits { .. }
            | Message::Commit { .. }
            | Message::Observed { .. }
            | Message::Forked { .. }
            | Message::Wake { .. }
            | Message::Executed { .. }
            | Message::Claim { .. }
            | Message::ForwardReply { .. }
            | Message::Attached { .. }
            | Message::Reserved { .. }
            | Message::Grants(_)
            | Message::SnapshotAck { .. }
            | Message::Base { .. }
            | Message::MissingKeys { .. }
            | Message::SnapshotDone { .. }
            | Message::DeltaAck { .. }
            | Message::Digest { .. }
            | Message::DigestMismatch { .. }
            | Message::Table(_)
            | Message::TableDelta(_)
            | Message::TableStep(_)
            | Message::TablePull { .. }
            | Message::Join { .. } => true,
        }
    }
}

impl Batch {
    fn is_possible(&self) -> bool {
        all_in_range(&[self.number, self.sent_us, self.table_version.0, self.term])
            && self.load.as_ref().is_none_or(|load| load.is_possible())
    }
}

impl Load {
    fn is_possible(&self) -> bool {
        let Load { keys, bytes, operations, bytes_max, snapshot_bytes, uptime_s, copy_left_bytes, .. } =
            *self;
        let numbers = [keys, bytes, operations, bytes_max, snapshot_bytes, uptime_s, copy_left_bytes];
        numbers.iter().all(|&number| number <= LOAD_MAX)
    }
}

impl Ack {
    fn is_possible(&self) -> bool {
        all_in_range(&[self.number, self.echo_us, self.table_version.0])
            && self.refused.iter().all(|(_, refusal)| match refusal {
                AppendError::Gap(Sequence(number)) => all_in_range(&[*number]),
                AppendError::Fenced(epoch) => all_in_range(&[epoch.0]),
                AppendError::Unknown | AppendError::Busy { .. } => true,
            })
    }
}

fn is_possible_order(order: &Order) -> bool {
    match order {
        Order::Seal { partitions, .. } | Order::SealEligible { partitions, .. } => {
            partitions.iter().all(|(_, epoch)| all_in_range(&[epoch.0]))
        }
        Order::Handover { epoch, .. } | Order::Merge { epoch, .. } => all_in_range(&[epoch.0]),
        Order::Forecast(_, forecast) => forecast.members.len() <= MEMBER_COUNT_MAX,
        Order::Stop(version) => all_in_range(&[version.0]),
    }
}

fn is_possible_held(held: &Held) -> bool {
    let taken = match held.taken {
        Taken::Records { after, last } => all_in_range(&[after.0, last.0]),
        Taken::Nothing | Taken::Lost => true,
    };
    taken && held.replica.is_none_or(|(epoch, last)| all_in_range(&[epoch.0, last.0]))
}
