//! Proposals that wait for the readers of their keys before they are logged ([`Leases`]).
//!
//! An entry is judged by the rules of the applied state. Nothing overlaps an entry that changes the
//! rules or brings a prefix, so these are the rules of the state before it.
//!
//! [`Leases`]: crate::group::Leases

use bailiwick_authority::authority::Authority;
use bailiwick_replication::LogIndex;
use bailiwick_state_machine::state::Origin;
use bailiwick_state_machine::state::readers::Footprint;

use super::super::Member;
use crate::proposal::{Item, Proposal};

/// The proposals that may go into the next entry.
pub(super) struct AdmittedProposals {
    /// Sequences of this node's proposal batches.
    pub(super) own: Vec<u64>,
    /// Number of forwarded proposals, which are the first of those that wait.
    pub(super) forwarded: usize,
    /// All of them, own ones first; empty if none was announced.
    names: Vec<(Origin, u64)>,
}

impl Member {
    /// Announces what has to be, and sets apart what may be logged.
    pub(super) fn admit(&mut self, mut own: Vec<u64>, now: u64) -> AdmittedProposals {
        let state = self.shared.state.read();
        let mut leases = self.shared.readers.leases.lock();
        if !state.authority.policies().has_readers() && !leases.has_announcements() {
            return AdmittedProposals {
                own,
                forwarded: self.forwarded.len(),
                names: Vec::new(),
            };
        }
        let (origin, before) = (self.options.origin, leases.last_announcement());
        own.retain(|&sequence| {
            let footprint = || {
                let proposals = &self.proposal_batches.get(sequence)?.proposals;
                let mut proposals = proposals.iter();
                proposals.find(|it| concerns_readers(&state.authority, it))?;
                Footprint::of_proposal(&state.authority, &self.proposal_batches.encoded(sequence))
            };
            leases.admits((origin, sequence), footprint, now)
        });
        let held = self.forwarded.extract_if(.., |it| {
            let footprint = || Footprint::of_proposal(&state.authority, &it.proposal);
            !leases.admits((it.head.origin, it.head.sequence), footprint, now)
        });
        let mut held = Vec::from_iter(held);
        let names = own.iter().map(|sequence| (origin, *sequence));
        let forwarded = self
            .forwarded
            .iter()
            .map(|it| (it.head.origin, it.head.sequence));
        let admitted = AdmittedProposals {
            names: names.chain(forwarded).collect(),
            own,
            forwarded: self.forwarded.len(),
        };
        self.forwarded.append(&mut held);
        leases.sweep(state.applied);
        if leases.last_announcement() != before {
            self.shared.readers.wake();
        }
        admitted
    }

    /// Notes the entry of the first `count` admitted proposals.
    pub(super) fn note_logged(&self, admitted: &AdmittedProposals, count: usize, entry: LogIndex) {
        if !admitted.names.is_empty() {
            let mut leases = self.shared.readers.leases.lock();
            for name in &admitted.names[..count] {
                leases.note_logged(*name, entry);
            }
        }
    }
}

/// Whether the leader will have to announce a proposal.
pub(crate) fn concerns_readers(authority: &Authority, proposal: &Proposal) -> bool {
    let concerns = |command: &_, args| Footprint::concerns_readers(authority, command, args);
    authority.policies().has_readers()
        && proposal.request.items.iter().any(|item| match item {
            Item::Command {
                request, command, ..
            } => concerns(command, proposal.request.args(*request)),
            Item::Transaction(transaction) => {
                let mut commands = transaction.commands();
                commands.any(|(command, _, args)| concerns(&command, args))
            }
            Item::Expire(_) => false,
        })
}
