//! Two-phase commit, and the snapshot that shares its plan.
//!
//! A request is divided among the groups of its keys (`plan`). One of them is the *decider*, the
//! others are *participants*. An attempt that writes locks its keys in the participants, and is
//! committed by one entry of the decider's log (`commit`). One that only reads takes no locks
//! (`snapshot`). The `coordinator` makes attempts until one succeeds, and keeps `learning` from those
//! that do not. Large values stay in their groups if the commands on them can be predicted
//! (`predicting`, `rehearsing`).
//!
//! A transaction has the items of any number of proposals. If these are several, it is a *batch*, which
//! returns an item that would make the others wait or fail (`cutting`).

mod answer;
mod attempt;
mod commit;
mod coordinator;
mod cutting;
mod extra_time;
mod item_names;
mod key_table;
mod learning;
mod lost_groups;
mod plan;
mod predicting;
mod rehearsing;
mod residency;
mod rivals;
mod shortage;
mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use bailiwick_authority::transactions::Key;
use bailiwick_frame::Encoder;
use bailiwick_group::proposal::{Proposal, Unserved};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::CommandError;

pub use attempt::{reservation, withdrawal};
pub use commit::Releases;

use crate::access::GroupAccess;
use coordinator::{Coordinator, Ending};

/// How a transaction begins.
#[derive(Default)]
pub struct Start {
    /// A key that it was found to use without naming it. It is empty if a script has met a listing.
    pub met: Option<Vec<u8>>,
    /// True if it only reads, and is to be left unanswered rather than take locks.
    pub is_snapshot: bool,
}

/// What a transaction has taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Effort {
    pub attempts: u32,
    /// Attempts that have met another transaction or a write.
    pub conflicts: u32,
    /// Attempts and rehearsals that have met keys that were not named.
    pub discoveries: u32,
    pub rehearsals: u32,
    /// Attempts whose rehearsal was wrong.
    pub mismatches: u32,
    /// Attempts that have not found keys where they were expected.
    pub detours: u32,
    /// True if the last attempt was made without the log.
    pub is_snapshot: bool,
    /// True if it has ended with an error of its own; one of a step does not count.
    pub has_failed: bool,
}

/// What is left when the clients have their replies.
pub struct Conclusion<S> {
    pub effort: Effort,
    pub releases: Option<Releases<S>>,
    /// The keys that it has used without naming them.
    pub found: BTreeSet<Key>,
    /// The keys at which it has met conflicts.
    pub conflicts: BTreeSet<Key>,
    /// The groups that have kept a batch waiting.
    pub silent: Vec<GroupId>,
    /// The time that this node's replicas have taken for its parts.
    pub run_nanos: u64,
}

impl Effort {
    /// Adds what the same request has taken on an earlier path.
    pub(crate) fn add_earlier(&mut self, earlier: Self) {
        self.attempts += earlier.attempts;
        self.conflicts += earlier.conflicts;
        self.discoveries += earlier.discoveries;
        self.rehearsals += earlier.rehearsals;
        self.mismatches += earlier.mismatches;
        self.detours += earlier.detours;
    }
}

/// Runs the items of these proposals as one transaction, in which none blocks. Appends the confirmations
/// and replies for the first `outcome.answered` items of each; the others have had no effect.
///
/// Several items have to [fit](crate::fit()), and have one class, protocol and author. A single one is
/// always answered, unless its snapshots fail.
pub async fn run<G: GroupAccess>(
    groups: &G,
    proposals: &mut [Box<Proposal>],
    start: Start,
) -> Conclusion<G::Sent> {
    let halves = proposals.iter_mut().map(|it| {
        it.outcome.begin_script_reads(&it.request);
        (&it.request, &mut it.outcome)
    });
    let (requests, mut outcomes): (Vec<_>, Vec<_>) = halves.unzip();
    let mut coordinator = Coordinator::new(groups, requests, start);
    let ended = coordinator.run(&mut outcomes).await;
    coordinator.withdraw();
    let mut conclusion = Conclusion {
        effort: coordinator.effort,
        releases: None,
        found: coordinator.findings.keys,
        conflicts: coordinator.findings.conflicts,
        silent: coordinator.cuts.silent,
        run_nanos: coordinator.run_nanos.get(),
    };
    let ending = match ended {
        Ok(releases) => {
            conclusion.releases = releases;
            None
        }
        Err(Ending::Failed(error) | Ending::Uncertain(error)) if coordinator.has_flushed.get() => {
            let text = format!("{error}. But open prefixes may have been flushed");
            Some(Ending::Failed(CommandError::composed(text)))
        }
        Err(uncertain @ Ending::Uncertain(_)) => Some(uncertain),
        // Each item is to meet its wait or error alone.
        Err(_) if coordinator.request.is_batch => Some(Ending::Returned),
        Err(ending) => Some(ending),
    };
    conclusion.effort.has_failed = matches!(ending, Some(Ending::Failed(_) | Ending::Uncertain(_)));
    for (limit, proposal) in coordinator.cuts.limits.into_iter().zip(proposals) {
        proposal.outcome.answered = match &ending {
            Some(ending) if limit > 0 => ending.answer(proposal, limit),
            _ => limit,
        };
        if proposal.outcome.answered == 0 {
            proposal.outcome.involved.clear();
        }
    }
    conclusion
}

impl Ending {
    /// Answers the first items of a proposal, up to a limit, and returns their number.
    fn answer(&self, proposal: &mut Proposal, limit: usize) -> usize {
        let (request, outcome) = (&mut proposal.request, &mut proposal.outcome);
        let start = outcome.replies.len();
        match self {
            Self::Returned => return 0,
            Self::Changed => {
                request.items[0].confirm(&mut outcome.replies);
                Encoder::new(&mut outcome.replies, request.protocol).null_array();
                outcome.is_discarded = true;
            }
            Self::Asks(not_served) => {
                Encoder::new(&mut outcome.replies, request.protocol).error(&not_served.to_string());
                outcome.unserved.push(Unserved {
                    item: 0,
                    reply: start..outcome.replies.len(),
                    not_served: not_served.clone(),
                });
            }
            Self::Failed(error) | Self::Uncertain(error) => {
                let returned = request.items.split_off(limit);
                proposal.fail(error);
                proposal.request.items.extend(returned);
                proposal.outcome.is_uncertain |= matches!(self, Self::Uncertain(_));
            }
        }
        limit
    }
}
