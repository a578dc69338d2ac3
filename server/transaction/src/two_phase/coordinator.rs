//! Makes attempts of a transaction until one succeeds, and learns from those that do not.
//!
//! An attempt never waits while it holds locks, so there is no deadlock. It keeps its priority, and
//! the oldest transaction that has met a conflict keeps the younger ones away, so none starves.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bailiwick_authority::authority::NotServed;
use bailiwick_authority::transactions::{Priority, TransactionPart, max_loan_bytes};
use bailiwick_group::proposal::{ProposalOutcome, ProposalRequest};
use bailiwick_replication::{Feature, GroupId, Level};
use bailiwick_runtime::Backoff;
use bailiwick_state_machine::commands::CommandError;

use super::answer::write_replies;
use super::attempt::{Setback, TransactionAttempt, withdrawal};
use super::commit::{Releases, undecided};
use super::cutting::Cuts;
use super::extra_time::ExtraTime;
use super::lost_groups::LostGroups;
use super::plan::{Findings, TransactionPlan};
use super::predicting::{PredictionStage, Predictor};
use super::rehearsing::{RehearsalEnd, RehearsalTerms};
use super::rivals::RivalWait;
use super::{Effort, Start};
use crate::access::GroupAccess;
use crate::census::HAS_OPEN_KEYS;
use crate::optimization::Optimization;
use crate::request::TransactionRequest;

/// Maximum size of the arguments and watched keys.
const MAX_TRANSACTION_BYTES: usize = 256 << 20;
/// Maximum size of all values that a decider borrows below level 8.
const MAX_BORROWED_BYTES: usize = 64 << 20;
/// The same for a batch, whose items may all reply with what they borrow, and share one quota for that.
const MAX_BATCH_BORROWED_BYTES: usize = 8 << 20;
/// A group that has more to lend becomes the decider, if that helps.
const SMALL_LOAN_BYTES: usize = 256 << 10;
/// A loan up to this size is made however little memory is free.
const LEAST_MAX_LOAN_BYTES: usize = 16 << 20;
/// The memory that a value takes on its way between groups, in multiples of its size: it is read,
/// encoded, sent, logged and decoded. A snapshot takes half of that.
const LOAN_COPIES: usize = 8;
/// Number of snapshots of near groups that may fail before a read takes locks.
const MAX_SNAPSHOTS: u32 = 3;
const FIRST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(10);
/// Time for which the groups leave an attempt to its coordinator. It doubles each time that was too
/// short, and is longer by a millisecond for so many bytes of the request.
const PATIENCE_MS: u64 = 1000;
const BYTES_PER_MS: usize = 2048;
/// It is also longer by a millisecond for so many found keys and calls.
pub(super) const USES_PER_MS: usize = 32;

const TOO_LONG: CommandError = CommandError::text(
    "CROSSSLOT The keys belong to different groups, and a transaction across groups has at most 256 \
     MiB of arguments. Nothing was done",
);
/// The end of a transaction without replies from the groups. Only the last one may have had an effect.
pub(super) enum Ending {
    Changed,
    /// Its script has a question for this node, and is run again with the answer.
    Asks(NotServed),
    /// Its items are to take another path: they were cut, or their snapshots have failed.
    Returned,
    Failed(CommandError),
    Uncertain(CommandError),
}

/// What an attempt has come to.
enum AttemptEnd<S> {
    /// The remaining items have their replies.
    Answered(Option<Releases<S>>),
    SetBack(Vec<Setback>, PlanOutline),
    /// It was only rehearsed, and has to be planned again.
    Rehearsed,
}

/// What is still needed of the plan of a failed attempt.
pub(super) struct PlanOutline {
    /// The decider comes first.
    pub(super) involved: Vec<GroupId>,
    pub(super) lenders: Vec<GroupId>,
    /// Of a batch: see [`TransactionPlan::item_groups`].
    pub(super) item_groups: Vec<(usize, GroupId)>,
}

