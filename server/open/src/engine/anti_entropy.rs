//! Finding and fetching what this node lacks, and checking what it has.
//!
//! A node descends the digest tree of one peer at a time, and only fetches. So a difference crosses
//! the network once for each copy that lacks it. It waits while hints or strays are being
//! delivered, which would bring the same keys again.

use std::collections::BTreeMap;
use std::time::Duration;

use bailiwick_runtime::SendWindow;

use super::differences::Marks;
use super::{BATCH_BYTES, Engine, WINDOW};
use crate::codec::{Input, put_bytes, put_fixed, put_varint};
use crate::config::NodeId;
use crate::context::Dot;
use crate::digest_tree::{Branch, MAX_DEPTH};
use crate::key::Key;
use crate::wire::Message;

/// Most branches in one question.
const MAX_BRANCHES: usize = 512;
/// With so few keys, listing them is cheaper than another level of digests.
const LEAF_KEYS: usize = 2;
/// Periods between two comparisons, and the most that handoffs can delay one.
const PAUSE_PERIODS: u64 = 5;
const MAX_DELAY_PERIODS: u64 = 3000;
const ANSWER_PERIODS: u64 = 25;
/// Under steady writes, trees always differ by what is under way. So the pause grows by a period
/// for this many branches that were asked about in vain, up to a limit.
const FUTILE_BRANCHES: u64 = 32;
const MAX_PAUSE_PERIODS: u64 = 150;
/// A node that lacks memory still fetches, since only removals can help it. It drops all else that
/// it gets, so it does this seldom.
const FULL_PAUSE_PERIODS: u64 = 50;

#[derive(Default)]
pub(super) struct AntiEntropy {
    comparison: Option<Comparison>,
    next_at_ms: u64,
    turn: usize,
    scrubbed: usize,
}

struct Comparison {
    peer: NodeId,
    /// It began after all members had handed over.
    is_conclusive: bool,
    to_compare: Vec<Branch>,
    to_fetch: Vec<Branch>,
    /// The branches that were asked about so far.
    branches: u64,
    /// The keys that were repaired.
    repaired: u64,
    /// The unanswered questions, by number.
    asked: BTreeMap<u64, BranchQuestion>,
    /// The comparison is abandoned unless one of them is answered by then.
    deadline_ms: u64,
    window: SendWindow,
    /// The mean size of a branch in the last repair.
    branch_bytes: usize,
}

struct BranchQuestion {
    branches: Vec<Branch>,
    /// The size that the window reserves for the answer.
    bytes: usize,
    sent_ms: u64,
}

impl Comparison {
    fn has_branches(&self) -> bool {
        !self.to_compare.is_empty() || !self.to_fetch.is_empty()
    }

    fn in_flight_bytes(&self) -> usize {
        self.asked.values().map(|it| it.bytes).sum()
    }

    /// Periods until the next one.
    fn pause_periods(&self) -> u64 {
        let futile = (self.branches / FUTILE_BRANCHES).saturating_sub(self.repaired);
        (PAUSE_PERIODS + futile).min(MAX_PAUSE_PERIODS)
    }
}

impl Engine {
    /// Starts again after a pause, in which heartbeats tell whether hints are coming.
    pub(super) fn restart_anti_entropy(&mut self) {
        self.anti_entropy.comparison = None;
        self.anti_entropy.next_at_ms = self.after_periods(2);
    }

    pub(super) fn drive_anti_entropy(&mut self) {
        let Some(mut comparison) = self
            .anti_entropy
            .comparison
            .take()
            .or_else(|| self.begin_comparison())
        else {
            return;
        };
        if !comparison.asked.is_empty() && self.is_overdue(comparison.deadline_ms) {
            return;
        }
        if comparison.asked.is_empty() && !comparison.has_branches() {
            self.peers.entry(comparison.peer).or_default().is_compared |= comparison.is_conclusive;
            let is_urgent =
                comparison.is_conclusive && self.members().all(|it| self.is_reachable(it));
            let periods = match self.report.ranges_to_take {
                _ if self.refusal.is_some() && self.spares_removals => FULL_PAUSE_PERIODS,
                0 => comparison.pause_periods(),
                _ if is_urgent => 0,
                _ => PAUSE_PERIODS,
            };
            self.anti_entropy.next_at_ms = self.after_periods(periods);
            return self.complete_ranges();
        }
        while comparison.has_branches()
            && self.handoff.allowance > 0
            && comparison.window.has_room(comparison.in_flight_bytes())
        {
            self.ask_peer(&mut comparison);
        }
        self.anti_entropy.comparison = Some(comparison);
    }

