//! Requests for keys that the group does not serve, on their way to the log.
//!
//! They would have no effect there, but their values would stay on disks that may be in the wrong
//! region. So a member answers those of its own clients without proposing them, and the leader
//! replaces those of other nodes ([`withhold_unserved`]). A group that serves all keys checks
//! nothing.
//!
//! The same goes for requests that a rule forbids ([`LogGuard`]). For these the leader also looks at
//! the batches of members, who may be behind, and refuses them as a whole.

use bailiwick_authority::authority::{Authority, NotServed};
use bailiwick_replication::consensus::Replica;
use bailiwick_replication::{Feature, Level};
use bailiwick_state_machine::commands::CommandError;
use bailiwick_state_machine::withhold::{
    Judge, first_objection, unserved_keys, withhold, withhold_unserved,
};

use crate::group::Shared;
use crate::group::order::member::Member;
use crate::group::order::member::forwarding::Forwarded;
use crate::group::order::member::proposal_batches::ProposalBatch;
use crate::group::order::member::residency::LogGuard;
use crate::group::order::member::room::disk_full;
use crate::proposal::{Item, Proposal};

/// Maximum number of served items that are turned away with an unserved one. Their connection needs
/// further round trips for them.
const BYSTANDERS_MAX: usize = 64;

const FORBIDDEN: &str = "TRYAGAIN A request that was sent with this one would break a rule WITHIN, of \
    which this node has only just learnt. Nothing was done";

impl Member {
    /// Answers the waiting proposals that write keys of other groups.
    pub(crate) fn turn_away_unserved(&mut self) {
        let has_policies = self.shared.has_policies();
        if self.shared.serves_all() && !has_policies {
            return;
        }
        let state = self.shared.state.read();
        let guard =
            has_policies.then(|| LogGuard::new(&self.shared, &state.authority, &self.replica));
        for _ in 0..self.waiting.len() {
            let Some((deadline, mut proposal)) = self.waiting.pop_front() else {
                break;
            };
            let is_logged = |_: &&LogGuard<'_>| !proposal.request.is_read_only();
            let objection = guard
                .as_ref()
                .filter(is_logged)
                .and_then(|it| it.judge_proposal(&proposal));
            match (objection, proposal.request.items.len()) {
                (None, _) if !is_misdirected(&state.authority, &proposal) => {
                    self.waiting.push_back((deadline, proposal));
                    continue;
                }
                (Some(CommandError::NotServed(reason)), 1) => {
                    turn_away(&state.authority, &mut proposal, Some(*reason));
                }
                (Some(error), 1) => proposal.fail(&error),
                _ => turn_away(&state.authority, &mut proposal, None),
            }
            self.answered.push(proposal);
        }
    }

    /// Answers a proposal that cannot be logged if it has a key that is not served: the reason may
    /// not apply to that key's owner. Returns any other proposal.
    pub(crate) fn turn_away_if_unserved(
        &mut self,
        mut proposal: Box<Proposal>,
    ) -> Option<Box<Proposal>> {
        let authority = &self.shared.state.read().authority;
        let is_served = |item| unserved(authority, &proposal, item).is_none();
        if proposal.request.items.iter().all(is_served) {
            return Some(proposal);
        }
        turn_away(authority, &mut proposal, None);
        self.answered.push(proposal);
        None
    }

