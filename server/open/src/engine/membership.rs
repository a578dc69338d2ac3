//! The other nodes: changes of the placement, reachability, heartbeats, and the status made from
//! them.

use std::collections::VecDeque;

use bailiwick_ids::{Feature, Level};

use super::Engine;
use crate::clock::Basis;
use crate::codec::{Input, put_numbers};
use crate::config::{Config, NodeId};
use crate::injected_bug::Bug;
use crate::placement::{Placement, tokens_of};
use crate::status::{MemberStatus, Status};
use crate::wire::{Header, Message};

/// Runs of a peer whose late frames are recognized.
const MAX_RUNS: usize = 16;

#[derive(Default)]
pub(super) struct Peer {
    is_reachable: bool,
    /// Time until which requests wait for its link to come back; `None` before its first link.
    expected_until_ms: Option<u64>,
    /// Its last heartbeat of the current epoch.
    report: Option<Report>,
    /// It has had no strays at some time in this epoch.
    pub has_handed_over: bool,
    /// Its copies were fetched after all members had handed over.
    pub is_compared: bool,
    /// Actors with their highest sequence number.
    runs: VecDeque<(u64, u64)>,
}

impl Peer {
    /// Returns whether the frame is later than all before it.
    pub(super) fn note_frame(&mut self, header: Header) -> bool {
        let Some((_, highest)) = self.runs.iter_mut().find(|run| run.0 == header.actor) else {
            self.runs.push_front((header.actor, header.sequence));
            self.runs.truncate(MAX_RUNS);
            return true;
        };
        std::mem::replace(highest, header.sequence.max(*highest)) < header.sequence
    }
}

/// The content of a heartbeat.
#[derive(Clone, Copy, Default)]
pub(super) struct Report {
    pub keys: u64,
    hints: u64,
    pub strays: u64,
    pub ranges_to_take: u64,
    pub is_full: bool,
    pub is_handing_over: bool,
}

impl Engine {
    /// Changes the settings, if their epoch is higher. They must be on disk already.
    pub fn configure(&mut self, config: Config) {
        if config.epoch <= self.config.epoch {
            return;
        }
        // In an epoch that was skipped, any range may have belonged to others.
        let is_next = config.epoch == self.config.epoch + 1;
        let config = config.clamped();
        let heirs_suffice = self.heirs_suffice(&config);
        let earlier = std::mem::replace(&mut self.config, config);
        let stays_complete = is_next && !self.config.could_miss_writes_of(&earlier);
        let before = std::mem::replace(
            &mut self.placement,
            Placement::new(&self.config, &self.options),
        );
        for (index, range) in self.store.ranges.iter_mut().enumerate() {
            range.is_complete &= stays_complete;
            range.is_complete |= Bug::IncompleteCopyRead.is_on();
            range.is_complete &= self.placement.owns(self.options.node, index);
        }
        for peer in self.peers.values_mut() {
            (peer.report, peer.has_handed_over, peer.is_compared) = (None, false, false);
        }
        self.outbox.close_all();
        self.outbox.header.epoch = self.config.epoch;
        self.plan_handoff(&before, heirs_suffice);
        self.restart_anti_entropy();
        self.forgetting.abandon();
        self.restart_reads();
        self.restart_listings();
        self.record_node();
        self.send_heartbeats();
        self.pump();
    }

    /// Tells the level of the build of a node whose link is up, or that the link is down.
    pub fn set_link(&mut self, node: NodeId, level: Option<Level>) {
        let (peer, reachable) = (self.peers.entry(node).or_default(), level.is_some());
        self.outbox.levels.extend(level.map(|it| (node, it)));
        if std::mem::replace(&mut peer.is_reachable, reachable) == reachable {
            return;
        }
        peer.expected_until_ms = Some(self.now.steady_ms + self.options.link_wait_ms());
        if level.is_some_and(|it| it.has(Feature::OPEN_CLOCKS)) {
            self.expect_clock();
        }
        self.next_period_ms = 0;
        self.restart_anti_entropy();
        if !reachable {
            self.abandon_forwards(node);
            self.abandon_transfers(Some(node));
            self.pump();
        }
    }

    /// The state of the prefix. Numbers that come from heartbeats are up to a period old.
    pub fn status(&self) -> Status {
        let members = self.config.members.iter().map(|member| {
            let report = self.report_of(member.id).unwrap_or_default();
            MemberStatus {
                id: member.id,
                tokens: tokens_of(member, &self.options),
                share: self.placement.ranges_of(member.id) as f64 / self.store.ranges.len() as f64,
                reachable: self.is_reachable(member.id),
                keys: report.keys,
                hints: report.hints,
                keys_to_hand_over: report.strays,
                ranges_to_take: report.ranges_to_take,
            }
        });
        Status {
            members: members.collect(),
            settled: self.is_settled(),
            drained: self.config.sealed && self.all_report(|it| it.strays == 0),
            keys: self.store.len as u64 - self.store.totals.removed as u64,
            tombstones: self.store.totals.removed as u64,
            hints: self.handoff.hints_waiting(),
            keys_to_hand_over: self.report.strays,
            ranges: self.placement.ranges_of(self.me()) as u64,
            ranges_to_take: self.report.ranges_to_take,
            memory_bytes: self.memory_bytes(),
            has_lost_copies: self.may_have_lost() && self.config.has(self.me()),
            is_time_agreed: self.clock.basis == Basis::Agreed,
            clock_ahead_ms: -self.clock.correction_ms(),
            unpersisted_bytes: self.journal.unpersisted_bytes(),
            is_disk_stalled: self.journal.is_stalled,
            counters: self.counters,
        }
    }