    pub(super) fn on_compare(&mut self, from: NodeId, id: u64, mut body: Input<'_>) -> Option<()> {
        let mut answer = Vec::new();
        for branch in body.repeated(|it| Branch::decode(it).filter(|it| it.depth < MAX_DEPTH))? {
            let digests = self.children(branch, from).map(|child| child.0);
            put_varint(
                &mut answer,
                digests
                    .iter()
                    .rfold(0, |mask, it| mask << 1 | u64::from(*it != 0)),
            );
            digests
                .into_iter()
                .filter(|it| *it != 0)
                .for_each(|it| put_fixed(&mut answer, it));
        }
        self.send(from, Message::Digests, id, &answer);
        Some(())
    }

    /// Answers as many branches as fit into a batch.
    pub(super) fn on_fetch(
        &mut self,
        from: NodeId,
        id: u64,
        mut body: Input<'_>,
        marks: &Marks,
    ) -> Option<()> {
        let mut marked = Vec::new();
        let (mut answer, mut branches) = (vec![0; 8], 0u64);
        while !body.is_done() && answer.len() < BATCH_BYTES {
            let branch = Branch::decode(&mut body).filter(|it| it.depth >= self.store.digits)?;
            let mut known = BTreeMap::from_iter(
                Input(body.bytes()?).repeated(|it| self.read_summary(it, marks))?,
            );
            marked.extend(known.keys().filter(|it| marks.has(it)).cloned());
            for entry in branch.entries(&self.store) {
                self.put_difference(
                    &entry.key,
                    &known.remove(&entry.key).unwrap_or_default(),
                    &mut answer,
                );
            }
            branches += 1;
        }
        answer[..8].copy_from_slice(&branches.to_le_bytes());
        self.counters.transfer_bytes += answer.len() as u64;
        let mut own_marks = Vec::new();
        for key in marked {
            self.put_answer_marks(&key, from, marks, &mut own_marks);
        }
        self.send_marked(from, Message::Repair, id, &own_marks, &answer);
        Some(())
    }

    pub(super) fn on_comparison(
        &mut self,
        from: NodeId,
        message: Message,
        id: u64,
        mut body: Input<'_>,
        marks: &Marks,
    ) -> Option<()> {
        let bytes = body.0.len();
        self.handoff.allowance -= bytes as i64;
        let (mut answered, mut repaired, mut is_whole) = (0, 0, true);
        // A repair is welcome even if it is late; otherwise a large key might never get through.
        if message == Message::Repair {
            answered = body.fixed()? as usize;
            (repaired, is_whole) = self.merge_all(Input(body.0), self.refusal.is_some())?;
            self.counters.differences += repaired;
            if is_whole {
                self.note_merged(from, marks);
            }
        }
        let is_answered = |it: &mut Comparison| it.asked.contains_key(&id);
        let Some(mut comparison) = self.anti_entropy.comparison.take_if(is_answered) else {
            return Some(());
        };
        comparison.is_conclusive &= is_whole;
        let in_flight_bytes = comparison.in_flight_bytes();
        let BranchQuestion {
            branches, sent_ms, ..
        } = comparison.asked.remove(&id)?;
        let round_trip = Duration::from_millis(self.now.steady_ms - sent_ms);
        comparison
            .window
            .acknowledge(bytes, in_flight_bytes, round_trip);
        comparison.deadline_ms = self.after_periods(ANSWER_PERIODS);
        comparison.branches += branches.len() as u64;
        comparison.repaired += repaired;
        if message == Message::Repair {
            comparison.branch_bytes = bytes / answered.max(1);
            comparison.to_fetch.extend(branches.get(answered..)?);
        } else {
            for branch in branches {
                self.descend(&mut comparison, branch, &mut body)?;
            }
        }
        self.anti_entropy.comparison = Some(comparison);
        self.drive_anti_entropy();
        Some(())
    }

    /// Verifies the checksums of the next range.
    pub(super) fn scrub(&mut self) {
        self.anti_entropy.scrubbed = (self.anti_entropy.scrubbed + 1) % self.store.ranges.len();
        let entries = self.store.ranges[self.anti_entropy.scrubbed].entries.iter();
        let damaged = entries.filter(|entry| entry.state.versions().any(|it| it.1.is_damaged()));
        for key in damaged.map(|entry| entry.key.clone()).collect::<Vec<_>>() {
            self.discard_damaged(&key);
        }
    }

    /// The disk is left alone, since it probably has the versions intact.
    pub(super) fn discard_damaged(&mut self, key: &Key) -> Vec<Dot> {
        let dots = self
            .store
            .get(key)
            .map(|entry| entry.state.dots_where(&|_, it| it.is_damaged()));
        self.counters.damaged += u64::from(self.discard(key, &|_, it| it.is_damaged()));
        let index = self.store.range_of(key);
        self.store.ranges[index].is_complete = false;
        self.has_lost = Some(true);
        self.update_report();
        self.peers
            .values_mut()
            .for_each(|peer| peer.is_compared = false);
        self.anti_entropy.comparison = None;
        dots.unwrap_or_default()
    }

