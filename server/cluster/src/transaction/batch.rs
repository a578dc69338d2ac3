//! Runs the items of several proposals as one transaction.
//!
//! A batch answers a prefix of each proposal. An item that would make the others wait or fail is *cut*:
//! it is returned to its connection with all that follow it there, and meets its wait or error alone.
//!
//! *Invariant: a returned item has had no effect.* So nothing is cut or tried again once the decider
//! may have committed.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::authority::NotServed;
use bailiwick_group::proposal::{Proposal, ProposalOutcome, ProposalRequest};
use bailiwick_keyspace::slot_range::covers;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::CommandError;

use super::attempt::Setback;
use super::commit::Releases;
use super::coordinator::{AttemptEnd, Conclusion, Coordinator, Effort, PlanOutline};
use super::fit::fit;
use super::predicting::Predictor;
use super::request::{ItemSpan, RequestStep, TransactionRequest};
use super::silence::{NEAR_SILENCE, finish_within};
use super::{Distance, GroupAccess};

/// Number of attempts after which all items are returned. The first conflicts do not count.
const MAX_ATTEMPTS: u32 = 16;
/// Number of consecutive conflicts on a key at which its items are cut.
const MAX_CONFLICTS: u32 = 3;
/// The same for a hot key. The batch has to outlast all transactions that are ahead of it, or its items
/// would compete with them one by one. An overdue lock excludes its key instead of conflicting.
const MAX_HOT_CONFLICTS: u32 = 64;

/// What is left when the clients of a batch have their replies.
pub struct BatchConclusion<S> {
    pub conclusion: Conclusion<S>,
    /// The groups that have not answered in time.
    pub silent: Vec<GroupId>,
    /// The decider's time, divided by the number of scripts; 0 if it is unknown.
    pub script_nanos: u64,
}

/// The number of each proposal's items that are still in a batch.
struct ItemLimits(Vec<usize>);

struct BatchRun<'a, G> {
    coordinator: Coordinator<'a, G>,
    proposals: Vec<&'a ProposalRequest>,
    limits: ItemLimits,
    /// The keys of the last attempt's conflicts, each with the number of consecutive ones.
    conflicts: BTreeMap<Box<[u8]>, u32>,
    silent: Vec<GroupId>,
    script_nanos: u64,
}

/// Runs proposals that [fit](super::fit()) as a whole, and have one class, protocol and author. Appends
/// the confirmations and replies for the first `outcome.answered` items of each; the others had no effect.
pub async fn run_batch<G: GroupAccess>(
    groups: &G,
    proposals: &mut [Box<Proposal>],
) -> BatchConclusion<G::Sent> {
    let halves = proposals
        .iter_mut()
        .map(|it| (&it.request, &mut it.outcome));
    let (requests, mut outcomes): (Vec<&ProposalRequest>, Vec<&mut ProposalOutcome>) =
        halves.unzip();
    let limits = ItemLimits(requests.iter().map(|it| it.items.len()).collect());
    let mut batch = BatchRun {
        coordinator: Coordinator::new(groups, TransactionRequest::of_batch(&requests, &limits.0)),
        proposals: requests,
        limits,
        conflicts: BTreeMap::new(),
        silent: Vec::new(),
        script_nanos: 0,
    };
    batch.coordinator.priority = Some(groups.line_up(&[]).await);
    let ended = batch.run(&mut outcomes).await;
    let BatchRun {
        coordinator,
        limits,
        silent,
        script_nanos,
        ..
    } = batch;
    let mut conclusion = coordinator.conclude();
    for (proposal, limit) in proposals.iter_mut().zip(limits.0) {
        if limit == 0 {
            proposal.outcome.involved.clear();
        } else if let Err(error) = &ended {
            let returned = proposal.request.items.split_off(limit);
            proposal.outcome.answered = 0;
            proposal.fail(error);
            proposal.outcome.is_uncertain = true;
            proposal.request.items.extend(returned);
        }
        proposal.outcome.answered = limit;
    }
    conclusion.effort.has_failed = ended.is_err();
    conclusion.releases = ended.ok().flatten();
    BatchConclusion {
        conclusion,
        silent,
        script_nanos,
    }
}

impl ItemLimits {
    fn cut(&mut self, span: &ItemSpan<'_>) {
        let limit = &mut self.0[span.proposal];
        *limit = span.position.min(*limit);
    }

    fn total(&self) -> usize {
        self.0.iter().sum()
    }
}

