//! Delivering what other nodes are known to lack: hints and strays.
//!
//! A hint is only the name of a key that an owner has missed. The data is in this node's own copy,
//! so a hint that is lost merely leaves the work to anti-entropy. A stray may be the only copy, and
//! is dropped when its owners have confirmed its present state.
//!
//! A hint for a small key is delivered as the whole key. For a large one, the owner is first asked
//! what it has, and then gets only the difference.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bailiwick_runtime::SendWindow;

use super::differences::Summary;
use super::{BATCH_BYTES, Engine, WINDOW, take_where};
use crate::config::{Config, NodeId};
use crate::injected_bug::Bug;
use crate::key::Key;
use crate::placement::Placement;
use crate::status::Queue;
use crate::wire::Message;

/// Most hints for one node.
const MAX_HINTS: usize = 1 << 20;
/// Most unconfirmed batches for one node, however small they are.
const MAX_TRANSFERS: usize = 128;
/// Periods without a confirmation after which batches are sent again.
const SILENT_PERIODS: u64 = 25;
/// Most questions about large keys in one batch.
const MAX_QUESTIONS: usize = 16;

#[derive(Default)]
pub(super) struct Handoff {
    hints: BTreeMap<NodeId, BTreeSet<Key>>,
    /// For each node, its answers about large keys. They are served before further hints.
    summaries: BTreeMap<NodeId, Vec<(Key, Summary)>>,
    /// For each node, ranges with strays that it may lack.
    ranges: BTreeMap<NodeId, Vec<usize>>,
    transfers: BTreeMap<u64, Transfer>,
    windows: BTreeMap<NodeId, SendWindow>,
    /// Bytes that the throttle still allows in this period.
    pub allowance: i64,
    pub busy_until_ms: u64,
    /// The position of the journal when the last stray was dropped.
    pub dropped_at: u64,
}

impl Handoff {
    pub(super) fn add_hint(&mut self, node: NodeId, key: Key) {
        let hints = self.hints.entry(node).or_default();
        if hints.len() < MAX_HINTS {
            hints.insert(key);
        }
    }

    pub(super) fn has_hint(&self, node: NodeId, key: &Key) -> bool {
        self.hints.get(&node).is_some_and(|it| it.contains(key))
    }

    pub(super) fn is_transfer(&self, id: u64) -> bool {
        self.transfers.contains_key(&id)
    }

    /// Takes the answer to a question of a transfer.
    pub(super) fn add_summary(&mut self, id: u64, key: Key, summary: Summary) {
        if let Some(transfer) = self.transfers.get_mut(&id)
            && let Some(at) = transfer.hints.iter().position(|it| *it == key)
        {
            transfer.hints.swap_remove(at);
            let summaries = self.summaries.entry(transfer.to).or_default();
            summaries.push((key, summary));
        }
    }

    /// The longest of the queues that there are for each node.
    pub(super) fn queues(&self) -> [Queue; 3] {
        let queue = |name, len: Option<usize>, limit: usize| Queue {
            name,
            len: len.unwrap_or(0) as u64,
            limit: limit as u64,
        };
        let transfers = self.transfers.values().map(|it| self.transfers_to(it.to));
        [
            queue(
                "hints",
                self.hints.values().map(BTreeSet::len).max(),
                MAX_HINTS,
            ),
            queue("transfers", transfers.max(), MAX_TRANSFERS),
            queue(
                "summaries",
                self.summaries.values().map(Vec::len).max(),
                MAX_TRANSFERS * MAX_QUESTIONS,
            ),
        ]
    }

    pub(super) fn hints_waiting(&self) -> u64 {
        let sent = self.transfers.values().map(|it| it.hints.len());
        self.hints
            .values()
            .map(BTreeSet::len)
            .chain(self.summaries.values().map(Vec::len))
            .chain(sent)
            .sum::<usize>() as u64
    }

    fn has_work_for(&self, node: NodeId) -> bool {
        self.hints.get(&node).is_some_and(|it| !it.is_empty())
            || self.summaries.get(&node).is_some_and(|it| !it.is_empty())
            || self.ranges.get(&node).is_some_and(|it| !it.is_empty())
    }

    fn has_room_for(&self, node: NodeId) -> bool {
        let window = self.windows.get(&node).unwrap_or(&WINDOW);
        window.has_room(self.bytes_to(node)) && self.transfers_to(node) < MAX_TRANSFERS
    }

    fn bytes_to(&self, node: NodeId) -> usize {
        let transfers = self.transfers.values().filter(|it| it.to == node);
        transfers.map(|it| it.bytes).sum()
    }