    pub(super) fn is_settled(&self) -> bool {
        self.all_report(|it| it.strays == 0 && it.ranges_to_take == 0)
    }

    /// Whether a node had a feature when it was last linked.
    pub(super) fn knows(&self, node: NodeId, feature: Feature) -> bool {
        node == self.me()
            || self
                .outbox
                .levels
                .get(&node)
                .is_some_and(|it| it.has(feature))
    }

    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.config.members.iter().map(|member| member.id)
    }

    pub(super) fn reachable_members(&self) -> impl Iterator<Item = NodeId> {
        self.members().filter(|it| self.is_reachable(*it))
    }

    pub(super) fn is_reachable(&self, node: NodeId) -> bool {
        node == self.me() || self.peers.get(&node).is_some_and(|peer| peer.is_reachable)
    }

    /// Whether the link to a member may be about to come up, so that requests without a quorum wait.
    pub(super) fn expects_link(&self) -> bool {
        let mut peers = self.members().filter_map(|it| self.peers.get(&it));
        let is_ahead = |time_ms| !self.is_due(time_ms);
        peers.any(|it| !it.is_reachable && it.expected_until_ms.is_some_and(is_ahead))
            || self.expects_first_link()
    }

    /// Whether this node has just started, and has yet to reach a member.
    pub(super) fn expects_first_link(&self) -> bool {
        let is_recent = |time_ms| !self.is_due(time_ms + self.options.link_wait_ms());
        let had_link = |node| {
            self.peers
                .get(&node)
                .is_some_and(|it| it.expected_until_ms.is_some())
        };
        self.first_tick_ms.is_none_or(is_recent)
            && self.members().any(|it| it != self.me() && !had_link(it))
    }

    /// Whether a node can store a copy now.
    pub(super) fn is_writable(&self, node: NodeId) -> bool {
        let is_writable =
            |peer: &Peer| peer.is_reachable && !peer.report.is_some_and(|it| it.is_full);
        node == self.me() || self.peers.get(&node).is_some_and(is_writable)
    }

    pub(super) fn report_of(&self, node: NodeId) -> Option<Report> {
        if node == self.me() {
            Some(self.report)
        } else {
            self.peers.get(&node)?.report
        }
    }

    pub(super) fn update_report(&mut self) {
        let mut report = Report {
            keys: self.store.len as u64 - self.store.totals.removed as u64,
            hints: self.handoff.hints_waiting(),
            is_full: self.refusal.is_some() || self.journal.is_stalled,
            is_handing_over: !self.is_due(self.handoff.busy_until_ms),
            // Writes that are still collecting copies may leave strays.
            strays: self
                .reads
                .keys()
                .filter(|it| !self.owners_of(it).contains(&self.me()))
                .count() as u64,
            ranges_to_take: 0,
        };
        for (index, range) in self
            .store
            .ranges
            .iter()
            .enumerate()
            .filter(|it| !it.1.is_complete)
        {
            match self.placement.owns(self.me(), index) {
                true => report.ranges_to_take += 1,
                false => report.strays += range.entries.len() as u64,
            }
        }
        // If a leaving node lost power now, its strays would be back.
        if !self.config.takes_keys(self.me()) && self.journal.persisted < self.handoff.dropped_at {
            report.strays = report.strays.max(1);
        }
        self.report = report;
    }

    pub(super) fn send_heartbeats(&mut self) {
        self.update_report();
        self.review_loss();
        let members = self.reachable_members().filter(|it| *it != self.me());
        for member in members.collect::<Vec<_>>() {
            self.send_heartbeat(member);
        }
    }

    pub(super) fn on_heartbeat(&mut self, from: NodeId, mut body: Input<'_>) -> Option<()> {
        let report = Report {
            is_full: body.flag()?,
            is_handing_over: body.flag()?,
            keys: body.number()?,
            hints: body.number()?,
            strays: body.number()?,
            ranges_to_take: body.number()?,
        };
        self.raise_fences(body)?;
        let peer = self.peers.entry(from).or_default();
        peer.report = Some(report);
        peer.has_handed_over |= report.strays == 0;
        // At once, because the settings can change as soon as all nodes say that they are settled.
        self.review_loss();
        if !self.config.has(from) && self.config.has(self.me()) {
            self.send_heartbeat(from);
        }
        Some(())
    }

    fn all_report(&self, test: fn(Report) -> bool) -> bool {
        self.members()
            .all(|it| self.is_reachable(it) && self.report_of(it).is_some_and(test))
    }

    fn send_heartbeat(&mut self, to: NodeId) {
        let report = self.report;
        let mut body = vec![report.is_full.into(), report.is_handing_over.into()];
        put_numbers(
            &mut body,
            &[
                report.keys,
                report.hints,
                report.strays,
                report.ranges_to_take,
            ],
        );
        // A new node has missed the rounds of forgetting, and must refuse the same frames.
        if self.report_of(to).is_none_or(|it| it.ranges_to_take > 0) {
            self.put_fences(&mut body);
        }
        self.send(to, Message::Heartbeat, 0, &body);
    }
}