    fn begin_comparison(&mut self) -> Option<Comparison> {
        let lacks_disk = self.refusal.is_some() && !self.spares_removals || self.is_disk_behind();
        if !self.is_due(self.anti_entropy.next_at_ms) || lacks_disk {
            return None;
        }
        let is_busy = |node| self.report_of(node).is_none_or(|it| it.is_handing_over);
        let latest_ms = self.anti_entropy.next_at_ms + MAX_DELAY_PERIODS * self.options.period_ms;
        if self.reachable_members().any(is_busy) && !self.is_due(latest_ms) {
            return None;
        }
        self.complete_ranges();
        self.anti_entropy.turn += 1;
        let peers: Vec<NodeId> = self
            .reachable_members()
            .filter(|it| *it != self.me())
            .collect();
        Some(Comparison {
            peer: peers[self.anti_entropy.turn.checked_rem(peers.len())?],
            is_conclusive: self.all_peers(|peer| peer.has_handed_over),
            to_compare: vec![Branch::default()],
            to_fetch: Vec::new(),
            branches: 0,
            repaired: 0,
            asked: BTreeMap::new(),
            deadline_ms: 0,
            window: WINDOW,
            branch_bytes: 0,
        })
    }

    /// When all strays have reached some owner and all owners were asked, nothing is missing here.
    fn complete_ranges(&mut self) {
        if self.report.ranges_to_take > 0 && self.all_peers(|peer| peer.is_compared) {
            self.set_complete(true);
            self.record_node();
            self.send_heartbeats();
        }
    }

    fn all_peers(&self, test: fn(&super::membership::Peer) -> bool) -> bool {
        self.members()
            .all(|it| it == self.me() || self.peers.get(&it).is_some_and(test))
    }

    fn ask_peer(&mut self, comparison: &mut Comparison) {
        let (message, waiting) = match comparison.to_fetch.is_empty() {
            true => (Message::Compare, &mut comparison.to_compare),
            false => (Message::Fetch, &mut comparison.to_fetch),
        };
        // An answer ends after a batch, so further branches are left for parallel questions.
        let count = match message {
            Message::Fetch => BATCH_BYTES
                .div_ceil(comparison.branch_bytes.max(1))
                .min(MAX_BRANCHES),
            _ => MAX_BRANCHES,
        };
        let branches = waiting.split_off(waiting.len().saturating_sub(count));
        let (id, mut body, mut known) = (self.new_id(), Vec::new(), Vec::new());
        let (mut large, mut marks) = (Vec::new(), Vec::new());
        for branch in &branches {
            branch.encode(&mut body);
            if message == Message::Fetch {
                known.clear();
                branch
                    .entries(&self.store)
                    .for_each(|it| self.put_summary(&it.key, &mut known));
                put_bytes(&mut body, &known);
                let keys = branch.entries(&self.store).map(|it| &it.key);
                large.extend(keys.filter(|it| self.is_large(it)).cloned());
            }
        }
        for key in large {
            self.put_question_marks(&key, comparison.peer, &mut marks);
        }
        self.send_marked(comparison.peer, message, id, &marks, &body);
        let question = BranchQuestion {
            branches,
            bytes: comparison.branch_bytes.max(BATCH_BYTES),
            sent_ms: self.now.steady_ms,
        };
        comparison.asked.insert(id, question);
        comparison.deadline_ms = self.after_periods(ANSWER_PERIODS);
    }

    /// Notes the children of a branch in which the peer has keys, and another digest.
    fn descend(
        &self,
        comparison: &mut Comparison,
        branch: Branch,
        digests: &mut Input<'_>,
    ) -> Option<()> {
        let present = digests.number()?;
        for (digit, (digest, keys)) in self
            .children(branch, comparison.peer)
            .into_iter()
            .enumerate()
        {
            if present >> digit & 1 == 0 || digests.fixed()? == digest {
                continue;
            }
            let child = branch.child(digit);
            if child.depth == MAX_DEPTH || child.depth >= self.store.digits && keys <= LEAF_KEYS {
                comparison.to_fetch.push(child);
            } else {
                comparison.to_compare.push(child);
            }
        }
        Some(())
    }

    fn children(&self, branch: Branch, peer: NodeId) -> [(u64, usize); 16] {
        branch.children(&self.store, &|range| {
            self.placement.owns(self.me(), range) && self.placement.owns(peer, range)
        })
    }
}
