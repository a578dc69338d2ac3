//! What a batch does about a setback.
//!
//! A batch answers a prefix of each proposal. An item that would make the others wait or fail is *cut*:
//! it is returned to its connection with all that follow it there, and meets its wait or error alone.
//!
//! *Invariant: a returned item has had no effect.* So nothing is cut or tried again once the decider
//! may have committed.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::authority::NotServed;
use bailiwick_authority::transactions::Key;
use bailiwick_group::proposal::ProposalRequest;
use bailiwick_keyspace::slot_range::covers;
use bailiwick_replication::GroupId;

use super::attempt::Setback;
use super::coordinator::{Coordinator, Ending, PlanOutline};
use super::predicting::Predictor;
use crate::access::{Distance, GroupAccess};
use crate::fit::fit;
use crate::request::{ItemSpan, RequestStep, TransactionRequest};
use crate::split::is_divisible;
use crate::waits::{NEAR_SILENCE, finish_within};

/// Number of attempts after which all items are returned. The first conflicts do not count.
const MAX_ATTEMPTS: u32 = 16;
/// Number of consecutive conflicts on a key at which its items are cut.
const MAX_CONFLICTS: u32 = 3;
/// The same for a hot key. The batch has to outlast all transactions that are ahead of it, or its items
/// would compete with them one by one. An overdue lock excludes its key instead of conflicting.
const MAX_HOT_CONFLICTS: u32 = 64;

/// The items that a transaction has given up on, and what may lead to more.
pub(super) struct Cuts {
    /// The number of each proposal's items that remain.
    pub(super) limits: Vec<usize>,
    /// True if another attempt with the same items is of no use.
    is_due: bool,
    /// The keys of the last attempt's conflicts, each with the number of consecutive ones.
    conflicts: BTreeMap<Box<[u8]>, u32>,
    /// The groups that have not answered in time.
    pub(super) silent: Vec<GroupId>,
}

impl Cuts {
    pub(super) fn none(proposals: &[&ProposalRequest]) -> Self {
        Self {
            limits: proposals.iter().map(|it| it.items.len()).collect(),
            is_due: false,
            conflicts: BTreeMap::new(),
            silent: Vec::new(),
        }
    }

    fn cut(&mut self, span: &ItemSpan<'_>) {
        let limit = &mut self.limits[span.proposal];
        *limit = span.position.min(*limit);
    }

    fn remaining(&self) -> usize {
        self.limits.iter().sum()
    }
}

impl<'a, G: GroupAccess> Coordinator<'a, G> {
    /// Checks the keys that the rehearsal of a batch has found.
    pub(super) fn cut_for_found_keys(&mut self) {
        if self.request.is_batch && !self.findings.keys.is_empty() {
            self.cuts.is_due = !self.admits(self.findings.keys.iter());
        }
    }

    pub(super) fn cut_central_steps(&mut self) {
        self.cut_steps(may_be_central);
        self.cuts.is_due = true;
    }