    fn transfers_to(&self, node: NodeId) -> usize {
        self.transfers.values().filter(|it| it.to == node).count()
    }
}

struct Transfer {
    to: NodeId,
    hints: Vec<Key>,
    /// With the digests that they had.
    strays: Vec<(Key, u64)>,
    bytes: usize,
    sent_ms: u64,
    deadline_ms: u64,
}

impl Engine {
    /// Whether every write stays on W disks if former owners hand over to the new owners only.
    /// Two of its copies become one if a new owner has confirmed it too, as a stand-in or in an
    /// earlier placement, or succeeds two nodes.
    pub(super) fn heirs_suffice(&self, next: &Config) -> bool {
        let both = [&self.config, next];
        both.iter().all(|it| it.write == 1)
            || both.iter().all(|it| it.is_strict())
                && next.epoch == self.config.epoch + 1
                && next.copies >= self.config.copies
                && self.is_settled()
    }

    /// After a change of the placement. If `heirs_suffice`, a former owner sends its copy only to
    /// the new owners: they take its place in the quorums with it, and the others have their own.
    pub(super) fn plan_handoff(&mut self, before: &Placement, heirs_suffice: bool) {
        self.abandon_transfers(None);
        self.handoff.hints.retain(|node, _| self.config.has(*node));
        self.handoff.ranges.clear();
        let me = self.me();
        for (index, range) in self.store.ranges.iter_mut().enumerate() {
            let (old, new) = (before.owners(index), self.placement.owners(index));
            if !new.contains(&me) && old != new {
                let has_heir = old.contains(&me) && new.iter().any(|it| !old.contains(it));
                let staying = mask(new, |it| heirs_suffice && has_heir && old.contains(&it));
                range.offered = staying;
                range
                    .entries
                    .iter_mut()
                    .for_each(|entry| entry.delivered = staying);
            }
        }
    }

    /// Once a period: renews the allowance, and looks for strays.
    pub(super) fn review_handoff(&mut self) {
        let bytes = self
            .options
            .transfer_bytes_per_second
            .saturating_mul(self.options.period_ms)
            / 1000;
        self.handoff.allowance = self.handoff.allowance.min(0) + bytes.max(1) as i64;
        while let Some(late) = self
            .handoff
            .transfers
            .values()
            .find(|it| self.is_overdue(it.deadline_ms))
        {
            self.abandon_transfers(Some(late.to));
        }
        self.handoff.ranges.clear();
        for (index, range) in self.store.ranges.iter().enumerate() {
            if range.is_complete || range.digest == 0 || self.placement.owns(self.me(), index) {
                continue;
            }
            for (rank, owner) in self.placement.owners(index).iter().enumerate() {
                if range.offered >> rank & 1 == 0 {
                    self.handoff.ranges.entry(*owner).or_default().push(index);
                }
            }
        }
        self.hand_over();
    }

    pub(super) fn hand_over(&mut self) {
        for index in 0..self.config.members.len() {
            let to = self.config.members[index].id;
            while self.handoff.has_work_for(to)
                && self.is_writable(to)
                && self.report_of(to).is_some()
            {
                self.handoff.busy_until_ms = self.after_periods(2);
                if self.handoff.allowance <= 0 || !self.handoff.has_room_for(to) {
                    break;
                }
                self.send_transfer(to);
            }
        }
    }

    /// Takes back the unconfirmed batches for one node, or for all.
    pub(super) fn abandon_transfers(&mut self, node: Option<NodeId>) {
        self.handoff
            .windows
            .retain(|to, _| node.is_some_and(|node| *to != node));
        for (to, summaries) in std::mem::take(&mut self.handoff.summaries) {
            if node.is_none_or(|node| to == node) {
                summaries
                    .into_iter()
                    .for_each(|it| self.handoff.add_hint(to, it.0));
            } else {
                self.handoff.summaries.insert(to, summaries);
            }
        }
        for transfer in take_where(&mut self.handoff.transfers, |it| {
            node.is_none_or(|node| it.to == node)
        }) {
            transfer
                .hints
                .into_iter()
                .for_each(|key| self.handoff.add_hint(transfer.to, key));
            for (key, _) in transfer.strays {
                let index = self.store.range_of(&key);
                self.store.ranges[index].offered = 0;
            }
        }
    }

