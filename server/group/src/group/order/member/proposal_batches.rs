//! Proposals of this node's clients on their way through the log.
//!
//! All proposals that wait at one moment become one *proposal batch*: one proposal in the log, with
//! a sequence of this node. It is sent, as leader or to the leader, until this node applies it;
//! then its clients are answered. However often it is sent, it is applied once (`state::origins`).
//!
//! Invariants: pending sequences are `<= last`. A proposal batch is encoded the same way each time,
//! apart from the floor and withdrawn pops. A pending batch was sent in the present configuration, or
//! never, or is sent again in it before anything else happens to it.

use std::collections::BTreeMap;

use bailiwick_replication::{ConfigurationId, NodeId};
use bailiwick_runtime::rare;
use bailiwick_state_machine::state::{Origin, ProposalWriter};
use bytes::Bytes;

use super::heavy_writes::NS_PER_BYTE;
use super::message::FORWARD;
use crate::group::batch_clients::NotedBatch;
use crate::group::write::encode::encode_items;
use crate::group::write::refusal::Refusals;
use crate::proposal::{Proposal, Withdrawals};

/// One proposal of the log.
pub(super) struct ProposalBatch {
    pub(super) proposals: Vec<Box<Proposal>>,
    pub(super) refusals: Refusals,
    /// Time at which the clients are told that the outcome is unknown.
    pub(super) deadline: u64,
    /// Size of its requests.
    bytes: usize,
    sent: Option<SentBatch>,
    /// Number of times it was sent.
    pub(super) times_sent: u32,
    /// True if it is expected to wait for readers.
    is_announced: bool,
    withdrawals: Withdrawals,
    _noted: Option<NotedBatch>,
}

impl ProposalBatch {
    /// Number of proposals in it.
    pub(super) fn len(&self) -> usize {
        self.proposals.len()
    }

    /// Whether it has proposals, and only deferrable ones.
    pub(super) fn is_deferrable(&self) -> bool {
        !self.proposals.is_empty() && self.proposals.iter().all(|it| it.request.is_deferrable())
    }

    /// The configuration in which it was last sent, unless it may not have arrived.
    pub(super) fn sent_in(&self) -> Option<ConfigurationId> {
        self.sent.map(|sent| sent.to.configuration)
    }
}

/// The leadership to which a proposal batch is sent. Ballot numbers start over in each
/// configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeaderTerm {
    pub(super) leader: NodeId,
    pub(super) configuration: ConfigurationId,
    pub(super) ballot: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct SentBatch {
    to: LeaderTerm,
    at: u64,
    /// Number of times it was sent in this ballot.
    times: u32,
}

/// All pending proposal batches.
pub(super) struct ProposalBatches {
    origin: Origin,
    /// The last sequence that was assigned; 0 before the first.
    pub(super) last: u64,
    /// Time at which the last one was opened.
    pub(super) opened_at: u64,
    pending: BTreeMap<u64, ProposalBatch>,
    /// Time without an answer after which a proposal batch is sent again, in nanoseconds; doubled
    /// each time.
    pub(super) resend_after: u64,
}

/// Maximum number of times that the resend delay is doubled.
const MAX_DOUBLINGS: u32 = 4;

