//! The node's periodic work: repeating requests, expiring forwarded operations, updating its load, and taking over a
//! small cluster.

use super::{JOIN_REPEAT_US, Node};
use crate::controller::{self, Report};
use crate::lane::Survey;
use crate::message::{self, Message};
use crate::partition::primary::{IN_DOUBT, ReplyTo};
use crate::stats::Stats;
use ringdove_core::ids::{Level, NodeId};
use ringdove_core::outcome::Unavailable;
use ringdove_core::table::MemberStatus;
use ringdove_core::time::Now;
use ringdove_store::Eviction;
use smallvec::SmallVec;

impl Node {
    /// Schedules a retry of parked operations whose primary is reachable, because it may only have lacked the newest
    /// partition table.
    pub(crate) fn tick_parked(&mut self) {
        for id in self.router.parked_partitions() {
            let Some(assignment) = self.view.table.assignment(id) else { continue };
            let primary = assignment.primary;
            if primary == self.view.me || (self.view.table.is_live(primary) && self.reaches(primary)) {
                self.runnable.insert(id);
            }
        }
    }

    /// Repeats joining and reporting until the table shows the result.
    pub(crate) fn tick_wishes(&mut self, now: Now) {
        let now_us = now.mono_us;
        let me = self.view.me;
        let table = self.view.table.clone();
        let in_cluster = table.incarnation.0 != 0;
        let listed = table.members.get(&me);
        if in_cluster && listed.is_none() && !self.leaving && now_us >= self.last_join_us + JOIN_REPEAT_US {
            self.last_join_us = now_us;
            if self.leading {
                self.controller.join(now, self.member.clone());
            } else {
                let join = Message::Join { member: Box::new(self.member.clone()), relayed: false };
                for node in self.towards_leader() {
                    self.peers.send_control(node, &join);
                }
            }
        }
        if now_us >= self.last_report_us + JOIN_REPEAT_US {
            self.last_report_us = now_us;
            if self.leaving && listed.is_some() {
                self.report(Report::Leave);
            }
            // A node that is cut off drops the request, which would be outdated by the time the node is reconnected.
            self.replicas_wanted = self.replicas_wanted.filter(|_| self.view.sees_majority());
            if let Some(replicas) = self.replicas_wanted {
                self.report(Report::SetReplicas(replicas));
                // If the table already has these counts, one report is enough. It is needed to override an earlier
                // request.
                self.replicas_wanted = Some(replicas).filter(|wanted| *wanted != table.settings.copies());
            }
            self.notifications_wanted = self.notifications_wanted.filter(|_| self.view.sees_majority());
            if let Some(classes) = self.notifications_wanted {
                self.report(Report::Notify(classes));
                self.notifications_wanted = Some(classes).filter(|wanted| *wanted != table.notifications);
            }
            if let Some(swap) = self.swap_wanted {
                self.report(Report::Swap(swap));
            }
            for wanted in self.map_wanted.clone() {
                self.report(Report::DefineMap(wanted));
            }
        }
    }

    /// Reports to the controller when each node last answered, and sends a heartbeat to those that haven't lately.
    pub(crate) fn ask_who_answers(&mut self, now: Now) {
        const LATELY_US: u64 = 100_000;
        let peers = &mut self.peers;
        let linked = peers.iter().filter(|(_, peer)| peer.linked).map(|(node, _)| node);
        for node in linked.collect::<SmallVec<[NodeId; 16]>>() {
            let answered_us = peers.answered_us(node);
            self.controller.answered(node, answered_us);
            if now.mono_us >= answered_us + LATELY_US {
                peers.send_heartbeat_now(node);
            }
        }
    }

    /// Logs when this node loses the majority that it needs, and when it has one again.
    pub(crate) fn tell_of_majority(&mut self) {
        let Node { view, peers, .. } = self;
        if !view.table.members.contains_key(&view.me) {
            self.has_majority = None;
        } else if self.has_majority != Some(true) && view.sees_majority() {
            if self.has_majority.replace(true).is_some() {
                tracing::info!("a majority of the members answers again; reads and writes are served");
            }
        } else if self.has_majority == Some(true) && view.in_minority() {
            let since_us = view.now.mono_us.saturating_sub(view.config.peers.lease_us);
            let members = view.table.members.values().filter(|member| member.status != MemberStatus::Down);
            // A member that has just joined has had no time to answer.
            let is_silent = |node| (1..since_us).contains(&peers.answered_us(node));
            let silent = members
                .filter(|member| member.node != view.me && is_silent(member.node))
                .map(|member| member.name.as_str());
            let silent: Vec<&str> = silent.collect();
            if silent.is_empty() {
                return;
            }
            self.has_majority = Some(false);
            tracing::error!(
                silent = silent.join(", "),
                "most members don't answer: reads and writes are refused until they do. If they are gone for good, see \
                 `ringdove accept-loss --help`"
            );
        }
    }

