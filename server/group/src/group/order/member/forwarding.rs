//! The path of clients' requests to the leader: waiting requests become proposal batches, which are
//! sent and resent. The leader, or a node that is about to lead, keeps what others have sent.

use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::link::Class;
use bailiwick_replication::{ConfigurationId, NodeId};
use bailiwick_state_machine::state::{
    PROPOSAL_HEAD_BYTES, PROXIED, ProposalHead, decode_proposal_head,
};
use bytes::Bytes;

use super::Member;
use super::cold_values::ValueFetch;
use super::in_flight::GAPS;
use super::leading::announcing::concerns_readers;
use super::proposal_batches::{LeaderTerm, ProposalBatch};
use crate::group::batch_clients::{BatchName, NotedBatch};
use crate::group::write::encode::logged_requests;
use crate::group::write::refusal::Refusals;
use crate::proposal::{Item, Proposal, has_more_blanks};
use crate::trace::TraceNotice;
use bailiwick_state_machine::commands::Returns;

/// Size of the requests in all pending proposal batches, beyond which further ones wait. It bounds
/// what this node adds to an entry, and to the leader's inbox.
const PENDING_BYTES: usize = 8 << 20;
/// Maximum number of proposal batches under way at once.
const MAX_PROPOSAL_BATCHES: usize = 4;
/// The same if a majority is far. A follower's batch takes two round trips, and one leaves with
/// each gap.
const MAX_FAR_PROPOSAL_BATCHES: usize = 4 * GAPS as usize;

/// The same for batches that wait for readers.
const MAX_ANNOUNCED_BATCHES: usize = 1024;

/// An encoded proposal of another node.
pub(super) struct Forwarded {
    /// The configuration in which it was sent.
    pub(super) configuration: ConfigurationId,
    pub(super) head: ProposalHead,
    pub(super) proposal: Bytes,
    /// True if it was examined, and every replica can run it.
    pub(super) is_fit: bool,
    /// Its values on disk, once they were looked for.
    pub(super) fetch: Option<Box<ValueFetch>>,
    /// Time since which it waits for the disk.
    pub(super) held_since: Option<u64>,
}

impl Member {
    /// Takes forwarded proposals. Only a leader, or a node that is about to lead, keeps them; any
    /// other drops them, as they will be sent again.
    pub(super) fn take_forwarded(
        &mut self,
        from: NodeId,
        configuration: ConfigurationId,
        proposal: Bytes,
    ) -> Result<(), String> {
        let head = decode_proposal_head(&proposal).map_err(|error| error.to_string())?;
        let bytes = PROPOSAL_HEAD_BYTES + head.items_bytes as usize;
        let is_own = u64::from(head.origin.node) == from.0;
        if !is_own && head.origin.node & PROXIED == 0 || proposal.len() != bytes {
            return Err(format!(
                "node {from} forwarded something other than its own proposal"
            ));
        }
        let leads = self.replica.leader() == Some(self.replica.member().node);
        let is_known = |known: &Forwarded| {
            (known.head.origin, known.head.sequence) == (head.origin, head.sequence)
        };
        self.forwarded.retain(|known| {
            let known_items = &known.proposal[PROPOSAL_HEAD_BYTES..];
            !is_known(known) || !has_more_blanks(&proposal[PROPOSAL_HEAD_BYTES..], known_items)
        });
        if leads && !self.forwarded.iter().any(is_known) {
            self.forwarded.push(Forwarded {
                configuration,
                head,
                proposal,
                is_fit: false,
                fetch: None,
                held_since: None,
            });
            // The sender's clients are answered when it learns that this is decided.
            self.replica.hurry(from);
        }
        Ok(())
    }

    /// Sends proposal batches to the leader.
    pub(super) fn forward(&mut self, now: u64) {
        let own = self.replica.member().node;
        let leader = self.replica.leader();
        let is_linked = leader.is_some_and(|leader| self.peers.contains_key(&leader));
        self.refuse_as_follower(is_linked && !self.replica.is_idle(), now);
        if leader == Some(own) {
            return;
        }
        self.turn_away_forwarded(leader);
        let Some(leader) = leader else {
            return;
        };
        if !self.peers.contains_key(&leader) || !self.replica.is_member() {
            return;
        }
        let gap_ns = self.replica.far_round_trip_ns().unwrap_or(0) / GAPS;
        let gap_ends_at = self.proposal_batches.opened_at + gap_ns;
        if now < gap_ends_at {
            self.gap_ends_at = Some(gap_ends_at);
        } else {
            self.form_batches(now);
        }
        let post = self.post(leader, self.replica.ballot());
        self.proposal_batches.note_withdrawals(now);
        for sequence in self.proposal_batches.due(post, self.timeout_clock(now)) {
            let message = self.proposal_batches.forward_message(sequence);
            self.replica.send(leader, Class::Ordered, message);
            self.proposal_batches.note_sent(sequence, post, now);
            if injected_bug::is_on(InjectedBug::AnsweredBeforeApplied) {
                self.answer_early(sequence);
            }
        }
    }