pub(super) struct Coordinator<'a, G> {
    pub(super) groups: &'a G,
    pub(super) proposals: Vec<&'a ProposalRequest>,
    /// Their items that have not been cut.
    pub(super) request: TransactionRequest<'a>,
    pub(super) cuts: Cuts,
    /// True once a census has flushed open prefixes.
    pub(super) has_flushed: Cell<bool>,
    /// See [`Conclusion::run_nanos`](super::Conclusion::run_nanos).
    pub(super) run_nanos: Cell<u64>,
    /// The size of the request at first.
    bytes: usize,
    /// `None` until it has lined up.
    pub(super) priority: Option<Priority>,
    pub(super) findings: Findings,
    pub(super) needs_census: bool,
    pub(super) effort: Effort,
    /// The level whose limits apply.
    pub(super) level: Level,
    /// The limit for the loans of the next attempt, and the highest one that memory and level allow.
    pub(super) loan_bytes: usize,
    pub(super) max_loan_bytes: usize,
    /// What the last attempt has borrowed.
    borrowed_bytes: Cell<usize>,
    /// The discoveries that count towards [`MAX_DISCOVERIES`].
    pub(super) counted_discoveries: u32,
    /// Groups that were made the decider because of their large values.
    pub(super) tried: BTreeSet<GroupId>,
    /// Groups in which keys may be reserved.
    pub(super) reserved: BTreeSet<GroupId>,
    pub(super) snapshots_left: u32,
    /// True if the next snapshot may meet the locks of its client's last transaction.
    pub(super) expects_lock: bool,
    pub(super) doublings: u32,
    /// Only for the next attempt, since an older time bounds the delay of loans less tightly.
    pub(super) decider_time: Option<(GroupId, i64)>,
    /// A decider that has found its loans late. Each further attempt brings that group's time, or the
    /// transaction would need two in a row without a conflict.
    pub(super) late_decider: Option<GroupId>,
    pub(super) extra_time: ExtraTime,
    pub(super) lost_groups: LostGroups,
    pub(super) backoff: Backoff,
}

impl<'a, G: GroupAccess> Coordinator<'a, G> {
    pub(super) fn new(groups: &'a G, proposals: Vec<&'a ProposalRequest>, start: Start) -> Self {
        let cuts = Cuts::none(&proposals);
        let request = TransactionRequest::new(&proposals, &cuts.limits);
        let mut findings = Findings {
            predictor: Predictor::new(groups, &request),
            ..Findings::default()
        };
        if let Some(key) = start.met {
            findings.predictor.reach(PredictionStage::Rehearsed);
            if !key.is_empty() || findings.predictor.only_lends() {
                findings.keys.insert(key.into());
            }
        }
        let level = groups.level();
        let copies = LOAN_COPIES / (1 + usize::from(request.only_reads()));
        let spare_bytes = groups
            .spare_memory_bytes()
            .filter(|_| level.has(Feature::VERDICT_ROOM));
        let fitting_bytes = spare_bytes.map_or(usize::MAX, |it| LEAST_MAX_LOAN_BYTES + it / copies);
        Self {
            groups,
            max_loan_bytes: max_loan_bytes(level).min(fitting_bytes),
            snapshots_left: if start.is_snapshot { MAX_SNAPSHOTS } else { 0 },
            expects_lock: start.is_snapshot && groups.has_unreleased(),
            needs_census: request.concerns_all_keys(),
            bytes: request.bytes(),
            extra_time: match request.is_batch {
                true => ExtraTime::none(),
                false => ExtraTime::full(),
            },
            findings,
            proposals,
            cuts,
            has_flushed: Cell::new(false),
            run_nanos: Cell::new(0),
            request,
            priority: None,
            level,
            borrowed_bytes: Cell::new(0),
            counted_discoveries: 0,
            effort: Effort::default(),
            loan_bytes: SMALL_LOAN_BYTES,
            tried: BTreeSet::new(),
            reserved: BTreeSet::new(),
            doublings: 0,
            decider_time: None,
            late_decider: None,
            lost_groups: LostGroups::default(),
            backoff: Backoff::new(FIRST_PAUSE, LONGEST_PAUSE),
        }
    }

    /// Ends its reservations.
    pub(super) fn withdraw(&mut self) {
        for group in std::mem::take(&mut self.reserved) {
            let words = withdrawal(self.priority.unwrap_or_default());
            drop(self.groups.send(group, &words));
        }
    }

    /// Makes attempts until the items that remain are answered.
    pub(super) async fn run(
        &mut self,
        outcomes: &mut [&mut ProposalOutcome],
    ) -> Result<Option<Releases<G::Sent>>, Ending> {
        if self.bytes > MAX_TRANSACTION_BYTES {
            return Err(Ending::Failed(TOO_LONG));
        }
        if self.request.has_changed() {
            return Err(Ending::Changed);
        }
        loop {
            if std::mem::take(&mut self.needs_census) {
                Box::pin(self.take_census()).await.map_err(Ending::Failed)?;
            }
            if self.snapshots_left == 0 && self.priority.is_none() {
                if self.effort.is_snapshot {
                    return Err(Ending::Returned);
                }
                // A batch has lined up in its lane.
                let keys = (!self.request.is_batch).then(|| self.request.keys());
                self.priority = Some(self.groups.line_up(&keys.unwrap_or_default()).await);
            }
            match self.attempt(outcomes).await {
                Ok(AttemptEnd::Answered(releases)) => return Ok(releases),
                Ok(AttemptEnd::Rehearsed) => self.cut_for_found_keys(),
                Ok(AttemptEnd::SetBack(mut setbacks, outline)) => {
                    if self.request.is_batch {
                        Box::pin(self.cut_for(&mut setbacks, &outline)).await;
                    }
                    self.learn(setbacks, &outline).await?;
                }
                Err(_) if self.request.is_batch => self.cut_central_steps(),
                Err(error) => return Err(Ending::Failed(error)),
            }
            self.apply_cuts()?;
        }
    }