    /// Lets the survivor of a small cluster take over as a new incarnation. Returns whether a takeover has begun or is
    /// pending.
    pub(crate) fn tick_takeover(&mut self, now: Now) -> bool {
        let me = self.view.me;
        let table = self.view.table.clone();
        // Never take over after asking to stop or leave, because the other node may then write alone.
        let is_ending = self.leaving || self.stop.is_some();
        if table.incarnation.0 == 0 || self.leading || !table.members.contains_key(&me) || is_ending {
            self.leader_lost_us = None;
            return false;
        }
        // A voter that has returned with its Raft log is elected again.
        let resumes = |node: NodeId| {
            let store = self.holder_of(node).and_then(|(_, other)| other.store);
            store.is_some_and(|store| store.level >= Level::DURABLE && store.voter == table.voter_of(node))
        };
        let alive = |node: NodeId| {
            node == me || self.membership.is_alive(node) || self.peers.linked(node) || resumes(node)
        };
        if !controller::may_take_over(&table, me, alive, |node| self.may_return(node)) {
            self.leader_lost_us = None;
            return false;
        }
        let since = *self.leader_lost_us.get_or_insert(now.mono_us);
        // The lost voter may still serve reads on its lease from this node: wait until that has run out.
        if now.mono_us < since + self.view.config.peers.lease_us {
            return true;
        }
        self.leader_lost_us = None;
        let incarnation = table.incarnation.successor(me);
        tracing::warn!(%incarnation, "the other members are lost; this node continues as a new single-node cluster");
        self.begin_incarnation(table.after_takeover(incarnation, me));
        true
    }

    /// The load that this node reports.
    pub fn load(&self) -> &message::Load {
        &self.peers.load
    }

    /// Gives up forwarded operations whose answer is overdue.
    pub(crate) fn tick_forwarded(&mut self, now: Now) {
        for forwarded in self.router.expired(now.mono_us) {
            let ReplyTo::Local(request_id) = forwarded.reply_to else { continue };
            self.stats.expired_patience += 1;
            if forwarded.op.encoded().writes() {
                self.stats.in_doubt += 1;
                self.complete_error(request_id, IN_DOUBT);
            } else {
                let partition = forwarded.op.encoded().partition();
                let error = self.view.refusal(partition, Unavailable::NoPrimary);
                self.complete_error(request_id, error);
            }
        }
    }

    /// Updates the load that this node reports: the totals of its partitions, the bytes of its entries, and its
    /// counters.
    pub(crate) fn update_load(&mut self, survey: &Survey, bytes: u64, stats: &Stats) {
        let status = self.controller.status();
        let moves = status.learners + status.migrations_wanted + status.handovers_wanted + status.surplus;
        let load = &mut self.peers.load;
        load.keys = survey.keys;
        load.migrations = survey.migrations;
        load.copy_left_bytes = survey.copy_left_bytes;
        load.moves_wanted = moves.try_into().unwrap_or(u32::MAX);
        load.bytes = bytes;
        load.bytes_max = self.view.config.bytes_max;
        load.operations = stats.operations;
        load.uptime_s = (self.view.now.mono_us - self.started_us) / 1_000_000;
        load.snapshot_bytes = stats.snapshot_bytes_sent;
    }

    /// Updates the list of peers whose memory is too full for writes. Partitions with a replica on such a peer count as
    /// full too.
    pub(crate) fn look_for_full(&mut self) {
        let Node { view, peers, .. } = self;
        let is_full = |bytes: u64, bytes_max: u64| {
            // Writes that were in flight when the node reached its bound may take it a little beyond.
            bytes_max > 0 && bytes > view.bytes_writable(bytes_max) + bytes_max / 32
        };
        let full = peers.iter().filter(|(_, peer)| is_full(peer.load.bytes, peer.load.bytes_max));
        let full: SmallVec<[NodeId; 4]> = match view.config.eviction {
            Eviction::AllKeysLru => SmallVec::new(),
            Eviction::NoEviction | Eviction::VolatileTtl => full.map(|(node, _)| node).collect(),
        };
        if full != view.full {
            view.full = full;
            self.has_news = true;
        }
    }
}