impl<'a, G: GroupAccess> BatchRun<'a, G> {
    /// Makes attempts until the remaining items are answered, or none remains. Fails if the decision is
    /// unknown.
    async fn run(
        &mut self,
        outcomes: &mut [&mut ProposalOutcome],
    ) -> Result<Option<Releases<G::Sent>>, CommandError> {
        let may_go_on =
            |it: Effort| it.attempts < MAX_ATTEMPTS + it.conflicts.min(MAX_HOT_CONFLICTS);
        while may_go_on(self.coordinator.effort) {
            let needs_cut = match self.coordinator.attempt(outcomes).await {
                Ok(AttemptEnd::Answered {
                    releases,
                    decider_nanos,
                }) => {
                    let steps = self.coordinator.request.steps.iter();
                    let scripts = steps.filter(|it| it.command.runs_script()).count();
                    self.script_nanos = decider_nanos.checked_div(scripts as u64).unwrap_or(0);
                    return Ok(releases);
                }
                Ok(AttemptEnd::Rehearsed) => {
                    let found = Vec::from_iter(self.coordinator.findings.keys.iter().cloned());
                    !found.is_empty() && !self.admits(&found)
                }
                Ok(AttemptEnd::SetBack(mut setbacks, outline)) => {
                    if let [Setback::Uncertain(error)] = &setbacks[..] {
                        return Err(error.clone());
                    }
                    let needs_cut = self.cut_for(&mut setbacks, &outline).await;
                    if self.coordinator.learn(setbacks, &outline).await.is_err() {
                        break;
                    }
                    if self.coordinator.findings.predictor.has_given_up() {
                        self.cut_steps(may_be_central);
                    }
                    needs_cut
                }
                Err(_) => {
                    self.cut_steps(may_be_central);
                    true
                }
            };
            if (needs_cut || self.has_cuts()) && !self.apply_cuts() {
                break;
            }
        }
        self.limits.0.fill(0);
        Ok(None)
    }

    /// Deals with the setbacks that a batch treats differently from a lone transaction, and leaves the
    /// others. True if another attempt with the same items is of no use.
    async fn cut_for(&mut self, setbacks: &mut Vec<Setback>, outline: &PlanOutline) -> bool {
        let detours = self.coordinator.effort.detours;
        let conflicts = std::mem::take(&mut self.conflicts);
        let (mut needs_cut, mut large) = (false, Vec::new());
        for setback in std::mem::take(setbacks) {
            match setback {
                Setback::Conflict(key) => {
                    let count = conflicts.get(&key).map_or(1, |it| it + 1);
                    if count < MAX_CONFLICTS || count < MAX_HOT_CONFLICTS && self.is_hot(&key) {
                        self.conflicts.insert(key.clone(), count);
                        setbacks.push(Setback::Conflict(key));
                        continue;
                    }
                    self.cut_keys(|it| *it == *key);
                }
                Setback::Excluded(keys) => self.cut_keys(|it| keys.contains(it)),
                Setback::Silent(group) => {
                    self.silent.push(group);
                    self.cut_group(group, outline);
                }
                Setback::Failed(group, _) => self.cut_group(group, outline),
                Setback::Undone { item, .. } => {
                    self.limits.cut(&self.coordinator.request.items[item])
                }
                Setback::NotServed(NotServed::Asks { .. }, _) | Setback::NeedsAllKeys => {
                    self.cut_steps(RequestStep::finds_keys)
                }
                Setback::NotServed(gone @ NotServed::Gone { .. }, keys) => {
                    self.coordinator.effort.detours = detours + 1;
                    if self.relocate(&keys, &gone, outline).await {
                        continue;
                    }
                    self.cut_keys(|it| keys.contains(it));
                }
                Setback::NotServed(held, _) => self.cut_keys(|it| covers(held.prefix(), it)),
                Setback::Missing(keys) if !self.admits(&keys) => {
                    self.cut_steps(RequestStep::finds_keys)
                }
                Setback::NeedsRoom(_) => self.cut_steps(may_be_central),
                Setback::TooLarge(group) => {
                    large.push(group);
                    continue;
                }
                other => {
                    setbacks.push(other);
                    continue;
                }
            }
            needs_cut = true;
        }
        if !large.is_empty() {
            self.cut_scripts_of_one_group(outline);
            if !self.has_cuts() && self.coordinator.make_room(&large, outline).is_err() {
                self.cut_steps(may_be_central);
                needs_cut = true;
            }
        }
        needs_cut
    }

    /// Whether the batch's class allows keys that its steps have found.
    fn admits(&self, keys: &[Box<[u8]>]) -> bool {
        let groups = self.coordinator.groups;
        let proposal = self.proposals[self.coordinator.request.items[0].proposal];
        fit(groups, proposal).class.admits(groups, keys)
    }