impl ProposalBatches {
    pub(super) fn new(origin: Origin, resend_after: u64) -> Self {
        Self {
            origin,
            last: 0,
            opened_at: 0,
            pending: BTreeMap::new(),
            resend_after,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Number of those that wait for readers, or of the others.
    pub(super) fn count(&self, are_announced: bool) -> usize {
        let pending = self.pending.values();
        pending
            .filter(|it| it.is_announced == are_announced)
            .count()
    }

    pub(super) fn note_announced(&mut self, sequence: u64) {
        self.pending
            .entry(sequence)
            .and_modify(|it| it.is_announced = true);
    }

    /// Total size of the requests in all pending batches, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.pending.values().map(|batch| batch.bytes).sum()
    }

    /// Origin, sequence and floor for a proposal that is sent at most once and has no client to
    /// answer. Whoever uses them has to raise `last`.
    pub(super) fn next_own(&self) -> (Origin, u64, u64) {
        (self.origin, self.last + 1, self.floor_below(self.last + 1))
    }

    /// The floor: all sequences up to this one are finished. It is below `sequence`.
    pub(super) fn floor_below(&self, sequence: u64) -> u64 {
        let first = self.pending.keys().next().copied().unwrap_or(sequence);
        first.min(sequence) - 1
    }

    /// Opens a new proposal batch, not sent yet.
    pub(super) fn open(
        &mut self,
        proposals: Vec<Box<Proposal>>,
        refusals: Refusals,
        deadline: u64,
        noted: Option<NotedBatch>,
    ) -> u64 {
        self.last += 1;
        let sequence = self.last;
        let proposal_batch = ProposalBatch {
            bytes: proposals.iter().map(|it| it.request.bytes()).sum(),
            proposals,
            refusals,
            deadline,
            sent: None,
            times_sent: 0,
            is_announced: false,
            withdrawals: Withdrawals::default(),
            _noted: noted,
        };
        self.pending.insert(sequence, proposal_batch);
        sequence
    }

    /// Removes a proposal batch that has arrived, or is given up.
    pub(super) fn take(&mut self, sequence: u64) -> Option<ProposalBatch> {
        self.pending.remove(&sequence)
    }

    pub(super) fn get(&self, sequence: u64) -> Option<&ProposalBatch> {
        self.pending.get(&sequence)
    }

    /// The batches that have to be sent to this leader now: never sent, sent to another one or
    /// before its present ballot, or unanswered for long.
    pub(super) fn due(&self, post: LeaderTerm, now: u64) -> Vec<u64> {
        let is_due = |proposal_batch: &ProposalBatch| match proposal_batch.sent {
            None => true,
            Some(sent) => {
                let doublings = (sent.times - 1).min(MAX_DOUBLINGS);
                let work_ns = proposal_batch.bytes as u64 * NS_PER_BYTE;
                let wait = (self.resend_after << doublings) + work_ns;
                sent.to != post || now >= sent.at + wait
            }
        };
        let due = self
            .pending
            .iter()
            .filter(|(_, proposal_batch)| is_due(proposal_batch));
        due.map(|(sequence, _)| *sequence).collect()
    }

    pub(super) fn note_sent(&mut self, sequence: u64, to: LeaderTerm, now: u64) {
        if let Some(proposal_batch) = self.pending.get_mut(&sequence) {
            proposal_batch.times_sent += 1;
            if proposal_batch.times_sent > 1 {
                rare::mark("proposal-resent");
            }
            let ballot = |post: LeaderTerm| (post.configuration, post.ballot);
            let before = proposal_batch
                .sent
                .filter(|sent| ballot(sent.to) == ballot(to));
            proposal_batch.sent = Some(SentBatch {
                to,
                at: now,
                times: before.map_or(1, |sent| sent.times + 1),
            });
        }
    }

    /// Notes that batches sent to this node may be lost, because its link was down.
    pub(super) fn forget_sent_to(&mut self, node: NodeId) {
        for proposal_batch in self.pending.values_mut() {
            if proposal_batch
                .sent
                .is_some_and(|sent| sent.to.leader == node)
            {
                proposal_batch.sent = None;
            }
        }
    }

    /// Makes the batches due from which pops were withdrawn.
    pub(super) fn note_withdrawals(&mut self, now: u64) {
        for batch in self.pending.values_mut() {
            if batch.withdrawals.have_grown(&batch.proposals, now) {
                batch.sent = None;
            }
        }
    }

    /// Writes a proposal batch's items.
    pub(super) fn fill(&self, sequence: u64, writer: &mut ProposalWriter<'_>) {
        let proposal_batch = &self.pending[&sequence];
        encode_items(writer, &proposal_batch.proposals, &proposal_batch.refusals);
    }

    /// Encodes a proposal batch on its own.
    pub(super) fn encoded(&self, sequence: u64) -> Bytes {
        self.encoded_behind(&[], sequence)
    }

    /// Encodes it directly as a `Message::Forward`, which saves a copy.
    pub(super) fn forward_message(&self, sequence: u64) -> Bytes {
        self.encoded_behind(&[FORWARD], sequence)
    }

    fn encoded_behind(&self, head: &[u8], sequence: u64) -> Bytes {
        let mut out = Vec::with_capacity(self.pending[&sequence].bytes + 256);
        out.extend_from_slice(head);
        let floor = self.floor_below(sequence);
        let mut writer = ProposalWriter::new(&mut out, self.origin, sequence, floor);
        self.fill(sequence, &mut writer);
        writer.finish();
        out.into()
    }

    /// Takes all pending batches, by sequence.
    pub(super) fn take_all(&mut self) -> BTreeMap<u64, ProposalBatch> {
        std::mem::take(&mut self.pending)
    }

    /// Takes the proposal batches for which `is_over` holds.
    pub(super) fn take_if(
        &mut self,
        is_over: impl Fn(u64, &ProposalBatch) -> bool,
    ) -> Vec<ProposalBatch> {
        let over = self
            .pending
            .iter()
            .filter(|(sequence, proposal_batch)| is_over(**sequence, proposal_batch))
            .map(|(sequence, _)| *sequence);
        let over: Vec<u64> = over.collect();
        let proposal_batches = over
            .iter()
            .filter_map(|sequence| self.pending.remove(sequence));
        proposal_batches.collect()
    }
}
