//! [`Predictor`]: decides whether an attempt is rehearsed, and keeps the calls that were predicted.
//!
//! *Invariant: an attempt carries calls only if its plan locks each called key in the group that gets
//! the calls, and the rules allow them there.* Whether they are the right ones is up to the decider.
//!
//! *Invariant: scripts read a pinned time only if the decider's pin was taken last.* Each group with a
//! pin refuses values that other requests have written since.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bailiwick_authority::transactions::{
    CallList, Key, KeyCall, PartCalls, SMALL_VALUE_BYTES, TimePin,
};
use bailiwick_frame::KnownError;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_state_machine::commands::Prediction;

use super::attempt::Setback;
use super::key_table::PlannedKey;
use super::plan::{Assignment, TransactionPlan};
use crate::access::GroupAccess;
use crate::hints::{ScriptHabit, ScriptHints};
use crate::request::TransactionRequest;

/// Number of wrong predictions under a hold after which values are lent.
const MAX_HELD_FAILURES: u32 = 3;
/// Number of transactions that begin with a hold after two in a row were mispredicted.
const HELD_TRANSACTIONS: u8 = 64;
/// Number of consecutive runs in one group that end the habit of scattering. A few mean nothing: a script may
/// poll an empty queue, or compute a key that happens to be in the group of its declared ones.
const RUNS_IN_ONE_GROUP: u8 = 16;

/// How the decider gets at the keys of other groups. A transaction only moves to later stages, unless it
/// [begins to narrow](Predictor::begin_narrowing).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PredictionStage {
    /// Small values are lent. It is rehearsed only if one is known to be large.
    #[default]
    Direct,
    Rehearsed,
    /// The known keys are firmly reserved before the rehearsal.
    Held,
    /// Values of any size are lent. Only listings are still rehearsed.
    Lending,
}

/// A prediction, and the conditions under which it was made.
pub(super) struct Forecast {
    pub(super) prediction: Prediction,
    pub(super) seed: u64,
    pub(super) pins: BTreeMap<GroupId, TimePin>,
    pub(super) decider: GroupId,
    /// See [`TransactionPlan::decisive_steps`].
    pub(super) steps: Vec<(usize, Range<usize>)>,
}

#[derive(Default)]
pub(super) struct Predictor {
    pub(super) stage: PredictionStage,
    /// False if the request or a group rules calls out. The stage is then the last.
    may_make_calls: bool,
    /// True if listings are calls, which makes all steps central.
    pub(super) lists: bool,
    /// True once a script is expected to call `TIME`.
    pub(super) reads_time: bool,
    /// What the decider has last said about the memory of the groups.
    pub(super) lacks_memory: bool,
    /// For the next attempt only. Its lists of keys are sorted.
    pub(super) forecast: Option<Forecast>,
    /// True if the forecast has changed the keys of the plan, and so perhaps its own conditions.
    pub(super) has_changed_keys: bool,
    /// The unnamed keys that the next forecast has to keep, such as those that the decider has reported.
    pub(super) needed: BTreeSet<Key>,
    /// True once the next attempt has had a forecast. Its further rehearsals only add keys.
    has_adopted: bool,
    /// True once a script is known to use many keys that it does not name.
    pub(super) expects_many_keys: bool,
    /// True once a rehearsal was repeated in order to hold the keys that it has found.
    has_extended_holds: bool,
    was_mispredicted: bool,
    held_failures: u32,
}

impl Forecast {
    /// For each step that may find keys: its index in the request, and the keys that it has found.
    pub(super) fn found_by_step(
        &self,
        request: &TransactionRequest<'_>,
    ) -> Vec<(usize, Vec<&[u8]>)> {
        let mut all = Vec::new();
        for (&(at, _), used) in self.steps.iter().zip(&self.prediction.used) {
            if request.steps[at].finds_keys() {
                let named = BTreeSet::from_iter(request.steps[at].keys());
                let used = used.iter().map(|key| &**key);
                all.push((at, used.filter(|key| !named.contains(*key)).collect()));
            }
        }
        all
    }

    /// Whether it has pins, but not for all groups. Without one, a group cannot tell which keys were
    /// written after the pinned time.
    fn lacks_pin(&self, plan: &TransactionPlan<'_>) -> bool {
        !self.pins.is_empty() && (plan.assignments()).any(|it| !self.pins.contains_key(&it.group))
    }

    fn fits(&self, plan: &TransactionPlan<'_>) -> bool {
        let is_planned = |(group, list): (&GroupId, &CallList)| {
            plan.callable.as_ref().is_none_or(|it| it.contains(group))
                && (plan.participants.iter())
                    .any(|it| it.group == *group && it.called == list.keys.len())
        };
        self.decider == plan.decider.group
            && self.steps == plan.decisive_steps()
            && self.prediction.calls.iter().all(is_planned)
    }
}