    /// Deals with the setbacks that a batch treats differently from a lone transaction, and leaves the
    /// others.
    pub(super) async fn cut_for(&mut self, setbacks: &mut Vec<Setback>, outline: &PlanOutline) {
        let detours = self.effort.detours;
        let conflicts = std::mem::take(&mut self.cuts.conflicts);
        let mut large = Vec::new();
        for setback in std::mem::take(setbacks) {
            match setback {
                Setback::Conflict(key) => {
                    let count = conflicts.get(&key).map_or(1, |it| it + 1);
                    if count < MAX_CONFLICTS || count < MAX_HOT_CONFLICTS && self.is_hot(&key) {
                        self.cuts.conflicts.insert(key.clone(), count);
                        setbacks.push(Setback::Conflict(key));
                        continue;
                    }
                    self.cut_keys(|it| *it == *key);
                }
                // The next attempt calls them.
                Setback::Awaited(keys) if self.groups.hints().note_awaited(&keys) => continue,
                Setback::Excluded(keys) | Setback::Awaited(keys) => {
                    self.cut_keys(|it| keys.contains(it))
                }
                Setback::Silent(group) => {
                    self.cuts.silent.push(group);
                    self.cut_group(group, outline);
                }
                Setback::Failed(group, _) => self.cut_group(group, outline),
                Setback::Undone { item, .. } => self.cuts.cut(&self.request.items[item]),
                Setback::NotServed(NotServed::Asks { .. }, _) | Setback::NeedsAllKeys => {
                    self.cut_steps(RequestStep::finds_keys)
                }
                Setback::NotServed(gone @ NotServed::Gone { .. }, keys) => {
                    self.effort.detours = detours + 1;
                    if self.relocate_quickly(&keys, &gone, outline).await {
                        continue;
                    }
                    self.cut_keys(|it| keys.contains(it));
                }
                Setback::NotServed(held, _) => self.cut_keys(|it| covers(held.prefix(), it)),
                Setback::Missing(keys) if !self.admits(keys.iter()) => {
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
            self.cuts.is_due = true;
        }
        if !large.is_empty() {
            self.cut_scripts_of_one_group(outline);
            if !self.has_cuts() && self.make_room(&large, outline).is_err() {
                self.cut_central_steps();
            }
        }
    }

    /// Whether the batch's class allows keys that its steps have found.
    fn admits<'k>(&self, keys: impl Iterator<Item = &'k Key>) -> bool {
        let groups = self.groups;
        let proposal = self.proposals[self.request.items[0].proposal];
        fit(groups, proposal).class.admits(groups, keys)
    }

    /// Whether several items may use a key.
    fn is_hot(&self, key: &[u8]) -> bool {
        let request = &self.request;
        let is_found = self.findings.keys.contains(key);
        let mut users = request.items.iter().filter(|span| {
            (request.steps_in(span).iter())
                .any(|step| is_found && step.finds_keys() || step.keys().any(|it| it == key))
        });
        users.nth(1).is_some()
    }

    /// Looks for keys elsewhere. False if their items would keep the others waiting.
    async fn relocate_quickly(
        &mut self,
        keys: &BTreeSet<Box<[u8]>>,
        gone: &NotServed,
        outline: &PlanOutline,
    ) -> bool {
        if self.cut_reads_of_children(keys) {
            return true;
        }
        let groups = self.groups;
        let search = self.relocate(keys.clone(), gone);
        let ended = finish_within(groups, NEAR_SILENCE, [search]).await;
        let mut homes = keys.iter().filter_map(|key| self.findings.hints.get(key));
        let is_quick = |home: &GroupId| {
            outline.involved.contains(home)
                || groups.distance(*home) != Distance::Far && !groups.seems_lost(*home)
        };
        matches!(ended[0], Some(Ok(true))) && homes.all(is_quick)
    }

    /// A logged step needs a home for its child, which a read must not create. True if there were such reads.
    fn cut_reads_of_children(&mut self, keys: &BTreeSet<Box<[u8]>>) -> bool {
        let Some(routes) = self.groups.routes() else {
            return false;
        };
        let is_meant =
            |key: &[u8]| keys.contains(key) && routes.view().children().child_of(key).is_some();
        let (request, mut has_reads) = (&self.request, false);
        for span in request.items.iter().filter(|it| !it.item.is_write()) {
            if request
                .steps_in(span)
                .iter()
                .any(|it| it.keys().any(is_meant))
            {
                self.cuts.cut(span);
                has_reads = true;
            }
        }
        has_reads
    }

    /// Alone, these need no loan.
    fn cut_scripts_of_one_group(&mut self, outline: &PlanOutline) {
        let request = &self.request;
        let mut group_counts = vec![0; request.items.len()];
        for (item, _) in BTreeSet::from_iter(&outline.item_groups) {
            group_counts[*item] += 1;
        }
        for (span, count) in request.items.iter().zip(group_counts) {
            if count == 1 && request.steps_in(span).iter().any(|it| it.finds_keys()) {
                self.cuts.cut(span);
            }
        }
    }

    fn cut_group(&mut self, group: GroupId, outline: &PlanOutline) {
        for (item, _) in outline.item_groups.iter().filter(|it| it.1 == group) {
            self.cuts.cut(&self.request.items[*item]);
        }
    }

    fn cut_keys(&mut self, is_meant: impl Fn(&[u8]) -> bool) {
        self.cut_steps(|step| step.keys().any(&is_meant));
    }

    fn cut_steps(&mut self, is_meant: impl Fn(RequestStep<'a>) -> bool) {
        let request = &self.request;
        for span in &request.items {
            if request.steps_in(span).iter().any(|it| is_meant(*it)) {
                self.cuts.cut(span);
            }
        }
    }

    /// Whether the request still has items that were cut.
    fn has_cuts(&self) -> bool {
        self.cuts.remaining() < self.request.items.len()
    }

    /// Removes the cut items from a batch. It ends if there should be some but are none, if none
    /// remains, or after too many attempts.
    pub(super) fn apply_cuts(&mut self) -> Result<(), Ending> {
        if !self.request.is_batch {
            return Ok(());
        }
        if self.findings.predictor.has_given_up() {
            self.cut_steps(may_be_central);
        }
        let is_due = std::mem::take(&mut self.cuts.is_due);
        if is_due && !self.has_cuts() {
            // No item names the key or group in question.
            self.cut_steps(RequestStep::finds_keys);
        }
        if self.effort.attempts >= MAX_ATTEMPTS + self.effort.conflicts.min(MAX_HOT_CONFLICTS)
            || self.cuts.remaining() == 0
            || is_due && !self.has_cuts()
        {
            return Err(Ending::Returned);
        }
        if self.has_cuts() {
            // Returned items must not wait for the reservations of their former batch.
            self.withdraw();
            self.findings.keys.clear();
            self.request = TransactionRequest::new(&self.proposals, &self.cuts.limits);
            self.findings.predictor = Predictor::new(self.groups, &self.request);
        }
        Ok(())
    }
}

/// Whether a step may need keys of several groups in one place.
fn may_be_central(step: RequestStep<'_>) -> bool {
    step.finds_keys() || !is_divisible(&step.command, step.args) && step.keys().nth(1).is_some()
}