    /// Finds the groups of a transaction that locks them as a whole. That is repeated whenever prefixes
    /// have changed hands.
    async fn take_census(&mut self) -> Result<(), CommandError> {
        // Holds must not last while the census waits for a move.
        self.withdraw();
        let census = self
            .groups
            .take_census(self.proposals[0], &self.has_flushed);
        self.findings.census = census.await?;
        match self
            .request
            .reaches_any(&self.findings.census.open_prefixes)
        {
            true => Err(HAS_OPEN_KEYS),
            false => Ok(()),
        }
    }

    /// Makes or rehearses one attempt, and answers the items if it succeeds. Fails if there is no plan.
    async fn attempt(
        &mut self,
        outcomes: &mut [&mut ProposalOutcome],
    ) -> Result<AttemptEnd<G::Sent>, CommandError> {
        let (groups, request) = (self.groups, &self.request);
        let plan = TransactionPlan::new(groups, request, &self.findings, self.snapshots_left == 0)?;
        // A rule may keep a group with large values from deciding.
        self.tried.extend(
            self.findings
                .decider
                .filter(|it| *it != plan.decider.group && plan.policies > 0),
        );
        let lenders = plan.participants.iter().filter(|it| it.has_central_keys());
        let outline = PlanOutline {
            involved: plan.groups(),
            lenders: lenders.map(|it| it.group).collect(),
            item_groups: if request.is_batch {
                plan.item_groups()
            } else {
                Vec::new()
            },
        };
        outline.note_involved(request, outcomes);
        let predictor = &self.findings.predictor;
        let sent_bytes = self.bytes + predictor.call_bytes();
        let verdict_bytes: usize = self.findings.promises.values().sum();
        let travel_ms = (sent_bytes + self.borrowed_bytes.get() + verdict_bytes) / BYTES_PER_MS;
        let work_ms = (self.findings.keys.len() + predictor.calls().count()) / USES_PER_MS;
        self.effort.is_snapshot = self.snapshots_left > 0;
        if !request.is_batch
            && !self.effort.is_snapshot
            && let Some(lost) =
                (plan.assignments()).find(|it| self.lost_groups.must_await(groups, it.group))
        {
            let (group, key) = (lost.group, lost.keys().next().map(Box::from));
            self.effort.attempts += 1;
            return Ok(AttemptEnd::SetBack(
                vec![Setback::SeemsLost { group, key }],
                outline,
            ));
        }
        // Only a rehearsal has to see inherited releases applied.
        let may_meet_rival = || !groups.inherits_releases() || predictor.needs_rehearsal(&plan);
        if let Some(priority) = self.priority
            // A wait would make a forecast wrong.
            && predictor.forecast.is_none()
            && self.level.has(Feature::TRANSACTION_CALLS)
            && groups.uses(Optimization::RivalChecks)
            && (self.effort.conflicts > 0 || may_meet_rival() && groups.hints().expects_rival())
        {
            let wait = RivalWait {
                groups,
                plan: &plan,
                priority,
                is_shared: request.items.len() > 1,
                has_met_rival: self.effort.conflicts > 0,
            };
            if Box::pin(wait.run(&mut self.reserved)).await {
                groups.hints().note_rival();
            }
        }
        let head = TransactionPart {
            id: groups.next_id(),
            priority: self.priority.unwrap_or_default(),
            decider: plan.decider.group.0,
            patience_ms: (PATIENCE_MS << self.doublings) + (travel_ms + work_ms) as u64,
            database: request.database(),
            loan_bytes: match &predictor.forecast {
                // Small values are not worth another decider, which takes another rehearsal.
                Some(it) if it.prediction.whole.is_empty() => self.max_loan_bytes,
                _ => self.loan_bytes,
            },
            policies: plan.policies,
            ..TransactionPart::default()
        };
        let mut attempt = TransactionAttempt {
            groups,
            request,
            plan: &plan,
            head,
            decider_time: self.decider_time,
            predictor,
            open_prefixes: &self.findings.census.open_prefixes,
            max_borrowed_bytes: match self.level.has(Feature::TRANSACTION_CALLS) {
                true if request.is_batch => MAX_BATCH_BORROWED_BYTES,
                true => max_loan_bytes(self.level)
                    .saturating_sub(sent_bytes)
                    .min(self.max_loan_bytes),
                false => MAX_BORROWED_BYTES,
            },
            max_loan_bytes: self.max_loan_bytes,
            promises: &self.findings.promises,
            borrowed_bytes: &self.borrowed_bytes,
            run_nanos: &self.run_nanos,
        };
        if predictor.needs_rehearsal(&plan) {
            if predictor.stage >= PredictionStage::Held {
                self.reserved.extend(&outline.involved);
            }
            let terms = RehearsalTerms {
                moved: &self.findings.hints,
                child_homes: &self.findings.child_homes,
                has_met_move: self.effort.detours > 0,
                extra_time: &self.extra_time,
                lost_groups: &self.lost_groups,
            };
            let end = Box::pin(attempt.rehearse(terms)).await;
            drop(attempt);
            drop(plan);
            return Ok(self.note_rehearsal(end, outline));
        }
        self.effort.attempts += 1;
        let lacks_time = self.decider_time.take().is_none()
            && self.late_decider == Some(plan.decider.group)
            && !request.is_batch;
        if (lacks_time || attempt.expects_late_loans()) && !self.effort.is_snapshot {
            match Box::pin(attempt.ask_decider_time()).await {
                Ok(time_ms) => attempt.decider_time = Some((plan.decider.group, time_ms)),
                Err(setback) => return Ok(AttemptEnd::SetBack(vec![undecided(setback)], outline)),
            }
        }
        let tried = match self.effort.is_snapshot {
            true => attempt.snapshot().await.map(|it| (it, None)),
            false => {
                let committed = attempt.commit(!self.findings.keys.is_empty()).await;
                committed.map(|(answers, releases)| (answers, Some(releases)))
            }
        };
        // Also after an error, or an outdated habit could keep a script failing.
        let setback = tried.as_ref().err().and_then(|it| it.first());
        if matches!(setback, None | Some(Setback::Failed(..)))
            && groups.uses(Optimization::ScriptHabits)
        {
            predictor.note_habits(groups.hints(), request, &plan, setback.is_some());
        }
        Ok(match tried {
            Ok((answers, releases)) => {
                write_replies(request, &plan, answers, outcomes);
                self.reserved.retain(|it| !outline.involved.contains(it));
                AttemptEnd::Answered(releases)
            }
            Err(setbacks) => AttemptEnd::SetBack(setbacks, outline),
        })
    }