    /// Whether a proposal is of a node outside the group, and has a key that is not served.
    pub(in crate::group::order::member) fn has_unserved_item(&self, forwarded: &Forwarded) -> bool {
        if !forwarded.head.origin.is_proxied() || self.shared.serves_all() {
            return false;
        }
        let authority = &self.shared.state.read().authority;
        let judge: &Judge<'_> = &|watched, call| {
            let not_served = unserved_keys(authority, watched, call)?;
            Some(CommandError::NotServed(Box::new(not_served)))
        };
        first_objection(&forwarded.proposal, judge).is_some()
    }

    /// Refuses the batches of members that have a request which a rule forbids.
    pub(super) fn refuse_forbidden(&mut self, due: &mut Vec<u64>) {
        if !self.shared.has_policies() {
            return;
        }
        let state = self.shared.state.read();
        let guard = LogGuard::new(&self.shared, &state.authority, &self.replica);
        let is_forbidden = |it: &mut Forwarded| {
            let judge: &Judge<'_> = &|watched, call| guard.judge(watched, call);
            !it.head.origin.is_proxied() && first_objection(&it.proposal, judge).is_some()
        };
        let forwarded = Vec::from_iter(self.forwarded.extract_if(.., is_forbidden));
        let own = Vec::from_iter(due.extract_if(.., |sequence| {
            let mut proposals = self
                .proposal_batches
                .get(*sequence)
                .into_iter()
                .flat_map(|it| &it.proposals);
            proposals.any(|it| guard.judge_proposal(it).is_some())
        }));
        drop(state);
        for forwarded in forwarded {
            self.refuse_forwarded(&forwarded.head, FORBIDDEN);
        }
        // One that was sent to another leader may be in the log, and is answered when that is known.
        let is_certain =
            |sequence, it: &ProposalBatch| it.times_sent == 0 && own.contains(&sequence);
        for batch in self.proposal_batches.take_if(is_certain) {
            self.fail_all(batch.proposals, &CommandError::text(FORBIDDEN));
        }
    }
}

/// What an entry of this level gets in place of another node's proposal, if anything else. With
/// `only_removals`, the disks have no room for other writes.
pub(super) fn substitute(
    shared: &Shared,
    replica: &Replica,
    forwarded: &Forwarded,
    level: Level,
    only_removals: bool,
) -> Option<Vec<u8>> {
    let has_policies = shared.has_policies();
    if shared.serves_all() && !has_policies
        || level.lacks(Feature::PIPELINE_RESUMPTION)
        || !forwarded.head.origin.is_proxied()
    {
        return None;
    }
    let authority = &shared.state.read().authority;
    let served = withhold_unserved(authority, &forwarded.proposal);
    let allowed = has_policies.then(|| {
        let guard = LogGuard::new(shared, authority, replica);
        let proposal = served.as_deref().unwrap_or(&forwarded.proposal);
        withhold(proposal, &|watched, call| guard.judge(watched, call))
    });
    let allowed = allowed.flatten().or(served);
    if !only_removals {
        return allowed;
    }
    let proposal = allowed.as_deref().unwrap_or(&forwarded.proposal);
    let judge: &Judge<'_> = &|_, call| {
        let (command, args) = call?;
        command.may_add(args).then(disk_full)
    };
    withhold(proposal, judge).or(allowed)
}

/// A frozen prefix does not count: its keys are still on these disks.
fn is_misdirected(authority: &Authority, proposal: &Proposal) -> bool {
    let is_gone = |item: &&Item| {
        matches!(
            unserved(authority, proposal, item),
            Some(NotServed::Gone { .. })
        )
    };
    let gone = proposal.request.items.iter().filter(is_gone).count();
    gone > 0
        && proposal.request.items.len() - gone <= BYSTANDERS_MAX
        && !proposal.request.is_read_only()
}

/// Answers every item as not served, the first for this `reason` if there is one. Those that are
/// served name this group, and so come again.
fn turn_away(authority: &Authority, proposal: &mut Proposal, mut reason: Option<NotServed>) {
    for at in 0..proposal.request.items.len() {
        let item = &proposal.request.items[at];
        let reason = reason
            .take()
            .or_else(|| unserved(authority, proposal, item));
        let not_served = reason.unwrap_or(NotServed::Gone {
            prefix: Vec::new(),
            group: Some(authority.group()),
            epoch: 0,
        });
        proposal.answer_unserved(at, not_served);
    }
}

fn unserved(authority: &Authority, proposal: &Proposal, item: &Item) -> Option<NotServed> {
    match item {
        Item::Command {
            request, command, ..
        } => {
            let args = proposal.request.args(*request);
            unserved_keys(authority, &[], [(&**command, args)])
        }
        Item::Transaction(transaction) => {
            let commands: Vec<_> = transaction.commands().collect();
            let commands = commands
                .iter()
                .map(|(command, _, args)| (&**command, *args));
            unserved_keys(authority, &transaction.watched, commands)
        }
        Item::Expire(_) => None,
    }
}