    /// Identifies a leadership in the present configuration.
    pub(super) fn post(&self, leader: NodeId, ballot: u32) -> LeaderTerm {
        LeaderTerm {
            leader,
            configuration: self.replica.configuration_id(),
            ballot,
        }
    }

    /// The effect of a bug that a test injects.
    fn answer_early(&mut self, sequence: u64) {
        let is_meant = |of, proposal_batch: &ProposalBatch| {
            of == sequence && only_sets(&proposal_batch.proposals)
        };
        for mut proposal_batch in self.proposal_batches.take_if(is_meant) {
            say_done(&mut proposal_batch.proposals);
            self.answered.append(&mut proposal_batch.proposals);
        }
    }

    /// Notes the clients of the next proposal batch.
    fn note_clients(&self, proposals: &[Box<Proposal>], refusals: &Refusals) -> Option<NotedBatch> {
        let (clients, origin) = (&self.shared.profiler()?.clients, self.options.origin);
        let name = BatchName {
            group: self.options.group,
            reads: false,
            origin: (origin.node, origin.incarnation),
            sequence: self.proposal_batches.last + 1,
        };
        let shares = proposals
            .iter()
            .map(|it| (it.request.client, logged_requests(it, refusals)));
        Some(clients.note(name, shares.collect()))
    }

    /// Packs waiting requests into proposal batches, and sets reads apart.
    pub(super) fn form_batches(&mut self, now: u64) {
        self.set_reads_apart(now);
        // The leader refuses a whole batch for a command that a member does not know, so such a
        // proposal gets a batch of its own.
        let level = self.shared.state().level;
        let is_new = |it: &Proposal| level.is_outdated() && it.request.level() > level;
        let max_batches = match self.replica.far_round_trip_ns() {
            Some(_) => MAX_FAR_PROPOSAL_BATCHES,
            None => MAX_PROPOSAL_BATCHES,
        };
        // Proposals that wait for readers are kept apart, too, so that they hold up no others.
        let shared = self.shared.clone();
        let has_readers = shared.state().authority.policies().has_readers();
        let is_announced =
            |it: &Proposal| has_readers && concerns_readers(&shared.state().authority, it);
        while let Some((_, first)) = self.waiting.front() {
            let are_announced = is_announced(first);
            let max_batches = if are_announced {
                MAX_ANNOUNCED_BATCHES
            } else {
                max_batches
            };
            if self.proposal_batches.count(are_announced) >= max_batches {
                return;
            }
            let mut bytes = self.proposal_batches.bytes();
            if bytes >= PENDING_BYTES {
                return;
            }
            let mut proposals: Vec<Box<Proposal>> = Vec::new();
            let mut deadline = u64::MAX;
            while bytes < PENDING_BYTES
                && let Some((_, next)) = self.waiting.front()
                && proposals.last().is_none_or(|last| {
                    !is_new(last) && !is_new(next) && is_announced(next) == are_announced
                })
                && let Some((until, proposal)) = self.waiting.pop_front()
            {
                bytes += proposal.request.bytes();
                deadline = deadline.min(until);
                proposals.push(proposal);
            }
            let mut refusals = self.refusals();
            if refusals.growth {
                refusals.shortage = self.shared.shortage();
            }
            self.add_disk_refusals(&mut refusals);
            let traces: Vec<_> = proposals.iter().filter_map(|it| it.request.trace).collect();
            let noted = self.note_clients(&proposals, &refusals);
            let sequence = self
                .proposal_batches
                .open(proposals, refusals, deadline, noted);
            self.proposal_batches.opened_at = now;
            if are_announced {
                self.proposal_batches.note_announced(sequence);
            }
            self.traced
                .extend(traces.into_iter().map(|parent| TraceNotice {
                    group: self.options.group,
                    reads: false,
                    origin: self.options.origin,
                    sequence,
                    parent,
                }));
        }
    }
}

/// Whether the proposals hold nothing but writes that are answered with OK.
fn only_sets(proposals: &[Box<Proposal>]) -> bool {
    let only_sets = |proposal: &Proposal, item: &Item| match item {
        Item::Command {
            request, command, ..
        } => {
            let args = proposal.request.args(*request);
            command.returns == Returns::StringIfGet && args.len() == 3
        }
        _ => false,
    };
    let mut proposals = proposals.iter();
    proposals.all(|proposal| {
        proposal
            .request
            .items
            .iter()
            .all(|item| only_sets(proposal, item))
    })
}

/// Answers all of them with OK.
fn say_done(proposals: &mut [Box<Proposal>]) {
    for proposal in proposals {
        for _ in &proposal.request.items {
            proposal.outcome.replies.extend_from_slice(b"+OK\r\n");
        }
        proposal.outcome.answered = proposal.request.items.len();
    }
}