impl Predictor {
    pub(super) fn new(groups: &impl GroupAccess, request: &TransactionRequest<'_>) -> Self {
        let (mut predictor, hints) = (Self::default(), groups.hints());
        if groups.level().lacks(Feature::TRANSACTION_CALLS) || !request.may_make_calls() {
            predictor.stage = PredictionStage::Lending;
            return predictor;
        }
        predictor.may_make_calls = true;
        predictor.lists = request.concerns_all_keys();
        for step in &request.steps {
            let habit = hints.habit(&step.command, step.args);
            predictor.reads_time |= habit.reads_time;
            if habit.holds_left > 0 {
                predictor.reach(PredictionStage::Held);
            } else if habit.scatters_left > 0 || habit.lists {
                predictor.reach(PredictionStage::Rehearsed);
            }
        }
        predictor
    }

    pub(super) fn reach(&mut self, stage: PredictionStage) {
        self.stage = self.stage.max(stage);
    }

    /// Lets a request that would only lend make calls after all. False if it could already.
    pub(super) fn begin_narrowing(&mut self) -> bool {
        let is_new = !std::mem::replace(&mut self.may_make_calls, true);
        if is_new {
            self.stage = PredictionStage::Rehearsed;
        }
        is_new
    }

    /// Has the known keys held, as Redis would keep them from other clients during so long a script.
    pub(super) fn expect_many_keys(&mut self) {
        self.expects_many_keys = true;
        self.reach(PredictionStage::Held);
    }

    /// Whether attempts do without anything that calls need.
    pub(super) fn only_lends(&self) -> bool {
        self.stage == PredictionStage::Lending && !self.lists
    }