    pub(super) fn on_transfer_stored(&mut self, id: u64) {
        let Some(transfer) = self.handoff.transfers.remove(&id) else {
            return;
        };
        self.note_progress(id, &transfer);
        self.counters.hints_delivered += transfer.hints.len() as u64;
        for (key, digest) in transfer.strays {
            let owners = self.owners_of(&key);
            let (bit, all) = (mask(owners, |it| it == transfer.to), mask(owners, |_| true));
            let index = self.store.range_of(&key);
            // A waiting read has merged its copies into this one.
            if self.reads.has(&key) {
                self.store.ranges[index].offered = 0;
                continue;
            }
            let mut is_delivered = false;
            self.store.update(&key, |entry| {
                entry.delivered |= if entry.digest == digest { bit } else { 0 };
                is_delivered = entry.delivered == all;
            });
            if is_delivered {
                self.store.remove(&key);
                self.record_replacement(&key);
                self.handoff.dropped_at = self.journal.position;
                self.counters.keys_handed_over += 1;
            }
        }
        self.hand_over();
    }

    /// Adapts the window to a confirmed batch, and gives those that were queued behind it more time.
    fn note_progress(&mut self, id: u64, confirmed: &Transfer) {
        let in_flight_bytes = self.handoff.bytes_to(confirmed.to) + confirmed.bytes;
        let round_trip = Duration::from_millis(self.now.steady_ms - confirmed.sent_ms);
        let window = self.handoff.windows.entry(confirmed.to).or_insert(WINDOW);
        window.acknowledge(confirmed.bytes, in_flight_bytes, round_trip);
        let deadline_ms = self.after_periods(SILENT_PERIODS);
        for (_, later) in self.handoff.transfers.range_mut(id..) {
            if later.to == confirmed.to {
                later.deadline_ms = later.deadline_ms.max(deadline_ms);
            }
        }
    }

    fn send_transfer(&mut self, to: NodeId) {
        let (limit, mut body) = (BATCH_BYTES.min(self.handoff.allowance as usize), Vec::new());
        let mut transfer = Transfer {
            to,
            hints: Vec::new(),
            strays: Vec::new(),
            bytes: 0,
            sent_ms: self.now.steady_ms,
            deadline_ms: self.after_periods(SILENT_PERIODS),
        };
        let id = self.new_id();
        let has_asked = self.put_hints(id, &mut transfer, limit, &mut body);
        while body.len() < limit
            && let Some(index) = self.handoff.ranges.get_mut(&to).and_then(Vec::pop)
        {
            let (bit, range) = (
                mask(self.placement.owners(index), |it| it == to),
                &mut self.store.ranges[index],
            );
            range.offered |= bit;
            for entry in range.entries.iter().filter(|it| it.delivered & bit == 0) {
                entry.encode(&mut body);
                transfer.strays.push((entry.key.clone(), entry.digest));
            }
        }
        if body.is_empty() && !has_asked {
            return;
        }
        // A large key needs time: a millisecond for each KiB beyond a batch.
        transfer.deadline_ms += body.len().saturating_sub(BATCH_BYTES) as u64 >> 10;
        // The answers to questions can bring versions, too.
        transfer.bytes = body.len().max(if has_asked { BATCH_BYTES / 2 } else { 0 });
        self.handoff.allowance -= body.len() as i64;
        self.counters.transfer_bytes += body.len() as u64;
        self.send(to, Message::Transfer, id, &body);
        self.handoff.transfers.insert(id, transfer);
        if Bug::DroppedBeforeHandedOver.is_on() {
            self.send(self.me(), Message::Stored, id, &[]);
        }
    }

    /// Fills a batch with hints, and asks about large keys. Returns whether it has asked. The
    /// answers come before the confirmation of the batch, or else are left to anti-entropy.
    fn put_hints(
        &mut self,
        id: u64,
        transfer: &mut Transfer,
        limit: usize,
        body: &mut Vec<u8>,
    ) -> bool {
        let (to, mut questions) = (transfer.to, 0);
        while body.len() < limit
            && let Some((key, summary)) = self.handoff.summaries.get_mut(&to).and_then(Vec::pop)
        {
            self.put_difference(&key, &summary, body);
            transfer.hints.push(key);
        }
        while body.len() < limit
            && questions < MAX_QUESTIONS
            && let Some(key) = self
                .handoff
                .hints
                .get_mut(&to)
                .and_then(BTreeSet::pop_first)
        {
            let Some(entry) = self
                .store
                .get(&key)
                .filter(|_| self.owners_of(&key).contains(&to))
            else {
                continue;
            };
            if self.is_large(&key) {
                self.send_read(to, id, &key, false);
                questions += 1;
            } else {
                entry.encode(body);
            }
            transfer.hints.push(key);
        }
        questions > 0
    }
}

/// One bit for each owner that passes the test.
fn mask(owners: &[NodeId], test: impl Fn(NodeId) -> bool) -> u64 {
    owners
        .iter()
        .rfold(0, |mask, owner| mask << 1 | u64::from(test(*owner)))
}
