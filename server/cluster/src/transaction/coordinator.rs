//! Makes attempts of a transaction until one succeeds, and learns from those that do not.
//!
//! An attempt never waits while it holds locks, so there is no deadlock. It keeps its priority, and
//! the oldest transaction that has met a conflict keeps the younger ones away, so none starves.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bailiwick_authority::authority::NotServed;
use bailiwick_authority::transactions::{Priority, TransactionPart, max_loan_bytes};
use bailiwick_frame::Encoder;
use bailiwick_frame::RequestBuf;
use bailiwick_group::proposal::{Proposal, ProposalOutcome, Unserved};
use bailiwick_replication::{Feature, GroupId, Level};
use bailiwick_runtime::{Backoff, rare};
use bailiwick_state_machine::commands::CommandError;

use super::attempt::{SLOW, Setback, TransactionAttempt, reservation, withdrawal};
use super::census::{Census, HAS_OPEN_KEYS};
use super::commit::{Releases, UNPREPARED, undecided};
use super::extra_time::ExtraTime;
use super::fit::fit;
use super::lost_groups::LostGroups;
use super::plan::{Findings, TransactionPlan};
use super::predicting::{PredictionStage, Predictor};
use super::rehearsing::{RehearsalEnd, RehearsalTerms};
use super::reply::write_replies;
use super::request::TransactionRequest;
use super::rivals::RivalWait;
use super::{Distance, GroupAccess};
use crate::routing::fan_out::UNEXPECTED_REPLY;
use crate::routing::{internal_request, locator::Locator};

/// Maximum size of the arguments and watched keys.
pub const MAX_TRANSACTION_BYTES: usize = 256 << 20;
/// Maximum number of times that a transaction runs again because it has met further keys. From level 8,
/// runs that add a key do not count.
pub const MAX_DISCOVERIES: u32 = 32;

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
/// Number of hints that are followed without a pause, and before the directory is asked again.
const QUICK_HOPS: u32 = 3;
const MAX_HOPS: u32 = 32;
const FIRST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(10);
/// Time for which the groups leave an attempt to its coordinator. It doubles each time that was too
/// short, and is longer by a millisecond for so many bytes of the request.
const PATIENCE_MS: u64 = 1000;
const MAX_DOUBLINGS: u32 = 3;
const BYTES_PER_MS: usize = 2048;
/// It is also longer by a millisecond for so many found keys and calls.
pub(super) const USES_PER_MS: usize = 32;

const TOO_LONG: CommandError = CommandError::text(
    "CROSSSLOT The keys belong to different groups, and a transaction across groups has at most 256 \
     MiB of arguments. Nothing was done",
);
const TOO_LARGE: CommandError = CommandError::text(
    "CROSSSLOT The keys belong to different groups, and their values are too large to be brought \
     together (16 MiB of each group); keep them under one prefix or hash tag. Nothing was done",
);
const ELUSIVE: CommandError = CommandError::text(
    "CROSSSLOT The script uses keys of different groups that it has not declared, and has met \
     further ones in each of its runs; pass them as KEYS. Nothing was done",
);
const TOO_LARGE_TO_MOVE: CommandError = CommandError::text(
    "ERR The request would copy more than 500 MiB of values between groups; give its keys one prefix \
     or hash tag, or move the data in parts. Nothing was done",
);
const MOVING: CommandError = CommandError::text(
    "TRYAGAIN Prefixes keep moving, and the request concerns all keys. Nothing was done",
);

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

/// What is left when the client has its reply.
pub struct Conclusion<S> {
    pub effort: Effort,
    pub releases: Option<Releases<S>>,
    /// The keys that it has used without naming them.
    pub found: BTreeSet<Box<[u8]>>,
}

/// The end of a transaction that has no effect, unless the error says otherwise.
pub(super) enum Ending {
    Changed,
    /// Its script has a question for this node, and is run again with the answer.
    Asks(NotServed),
    /// Its snapshots have failed, and it is to take its locks in a batch.
    JoinsBatch,
    Failed(CommandError),
}