    fn note_rehearsal(
        &mut self,
        end: Result<RehearsalEnd, Vec<Setback>>,
        outline: PlanOutline,
    ) -> AttemptEnd<G::Sent> {
        let Findings {
            keys,
            predictor,
            promises,
            ..
        } = &mut self.findings;
        self.effort.rehearsals += 1;
        predictor.reach(PredictionStage::Rehearsed);
        let has_new_keys = match end {
            Ok(RehearsalEnd::Predicted(forecast)) => {
                // A batch rather cuts the items with such verdicts.
                if !self.request.is_batch {
                    raise_promises(promises, forecast.prediction.verdict_bytes.clone());
                }
                predictor.adopt(*forecast, &self.request, keys)
            }
            Ok(RehearsalEnd::Found(key)) => {
                predictor.forecast = None;
                predictor.needed.insert(key.clone());
                keys.insert(key)
            }
            Ok(RehearsalEnd::ManyKeys) => {
                predictor.forecast = None;
                predictor.expect_many_keys();
                false
            }
            Err(setbacks) => {
                self.effort.attempts += 1;
                return AttemptEnd::SetBack(setbacks.into_iter().map(undecided).collect(), outline);
            }
        };
        self.effort.discoveries += u32::from(has_new_keys);
        self.extra_time.grant(self.groups, keys.len());
        AttemptEnd::Rehearsed
    }
}

/// Has participants promise room for verdicts of these sizes, which may grow until the next attempt.
pub(super) fn raise_promises(
    promises: &mut BTreeMap<GroupId, usize>,
    sizes: impl IntoIterator<Item = (GroupId, usize)>,
) {
    for (group, bytes) in sizes {
        let promised = promises.entry(group).or_default();
        *promised = (bytes + bytes / 8).max(*promised);
    }
}

impl PlanOutline {
    /// Tells each proposal the groups that it may use.
    fn note_involved(
        &self,
        request: &TransactionRequest<'_>,
        outcomes: &mut [&mut ProposalOutcome],
    ) {
        outcomes.iter_mut().for_each(|it| it.involved.clear());
        for span in &request.items {
            if !request.is_batch || request.steps_in(span).iter().any(|it| it.finds_keys()) {
                outcomes[span.proposal].involved.clone_from(&self.involved);
            }
        }
        for &(item, group) in &self.item_groups {
            let involved = &mut outcomes[request.items[item].proposal].involved;
            if !involved.contains(&group) {
                involved.push(group);
            }
        }
    }
}