    /// Whether several items may use a key, or the batch has never had another item to keep waiting.
    fn is_hot(&self, key: &[u8]) -> bool {
        let request = &self.coordinator.request;
        let is_found = self.coordinator.findings.keys.contains(key);
        let mut users = request.items.iter().filter(|span| {
            (request.steps_in(span).iter())
                .any(|step| is_found && step.finds_keys() || step.keys().any(|it| it == key))
        });
        users.nth(1).is_some() || matches!(self.proposals[..], [only] if only.items.len() == 1)
    }

    /// Looks for keys elsewhere. False if their items would keep the others waiting.
    async fn relocate(
        &mut self,
        keys: &BTreeSet<Box<[u8]>>,
        gone: &NotServed,
        outline: &PlanOutline,
    ) -> bool {
        if self.cut_reads_of_children(keys) {
            return true;
        }
        let groups = self.coordinator.groups;
        let search = self.coordinator.relocate(keys.clone(), gone);
        let ended = finish_within(groups, NEAR_SILENCE, [search]).await;
        let mut homes = keys
            .iter()
            .filter_map(|key| self.coordinator.findings.hints.get(key));
        let is_quick = |home: &GroupId| {
            outline.involved.contains(home)
                || groups.distance(*home) != Distance::Far && !groups.seems_lost(*home)
        };
        matches!(ended[0], Some(Ok(true))) && homes.all(is_quick)
    }

    /// A logged step needs a home for its child, which a read must not create. True if there were such reads.
    fn cut_reads_of_children(&mut self, keys: &BTreeSet<Box<[u8]>>) -> bool {
        let Some(routes) = self.coordinator.groups.routes() else {
            return false;
        };
        let is_meant =
            |key: &[u8]| keys.contains(key) && routes.view().children().child_of(key).is_some();
        let (request, mut has_reads) = (&self.coordinator.request, false);
        for span in request.items.iter().filter(|it| !it.item.is_write()) {
            if request
                .steps_in(span)
                .iter()
                .any(|it| it.keys().any(is_meant))
            {
                self.limits.cut(span);
                has_reads = true;
            }
        }
        has_reads
    }

    /// Alone, these need no loan.
    fn cut_scripts_of_one_group(&mut self, outline: &PlanOutline) {
        let request = &self.coordinator.request;
        let mut group_counts = vec![0; request.items.len()];
        for (item, _) in BTreeSet::from_iter(&outline.item_groups) {
            group_counts[*item] += 1;
        }
        for (span, count) in request.items.iter().zip(group_counts) {
            if count == 1 && request.steps_in(span).iter().any(|it| it.finds_keys()) {
                self.limits.cut(span);
            }
        }
    }

    fn cut_group(&mut self, group: GroupId, outline: &PlanOutline) {
        for (item, _) in outline.item_groups.iter().filter(|it| it.1 == group) {
            self.limits.cut(&self.coordinator.request.items[*item]);
        }
    }

    fn cut_keys(&mut self, is_meant: impl Fn(&[u8]) -> bool) {
        self.cut_steps(|step| step.keys().any(&is_meant));
    }

    fn cut_steps(&mut self, is_meant: impl Fn(RequestStep<'a>) -> bool) {
        let request = &self.coordinator.request;
        for span in &request.items {
            if request.steps_in(span).iter().any(|it| is_meant(*it)) {
                self.limits.cut(span);
            }
        }
    }

    /// Whether the request still has items that were cut.
    fn has_cuts(&self) -> bool {
        self.limits.total() < self.coordinator.request.items.len()
    }

    /// Removes the cut items from the request. False if these are none or all.
    fn apply_cuts(&mut self) -> bool {
        if !self.has_cuts() {
            // No item names the key or group in question.
            self.cut_steps(RequestStep::finds_keys);
        }
        if !self.has_cuts() || self.limits.total() == 0 {
            return false;
        }
        // Returned items must not wait for the reservations of their former batch.
        self.coordinator.withdraw();
        self.coordinator.findings.keys.clear();
        self.coordinator.request = TransactionRequest::of_batch(&self.proposals, &self.limits.0);
        let hints = self.coordinator.groups.hints();
        self.coordinator.findings.predictor = Predictor::new(hints, &self.coordinator.request);
        true
    }
}

/// Whether a step may need keys of several groups in one place.
fn may_be_central(step: RequestStep<'_>) -> bool {
    step.finds_keys() || !step.is_divisible() && step.keys().nth(1).is_some()
}