/// What an attempt has come to.
pub(super) enum AttemptEnd<S> {
    Answered {
        releases: Option<Releases<S>>,
        decider_nanos: u64,
    },
    SetBack(Vec<Setback>, PlanOutline),
    /// It was only rehearsed, and has to be planned again.
    Rehearsed,
}

/// What is still needed of the plan of a failed attempt.
pub(super) struct PlanOutline {
    /// The decider comes first.
    pub(super) involved: Vec<GroupId>,
    lenders: Vec<GroupId>,
    /// Of a batch: see [`TransactionPlan::item_groups`].
    pub(super) item_groups: Vec<(usize, GroupId)>,
}

pub(super) struct Coordinator<'a, G> {
    pub(super) groups: &'a G,
    pub(super) request: TransactionRequest<'a>,
    /// The size of the request at first.
    bytes: usize,
    /// `None` until it has lined up.
    pub(super) priority: Option<Priority>,
    pub(super) findings: Findings,
    needs_census: bool,
    pub(super) effort: Effort,
    /// The level whose limits apply.
    level: Level,
    /// The limit for the loans of the next attempt, and the highest one that memory and level allow.
    loan_bytes: usize,
    max_loan_bytes: usize,
    /// What the last attempt has borrowed.
    borrowed_bytes: Cell<usize>,
    /// The discoveries that count towards [`MAX_DISCOVERIES`].
    counted_discoveries: u32,
    /// Groups that were made the decider because of their large values.
    tried: BTreeSet<GroupId>,
    /// Groups in which keys may be reserved.
    reserved: BTreeSet<GroupId>,
    snapshots_left: u32,
    /// True if the next snapshot may meet the locks of its client's last transaction.
    expects_lock: bool,
    doublings: u32,
    /// Only for the next attempt, since an older time bounds the delay of loans less tightly.
    decider_time: Option<(GroupId, i64)>,
    /// A decider that has found its loans late. Each further attempt brings that group's time, or the
    /// transaction would need two in a row without a conflict.
    late_decider: Option<GroupId>,
    extra_time: ExtraTime,
    lost_groups: LostGroups,
    backoff: Backoff,
}

/// Runs the only item of a proposal in the groups of its keys, and answers it. `met` is a key that it
/// was found to use without naming it. It is empty if a script has met a listing. The item does not block.
///
/// A census is taken before the first attempt that [locks whole groups](super::locks_whole_groups), and
/// again whenever prefixes have changed hands since.
pub async fn run<G: GroupAccess>(
    groups: &G,
    proposal: &mut Proposal,
    met: Option<Vec<u8>>,
    take_census: impl AsyncFn() -> Result<Census, CommandError>,
) -> Conclusion<G::Sent> {
    proposal.outcome.begin_script_reads(&proposal.request);
    let request = TransactionRequest::of(&proposal.request);
    let mut coordinator = Coordinator::new(groups, request);
    if let Some(key) = met {
        let findings = &mut coordinator.findings;
        findings.predictor.reach(PredictionStage::Rehearsed);
        if !key.is_empty() || findings.predictor.only_lends() {
            findings.keys.insert(key.into());
        }
    }
    let joins_batch = || groups.batches_reads() && fit(groups, &proposal.request).items > 0;
    let ended = coordinator
        .run(&mut proposal.outcome, take_census, joins_batch)
        .await;
    let mut conclusion = coordinator.conclude();
    match ended {
        Ok(releases) => conclusion.releases = releases,
        Err(Ending::JoinsBatch) => return conclusion,
        Err(Ending::Changed) => {
            Encoder::new(&mut proposal.outcome.replies, proposal.request.protocol).null_array();
            proposal.outcome.is_discarded = true;
        }
        Err(Ending::Asks(not_served)) => {
            let (outcome, protocol) = (&mut proposal.outcome, proposal.request.protocol);
            let start = outcome.replies.len();
            Encoder::new(&mut outcome.replies, protocol).error(&not_served.to_string());
            outcome.unserved.push(Unserved {
                item: 0,
                reply: start..outcome.replies.len(),
                not_served,
            });
        }
        Err(Ending::Failed(error)) => {
            conclusion.effort.has_failed = true;
            proposal.fail(&error);
        }
    }
    proposal.outcome.answered = 1;
    conclusion
}