    pub(super) fn needs_rehearsal(&self, plan: &TransactionPlan<'_>) -> bool {
        let would_travel = |key: &PlannedKey<'_>| {
            (key.is_large || key.is_awaited) && key.group != plan.decider.group
        };
        match (&self.forecast, self.stage) {
            (Some(forecast), _) => {
                !forecast.fits(plan) || self.reads_time && forecast.lacks_pin(plan)
            }
            (None, PredictionStage::Direct) => {
                self.lists || plan.table.keys.iter().any(would_travel)
            }
            (None, _) => !self.only_lends(),
        }
    }

    /// Takes the forecast for the next attempt, and replaces the `found` keys of earlier attempts'
    /// rehearsals by its own. True if some are new.
    pub(super) fn adopt(
        &mut self,
        mut forecast: Forecast,
        request: &TransactionRequest<'_>,
        found: &mut BTreeSet<Key>,
    ) -> bool {
        let by_step = forecast.found_by_step(request).into_iter();
        let used = by_step.flat_map(|it| it.1).map(Key::from);
        // Large keys are called even if they are no longer used.
        let called = forecast.prediction.calls.values().flat_map(|it| &it.keys);
        let called = called.filter(|key| found.contains(*key));
        let kept = match std::mem::replace(&mut self.has_adopted, true) {
            true => &*found,
            false => &self.needed,
        };
        // Sorting them at once is far faster than inserting each.
        let keys = BTreeSet::from_iter(used.chain(called.chain(kept).cloned()));
        let has_new_keys = !keys.is_subset(found);
        self.has_changed_keys = has_new_keys || keys.len() != found.len();
        *found = keys;
        let expected_time = self.reads_time;
        self.reads_time |= forecast.prediction.reads_time;
        let mut needs_new_pins = false;
        if forecast.prediction.reads_time && !forecast.pins.is_empty() {
            if self.expects_many_keys && self.held_failures == 0 {
                // Some of so many keys are likely to be written, so it first tries without pins.
                forecast.pins.clear();
            } else {
                // The groups of new keys may lack pins. Once is enough, unless names follow from the time.
                let lacks_holds = has_new_keys
                    && !self.expects_many_keys
                    && !std::mem::replace(&mut self.has_extended_holds, true);
                needs_new_pins = lacks_holds || !expected_time;
            }
        }
        if forecast.prediction.needs_pins && self.stage < PredictionStage::Held {
            self.reach(PredictionStage::Held);
            needs_new_pins = true;
        }
        self.forecast = (!needs_new_pins).then_some(forecast);
        has_new_keys
    }

    /// Lets a forecast of many keys go on without its pins, if the groups may have refused these. During
    /// a rebalance they would refuse new ones, too, since the arrival of a key counts as a write.
    pub(super) fn drop_refused_pins(&mut self, setbacks: &[Setback]) {
        if let Some(forecast) = &mut self.forecast
            && self.reads_time
            && setbacks.iter().any(|it| matches!(it, Setback::Overtaken))
        {
            forecast.pins.clear();
        }
    }

    /// Whether predictions were wrong too often.
    pub(super) fn has_given_up(&self) -> bool {
        self.held_failures >= MAX_HELD_FAILURES
    }

    pub(super) fn calls_of(&self, group: GroupId) -> Option<&CallList> {
        self.forecast.as_ref()?.prediction.calls.get(&group)
    }

    pub(super) fn is_called(&self, key: &PlannedKey<'_>) -> bool {
        let list = self.calls_of(key.group);
        list.is_some_and(|it| it.keys.binary_search_by(|it| (**it).cmp(key.name)).is_ok())
    }

    /// The calls of all participants.
    pub(super) fn calls(&self) -> impl Iterator<Item = &KeyCall> {
        let lists = self
            .forecast
            .iter()
            .flat_map(|it| it.prediction.calls.values());
        lists.flat_map(|it| &it.calls)
    }

    /// The size of the arguments of all calls.
    pub(super) fn call_bytes(&self) -> usize {
        self.calls().flat_map(|it| &it.words).map(Vec::len).sum()
    }

    /// What a group's part says about calls, apart from those that a decider borrows.
    pub(super) fn part_for(&self, to: &Assignment<'_>, runs_script: bool) -> Option<PartCalls> {
        let Some(forecast) = &self.forecast else {
            let limits_values = !self.only_lends() && !to.lent.is_empty();
            // The mere presence lets a decider report that its script lists keys.
            return (limits_values || runs_script && self.may_make_calls).then(|| PartCalls {
                value_bytes: if limits_values { SMALL_VALUE_BYTES } else { 0 },
                ..PartCalls::default()
            });
        };
        let lends_any_size = self.stage == PredictionStage::Lending
            || !to.is_callable
            || to
                .lent
                .iter()
                .any(|key| forecast.prediction.whole.contains(*key));
        Some(PartCalls {
            seed: Some(forecast.seed),
            pin: forecast.pins.get(&to.group).copied(),
            reads_time: self.reads_time,
            value_bytes: if lends_any_size { 0 } else { SMALL_VALUE_BYTES },
            key_counts: forecast.prediction.key_counts.clone(),
            own: self.calls_of(to.group).cloned().unwrap_or_default(),
            ..PartCalls::default()
        })
    }

    /// Chooses the stage of the next attempt, and removes the setbacks that lending avoids. True if a
    /// prediction was wrong.
    pub(super) fn learn(&mut self, setbacks: &mut Vec<Setback>, hints: &ScriptHints) -> bool {
        let (was_rehearsed, mut was_wrong) = (self.forecast.take().is_some(), false);
        self.needed.clear();
        self.has_adopted = false;
        let may_fall_back = self.may_make_calls && !self.lists;
        setbacks.retain(|setback| {
            match setback {
                Setback::Large(keys) => {
                    keys.iter().for_each(|key| hints.note_large(key));
                    self.reach(PredictionStage::Rehearsed);
                    was_wrong |= was_rehearsed;
                }
                Setback::Missing(keys) => {
                    self.needed.extend(keys.iter().cloned());
                    self.reach(PredictionStage::Rehearsed);
                    was_wrong |= was_rehearsed;
                }
                Setback::Mismatch { lacks_memory } => {
                    (self.lacks_memory, was_wrong) = (*lacks_memory, true);
                }
                Setback::NeedsAllKeys => self.lists = true,
                Setback::Undone { .. } => self.reach(PredictionStage::Lending),
                // A group may reach level 8 a moment after this node.
                Setback::Failed(_, error)
                    if may_fall_back
                        && (error.is(KnownError::MalformedInternal)
                            || error.is(KnownError::LeaderTooOld)) =>
                {
                    self.may_make_calls = false;
                    self.reach(PredictionStage::Lending);
                    return false;
                }
                _ => {}
            }
            true
        });
        if was_wrong {
            self.was_mispredicted = true;
            self.held_failures += u32::from(self.stage == PredictionStage::Held);
            self.reach(match self.has_given_up() {
                true => PredictionStage::Lending,
                false => PredictionStage::Held,
            });
        }
        was_wrong
    }

    /// Notes the habits of the scripts after a transaction's last attempt.
    pub(super) fn note_habits(
        &self,
        hints: &ScriptHints,
        request: &TransactionRequest<'_>,
        plan: &TransactionPlan<'_>,
        has_failed: bool,
    ) {
        let Some(forecast) = &self.forecast else {
            return;
        };
        // Collected first, so that a batch counts once for each script.
        let mut changes = Vec::new();
        for (at, found) in forecast.found_by_step(request) {
            let step = request.steps[at];
            let old = hints.habit(&step.command, step.args);
            let mut homes = found.iter().map(|key| plan.table.group_of(key));
            let scatters = homes.next().is_some_and(|first| {
                let named = step.keys().map(|key| plan.table.group_of(key));
                homes.chain(named).any(|it| it != first)
            });
            let habit = ScriptHabit {
                scatters_left: match scatters {
                    true => RUNS_IN_ONE_GROUP,
                    false if !has_failed => old.scatters_left.saturating_sub(1),
                    false => 0,
                },
                lists: self.lists,
                reads_time: forecast.prediction.reads_time,
                was_mispredicted: self.was_mispredicted,
                holds_left: match old.was_mispredicted && self.was_mispredicted {
                    true => HELD_TRANSACTIONS,
                    false => old.holds_left.saturating_sub(1),
                },
            };
            changes.extend((habit != old).then_some((step, habit)));
        }
        for (step, habit) in changes {
            hints.note_habit(&step.command, step.args, habit);
        }
    }
}