impl<'a, G: GroupAccess> Coordinator<'a, G> {
    pub(super) fn new(groups: &'a G, request: TransactionRequest<'a>) -> Self {
        let level = groups.level();
        let copies = LOAN_COPIES / (1 + usize::from(request.only_reads()));
        let spare_bytes = groups
            .spare_memory_bytes()
            .filter(|_| level.has(Feature::VERDICT_ROOM));
        let fitting_bytes = spare_bytes.map_or(usize::MAX, |it| LEAST_MAX_LOAN_BYTES + it / copies);
        Self {
            groups,
            max_loan_bytes: max_loan_bytes(level).min(fitting_bytes),
            snapshots_left: if request.only_reads() {
                MAX_SNAPSHOTS
            } else {
                0
            },
            expects_lock: request.only_reads() && groups.has_unreleased(),
            needs_census: request.concerns_all_keys(),
            bytes: request.bytes(),
            extra_time: match request.is_batch {
                true => ExtraTime::none(),
                false => ExtraTime::full(),
            },
            findings: Findings {
                predictor: Predictor::new(groups.hints(), &request),
                ..Findings::default()
            },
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

    /// Ends the transaction; the caller adds the releases.
    pub(super) fn conclude(mut self) -> Conclusion<G::Sent> {
        self.withdraw();
        Conclusion {
            effort: self.effort,
            releases: None,
            found: self.findings.keys,
        }
    }

    async fn run(
        &mut self,
        outcome: &mut ProposalOutcome,
        take_census: impl AsyncFn() -> Result<Census, CommandError>,
        joins_batch: impl Fn() -> bool,
    ) -> Result<Option<Releases<G::Sent>>, Ending> {
        if self.bytes > MAX_TRANSACTION_BYTES {
            return Err(Ending::Failed(TOO_LONG));
        }
        if self.request.has_changed() {
            return Err(Ending::Changed);
        }
        loop {
            if std::mem::take(&mut self.needs_census) {
                // Holds must not last while the census waits for a move.
                self.withdraw();
                self.findings.census = take_census().await.map_err(Ending::Failed)?;
                if self
                    .request
                    .reaches_any(&self.findings.census.open_prefixes)
                {
                    return Err(Ending::Failed(HAS_OPEN_KEYS));
                }
            }
            if self.snapshots_left == 0 && self.priority.is_none() {
                if self.effort.is_snapshot && joins_batch() {
                    return Err(Ending::JoinsBatch);
                }
                self.priority = Some(self.groups.line_up(&self.request.keys()).await);
            }
            let end = self.attempt(&mut [&mut *outcome]).await;
            match end.map_err(Ending::Failed)? {
                AttemptEnd::Answered { releases, .. } => return Ok(releases),
                AttemptEnd::Rehearsed => {}
                AttemptEnd::SetBack(setbacks, outline) => self.learn(setbacks, &outline).await?,
            }
        }
    }

    /// Makes or rehearses one attempt, and answers the items if it succeeds. Fails if there is no plan.
    pub(super) async fn attempt(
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
        // A wait would make a forecast wrong.
        if let (Some(priority), Some(hints), None) =
            (self.priority, groups.hints(), &predictor.forecast)
            && (self.effort.conflicts > 0
// Only a rehearsal has to see those releases applied.
|| (!groups.inherits_releases() || predictor.needs_rehearsal(&plan)) && hints.expects_rival())
        {
            let wait = RivalWait {
                groups,
                plan: &plan,
                priority,
                is_shared: request.items.len() > 1,
                has_met_rival: self.effort.conflicts > 0,
            };
            if Box::pin(wait.run(&mut self.reserved)).await {
                hints.note_rival();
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
            && let Some(hints) = groups.hints()
        {
            predictor.note_habits(hints, request, &plan, setback.is_some());
        }
        Ok(match tried {
            Ok((answers, releases)) => {
                let decider_nanos = answers[0].nanos();
                write_replies(request, &plan, answers, outcomes);
                self.reserved.retain(|it| !outline.involved.contains(it));
                AttemptEnd::Answered {
                    releases,
                    decider_nanos,
                }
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

    /// Whether the forecast is worth another attempt after these setbacks.
    fn keeps_forecast(&self, setbacks: &[Setback]) -> bool {
        let predictor = &self.findings.predictor;
        if predictor.expects_many_keys && !predictor.lists {
            // During a rebalance, some of its keys would move in every new rehearsal.
            return setbacks.iter().all(|it| {
                matches!(
                    it,
                    Setback::UnknownDelay(..) | Setback::Overtaken | Setback::NotServed(..)
                )
            });
        }
        // A late loan says nothing against it.
        !self.request.is_batch
            && predictor.stage < PredictionStage::Held
            && matches!(setbacks, [Setback::UnknownDelay(..)])
    }

    /// Prepares the next attempt, and waits if that is of use.
    pub(super) async fn learn(
        &mut self,
        mut setbacks: Vec<Setback>,
        outline: &PlanOutline,
    ) -> Result<(), Ending> {
        let involved = &outline.involved;
        self.findings.predictor.drop_refused_pins(&setbacks);
        let was_wrong = !self.keeps_forecast(&setbacks)
            && (self.findings.predictor).learn(&mut setbacks, self.groups.hints());
        self.effort.mismatches += u32::from(was_wrong);
        if was_wrong {
            // The next rehearsal holds the keys, which no snapshot could read.
            self.snapshots_left = 0;
        }
        let ending = setbacks.iter().find_map(|setback| match setback {
            Setback::Changed => Some(Ending::Changed),
            Setback::Failed(_, error) if *error == UNPREPARED => None,
            Setback::Failed(_, error) | Setback::Uncertain(error) => {
                Some(Ending::Failed(error.clone()))
            }
            // Only batches get these, and cut items instead.
            Setback::Excluded(_) | Setback::Silent(_) => Some(Ending::Failed(UNEXPECTED_REPLY)),
            _ => None,
        });
        // After the last attempt, the participants are told so; the decider reserves only for another.
        if let Some(ending) = ending {
            return Err(ending);
        }
        self.reserved
            .extend(involved.iter().filter(|_| !self.effort.is_snapshot));
        let (before, mut waits, mut reason) = (self.effort, false, SLOW);
        let mut large = Vec::new();
        for setback in setbacks {
            match setback {
                Setback::Conflict(key) => {
                    rare::mark("transaction-met-lock");
                    (self.effort.conflicts, waits) = (before.conflicts + 1, true);
                    reason =
                        CommandError::composed(NotServed::Locked { key: key.into() }.to_string());
                }
                Setback::Overtaken if before.is_snapshot => {
                    self.effort.conflicts = before.conflicts + 1
                }
                Setback::Overtaken => {
                    rare::mark("transaction-aborted-by-participant");
                    self.doublings = MAX_DOUBLINGS.min(self.doublings + 1);
                }
                Setback::NotServed(asks @ NotServed::Asks { .. }, _) => {
                    return Err(Ending::Asks(asks));
                }
                Setback::NotServed(not_served, keys) => {
                    rare::mark("transaction-met-move");
                    if let NotServed::Held { prefix } = &not_served
                        && self.findings.predictor.lists
                        && self
                            .groups
                            .policies()
                            .is_some_and(|it| it.within(prefix).is_some())
                    {
                        // A listing has met confined keys. As a key, the prefix brings in their rule.
                        self.findings.predictor.needed.insert(prefix[..].into());
                        self.findings.keys.insert(prefix[..].into());
                    }
                    self.effort.detours = before.detours + 1;
                    reason = CommandError::composed(not_served.to_string());
                    waits |= !self.relocate(keys, &not_served).await?;
                }
                Setback::Outdated => {
                    self.effort.detours = before.detours + 1;
                    (self.needs_census, reason) = (true, MOVING);
                }
                Setback::Missing(keys) => {
                    let is_progress = keys.iter().any(|key| !self.findings.keys.contains(key));
                    self.counted_discoveries +=
                        u32::from(!is_progress || self.level.lacks(Feature::TRANSACTION_CALLS));
                    self.effort.discoveries += 1;
                    self.findings.keys.extend(keys);
                }
                Setback::FunctionsHeld => {
                    // It lines up again, so that it keeps nothing waiting that could run.
                    self.withdraw();
                    self.groups.end_turn();
                    (self.priority, waits) = (None, true);
                }
                // The predictor has dropped the forecast, whose pinned times end with the holds.
                Setback::SeemsLost { group, key } => {
                    self.withdraw();
                    self.groups.end_turn();
                    // With a key, a dropped group says that it has moved, and an error names its prefix.
                    let priority = self.priority.unwrap_or_default();
                    let write = reservation(priority, key.as_deref().into_iter());
                    self.reserved.insert(group);
                    let answer = self.lost_groups.await_answer(self.groups, group, &write);
                    if Box::pin(answer).await.map_err(Ending::Failed)? {
                        // It lines up again, or all that have waited for a hot key would conflict.
                        self.withdraw();
                        self.priority = None;
                    } else {
                        (waits, reason, self.extra_time) = (true, UNPREPARED, ExtraTime::none());
                    }
                }
                Setback::NeedsAllKeys => self.needs_census = true,
                Setback::Undone { error, .. } if self.request.is_command => {
                    return Err(Ending::Failed(error));
                }
                // The predictor has dealt with these.
                Setback::Large(_) | Setback::Mismatch { .. } | Setback::Undone { .. } => {}
                Setback::TooLarge(group) => large.push(group),
                Setback::NeedsRoom(sizes) => raise_promises(&mut self.findings.promises, sizes),
                Setback::UnknownDelay(group, time_ms) => {
                    (self.decider_time, self.late_decider) = (Some((group, time_ms)), Some(group));
                    // Reservations have to last from one such slow attempt to the next.
                    self.doublings = self.doublings.max(1);
                }
                // A healthy group's answer is lost, too, if this node catches up from a checkpoint.
                Setback::Failed(group, unprepared) => {
                    self.lost_groups.note_silence(group);
                    (waits, reason, self.extra_time) = (true, unprepared, ExtraTime::none());
                }
                Setback::Changed
                | Setback::Excluded(_)
                | Setback::Silent(_)
                | Setback::Uncertain(_) => unreachable!("these end the transaction"),
            }
        }
        if !large.is_empty() {
            self.make_room(&large, outline)?;
        }
        if before.is_snapshot && self.effort.conflicts > before.conflicts {
            // Keys that change within one round trip between regions will do so again. But a read that
            // takes locks because of its client's last ones would make the next read do the same.
            let is_expected = std::mem::take(&mut self.expects_lock) && waits;
            let is_far = involved
                .iter()
                .any(|it| self.groups.distance(*it) == Distance::Far);
            self.snapshots_left = match is_far && !is_expected {
                true => 0,
                false => self.snapshots_left.saturating_sub(1),
            };
        }
        if self.counted_discoveries > MAX_DISCOVERIES {
            return Err(Ending::Failed(ELUSIVE));
        }
        if waits {
            self.extra_time.note_wait(self.groups);
        }
        self.extra_time.grant(self.groups, self.findings.keys.len());
        if self.groups.is_late() {
            return Err(Ending::Failed(reason));
        }
        if waits {
            self.groups.pause(self.backoff.next_delay()).await;
        }
        Ok(())
    }

    /// Looks for keys elsewhere. False if it is better to wait first.
    pub(super) async fn relocate(
        &mut self,
        keys: BTreeSet<Box<[u8]>>,
        not_served: &NotServed,
    ) -> Result<bool, Ending> {
        // The state that WATCH saw means nothing to another group.
        let is_gone = |key: &[u8]| keys.contains(key);
        if self.request.watched.iter().any(|(_, it)| is_gone(&it.key)) {
            return Err(Ending::Changed);
        }
        // Groups with outdated knowledge could name each other for long.
        if self.effort.detours.is_multiple_of(MAX_HOPS) {
            self.findings.hints.clear();
            self.findings.child_homes.clear();
        }
        let children = self.children_among(&keys, not_served);
        let mut is_known = self.findings.relocate(self.groups, keys, not_served);
        if let Some(locator) = children {
            is_known |= self.locate(locator).await?;
        }
        Ok(is_known && self.effort.detours <= QUICK_HOPS)
    }

    /// The search for all children of the request, if one of them was not where it was expected.
    fn children_among(
        &self,
        gone: &BTreeSet<Box<[u8]>>,
        not_served: &NotServed,
    ) -> Option<Locator> {
        let routes = self.groups.routes()?;
        let child_of = |key| routes.view().children().child_of(key);
        gone.iter()
            .map(|it| &**it)
            .chain([not_served.prefix()])
            .find_map(child_of)?;
        let keys = self
            .request
            .keys_to_locate()
            .into_iter()
            .chain(self.findings.keys.iter().map(|it| &**it));
        // Only a rehearsal asks for other keys, perhaps after a wrong guess. These get no homes.
        let named = BTreeSet::from_iter(self.request.keys());
        let unplanned = gone.difference(&self.findings.keys).map(|it| &**it);
        let guessed = Vec::from_iter(unplanned.filter(|it| !named.contains(it)));
        let creates = !self.effort.is_snapshot && guessed.is_empty();
        let children = keys
            .chain(guessed)
            .chain([not_served.prefix()])
            .filter_map(child_of)
            .collect();
        matches!(not_served, NotServed::Gone { .. })
            .then(|| Locator::new(routes.view(), children, creates))
    }

    /// Finds the homes of children; false if there was no news.
    async fn locate(&mut self, mut locator: Locator) -> Result<bool, Ending> {
        let groups = self.groups;
        while let Some((group, command)) = groups.routes().and_then(|it| locator.request(it.view()))
        {
            let sent = groups.send(group, &RequestBuf::of(command.iter().map(Vec::as_slice)));
            let answer = internal_request::parse(&sent.await.replies);
            groups
                .routes()
                .into_iter()
                .for_each(|it| locator.answered(it.view(), answer.clone()));
        }
        if let Some(error) = locator.error() {
            return Err(Ending::Failed(CommandError::composed(error)));
        }
        let Some(routes) = groups.routes() else {
            return Ok(false);
        };
        for key in self
            .request
            .keys()
            .into_iter()
            .chain(self.findings.keys.iter().map(|it| &**it))
        {
            let home = routes
                .view()
                .children()
                .child_of(key)
                .and_then(|it| locator.homes.get(it));
            self.findings
                .hints
                .extend(home.map(|home| (key.into(), *home)));
        }
        let homes = locator.homes.iter();
        (self.findings.child_homes).extend(homes.map(|(child, home)| (child[..].into(), *home)));
        Ok(!locator.homes.is_empty())
    }

    /// Lets a group with large values decide, or else lend them.
    pub(super) fn make_room(
        &mut self,
        large: &[GroupId],
        outline: &PlanOutline,
    ) -> Result<(), Ending> {
        let (decider, lenders) = (outline.involved[0], &outline.lenders[..]);
        let is_first = self.findings.decider.is_none() && large.len() == 1;
        if !is_first && self.loan_bytes < self.max_loan_bytes {
            // Up to here, loans cost less than the further round trips of a rehearsal.
            if self.level.has(Feature::NARROWED_SETS)
                && self.request.may_narrow()
                && self.findings.predictor.begin_narrowing()
            {
                return Ok(());
            }
            self.loan_bytes = self.max_loan_bytes;
            return Ok(());
        }
        self.tried
            .extend((self.loan_bytes == self.max_loan_bytes).then_some(decider));
        // What is too large for the decider are the changes of borrowed keys.
        let candidates = if large == [decider] { lenders } else { large };
        let next = candidates.iter().find(|it| !self.tried.contains(it));
        let error = match self.level.has(Feature::TRANSACTION_CALLS) {
            _ if self.max_loan_bytes < max_loan_bytes(self.level) => {
                CommandError::composed(format!(
                    "OOM The request would copy more than {} MiB of values between groups, which is all that \
                 maxmemory leaves room for; raise that, give its keys one prefix or hash tag, or move the \
                 data in parts. Nothing was done",
                    self.max_loan_bytes >> 20
                ))
            }
            true => TOO_LARGE_TO_MOVE,
            false => TOO_LARGE,
        };
        self.findings.decider = Some(*next.ok_or(Ending::Failed(error))?);
        Ok(())
    }
}

/// Has participants promise room for verdicts of these sizes, which may grow until the next attempt.
fn raise_promises(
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
