//! Drives a [`Rehearsal`] of the decider's steps: takes the holds, and asks the groups what this node's
//! replicas cannot tell.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use bailiwick_authority::authority::NotServed;
use bailiwick_authority::transactions::{GroupTime, Key, MANY_KEYS, PartReport, TimePin};
use bailiwick_frame::RequestBuf;
use bailiwick_group::proposal::ProposalOutcome;
use bailiwick_keyspace::slot_range::covers;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{Progress, Rehearsal, RehearsalSetup};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::attempt::{SLOW, Setback, TransactionAttempt};
use super::coordinator::USES_PER_MS;
use super::extra_time::ExtraTime;
use super::lost_groups::LostGroups;
use super::predicting::{Forecast, PredictionStage};
use crate::access::{Distance, GroupAccess};
use crate::census::HAS_OPEN_KEYS;
use crate::waits::finish_within;
use bailiwick_cluster::routing::fan_out::error_of;

/// Holds last for the attempt's patience, and are renewed after this share of it.
const HOLD_RENEWAL_PERCENT: u64 = 40;
/// Number of renewals within one run or round of requests. A lost group or an endless script must not
/// keep the keys of other groups held.
const MAX_RENEWALS: u32 = 2;
/// The same within a run on many keys. The limits of steps and of keys end it earlier.
const MAX_RENEWALS_OF_LONG_RUN: u32 = 150;
/// Number of rounds in a row that a rehearsal of many keys repeats because some of them are moving.
const MAX_REPEATED_ROUNDS: u32 = 4;
/// Time in which a move usually ends, and the directory learns of that.
const MOVE_PAUSE: Duration = Duration::from_millis(50);

/// What the coordinator tells a rehearsal.
#[derive(Clone, Copy)]
pub(super) struct RehearsalTerms<'a> {
    /// Keys that are not where the directory has them.
    pub(super) moved: &'a BTreeMap<Key, GroupId>,
    pub(super) child_homes: &'a BTreeMap<Key, GroupId>,
    pub(super) has_met_move: bool,
    pub(super) extra_time: &'a ExtraTime,
    pub(super) lost_groups: &'a LostGroups,
}

/// What a rehearsal has come to.
pub(super) enum RehearsalEnd {
    Predicted(Box<Forecast>),
    /// The plan has to consider this key before its value may be used.
    Found(Key),
    /// It has stopped, and has to begin again under a hold.
    ManyKeys,
}

/// The keys of a rehearsal's request. Only `_TRY request numkeys key..` has any.
fn keys_of(words: &RequestBuf) -> impl Iterator<Item = Key> {
    words.get(0).iter().skip(3).map(Key::from)
}

impl<G: GroupAccess> TransactionAttempt<'_, G> {
    /// Predicts the calls of the plan. The caller has to end the holds.
    pub(super) async fn rehearse(
        &self,
        terms: RehearsalTerms<'_>,
    ) -> Result<RehearsalEnd, Vec<Setback>> {
        if self.predictor.forecast.is_some() && !self.predictor.has_changed_keys {
            // Keys have moved since the last rehearsal.
            return Err(self.mismatch());
        }
        self.check_deadline()?;
        self.supply_scripts().await?;
        let renewals_left = Cell::new(0);
        if self.predictor.stage < PredictionStage::Held {
            return (self.run_rehearsal(BTreeMap::new(), terms, &renewals_left)).await;
        }
        let pins = self.take_holds().await?;
        let renew = |further_ms| {
            for to in self.plan.assignments() {
                drop(self.send_hold(to, pins.get(&to.group).copied(), further_ms));
            }
        };
        let mut running = pin!(self.run_rehearsal(pins.clone(), terms, &renewals_left));
        let renewal = Duration::from_millis(self.head.patience_ms * HOLD_RENEWAL_PERCENT / 100);
        loop {
            let mut ends = finish_within(self.groups, renewal, [running.as_mut()]).await;
            match ends.remove(0) {
                Some(Ok(RehearsalEnd::Predicted(forecast))) if self.predictor.expects_many_keys => {
                    // The holds have to last until so large an attempt has reached the decider.
                    let keys: usize = forecast.prediction.used.iter().map(Vec::len).sum();
                    renew((keys / USES_PER_MS) as u64);
                    return Ok(RehearsalEnd::Predicted(forecast));
                }
                Some(end) => return end,
                None if renewals_left.get() > 0 => {
                    renewals_left.set(renewals_left.get() - 1);
                    renew(0);
                }
                None => {}
            }
        }
    }

    /// Holds the keys of the plan, and returns the pins of its groups. These tell one time.
    async fn take_holds(&self) -> Result<BTreeMap<GroupId, TimePin>, Vec<Setback>> {
        let (all, mut pins) = (Vec::from_iter(self.plan.assignments()), BTreeMap::new());
        let mut times = BTreeMap::new();
        // The decider comes first in the list. `TIME` is its pin, which has to follow the others.
        let (last_round, first_round) = all.split_at(usize::from(self.predictor.reads_time));
        for round in [first_round, last_round] {
            let sent = round
                .iter()
                .map(|it| (it.group, self.send_hold(it, None, 0)));
            let outcomes = self.await_groups(sent.collect()).await?;
            for (from, outcome) in round.iter().zip(outcomes) {
                let answer = self.judge(from, outcome).map_err(|it| vec![it])?;
                if let PartReport::Held(pin, offset) = answer.report() {
                    pins.insert(from.group, pin);
                    times.extend(offset.map(|it| (from.group, GroupTime::of_pin(pin, it))));
                }
            }
        }
        if let Some(own) = times.get(&self.plan.decider.group) {
            let scripts = self
                .request
                .steps
                .iter()
                .filter(|it| it.command.runs_script());
            let floor = own.common_floor(times.values().copied(), scripts.count());
            for (group, time) in &times {
                pins.entry(*group)
                    .and_modify(|it| it.told_us = time.told_after(floor));
            }
        }
        Ok(pins)
    }

    async fn run_rehearsal(
        &self,
        pins: BTreeMap<GroupId, TimePin>,
        terms: RehearsalTerms<'_>,
        renewals_left: &Cell<u32>,
    ) -> Result<RehearsalEnd, Vec<Setback>> {
        let setup = self.rehearsal_setup(pins.clone(), terms);
        let (seed, hinted) = (setup.seed, setup.large.clone());
        let mut rehearsal = Rehearsal::new(setup);
        let (planned, mut repeated_rounds) = (self.plan.table.keys.len(), 0);
        let prediction = loop {
            renewals_left.set(match self.predictor.expects_many_keys {
                true => MAX_RENEWALS_OF_LONG_RUN,
                false => MAX_RENEWALS,
            });
            let progress;
            (rehearsal, progress) = self.groups.rehearse(rehearsal).await;
            renewals_left.set(MAX_RENEWALS);
            match progress {
                Progress::Done(prediction) => break prediction,
                Progress::Ask(requests) => {
                    (terms.extra_time).grant(self.groups, rehearsal.key_count().max(planned));
                    let may_repeat = repeated_rounds < MAX_REPEATED_ROUNDS
                        && !self.request.is_batch
                        && rehearsal.key_count() >= MANY_KEYS;
                    if let Some(lost) = self.lost_group_setback(&requests, terms.lost_groups) {
                        return Err(vec![lost]);
                    }
                    if self.answer(&mut rehearsal, &requests, may_repeat).await? {
                        repeated_rounds = 0;
                    } else {
                        repeated_rounds += 1;
                        self.groups.sleep(MOVE_PAUSE).await;
                    }
                }
                Progress::Replan(key) => return Ok(RehearsalEnd::Found(key)),
                Progress::ManyKeys => return Ok(RehearsalEnd::ManyKeys),
                Progress::NeedsAllKeys => return Err(vec![Setback::NeedsAllKeys]),
                Progress::ListsOpenKeys => {
                    return Err(vec![Setback::Failed(
                        self.plan.decider.group,
                        HAS_OPEN_KEYS,
                    )]);
                }
                Progress::Fail(error) => {
                    return Err(vec![Setback::Failed(self.plan.decider.group, error)]);
                }
                // With no key to blame, a batch cuts its scripts.
                Progress::Slow if self.request.is_batch => {
                    return Err(vec![Setback::Excluded(BTreeSet::new())]);
                }
                Progress::Slow | Progress::GiveUp => return Err(self.mismatch()),
            }
        };

        let hints = self.groups.hints();
        (hinted.difference(&prediction.large)).for_each(|key| hints.note_small(key));
        (prediction.large.difference(&hinted)).for_each(|key| hints.note_large(key));
        Ok(RehearsalEnd::Predicted(Box::new(Forecast {
            prediction,
            seed,
            pins,
            decider: self.plan.decider.group,
            steps: self.plan.decisive_steps(),
        })))
    }

    fn rehearsal_setup(
        &self,
        pins: BTreeMap<GroupId, TimePin>,
        terms: RehearsalTerms<'_>,
    ) -> RehearsalSetup {
        let (plan, priority) = (self.plan, self.head.priority);
        let steps = plan.decider.steps.iter().map(|planned| {
            let mut words = Vec::new();
            planned.put_words(self.request, &plan.table, None, &mut words);
            let database = self.request.steps[planned.step].database;
            (database, RequestBuf::of(words.iter().copied()))
        });
        let keys = plan.table.keys.iter();
        let keys = keys.filter(|it| it.is_central || it.group == plan.decider.group);
        let census = plan.assignments().filter(|it| it.share.is_some());
        let policies = self.groups.policies();
        let central = keys.clone().filter(|it| it.is_central);
        let planned_rules = BTreeSet::from_iter(central.filter_map(|key| {
            let (prefix, _) = policies.as_ref()?.within(key.name)?;
            Some((key.group, Key::from(prefix)))
        }));
        RehearsalSetup {
            steps: steps.collect(),
            level: self.groups.level(),
            protocol: self.request.protocol,
            decider: plan.decider.group,
            seed: xxh3_64_with_seed(priority.first.to_string().as_bytes(), priority.since_us),
            priority,
            policies,
            planned_rules,
            max_loan_bytes: self.max_loan_bytes,
            lacks_memory: self.predictor.lacks_memory,
            pins,
            homes: keys.clone().map(|it| (it.name.into(), it.group)).collect(),
            moved: terms.moved.clone(),
            child_homes: terms.child_homes.clone(),
            // The hold of a script that lists keys would stop whole groups.
            stops_at_many_keys: !self.request.is_batch
                && !self.predictor.lists
                && !self.predictor.expects_many_keys,
            has_met_move: terms.has_met_move && self.predictor.expects_many_keys,
            is_batch: self.request.is_batch,
            is_command: self.request.is_command,
            callable: match self.predictor.stage {
                PredictionStage::Lending => Some(BTreeSet::new()),
                _ => plan.callable.clone(),
            },
            census: census.map(|it| it.group).collect(),
            open_prefixes: self.open_prefixes.to_vec(),
            awaited: (keys.clone().filter(|it| it.is_awaited))
                .map(|it| it.name.into())
                .collect(),
            large: keys
                .filter(|it| it.is_large)
                .map(|it| it.name.into())
                .collect(),
            verdicts: self.groups.hints().verdicts(),
        }
    }

    /// The setback if [`Self::answer`] would have a lone transaction wait for a group that seems lost.
    fn lost_group_setback(
        &self,
        requests: &[(GroupId, RequestBuf)],
        lost_groups: &LostGroups,
    ) -> Option<Setback> {
        if self.request.is_batch {
            return None;
        }
        let is_planned = |group| self.plan.assignments().any(|it| it.group == group);
        let is_asked_last = |group| !is_planned(group) && self.groups.seems_lost(group);
        let asks_all = requests.iter().all(|it| is_asked_last(it.0));
        let mut asked = requests.iter().filter(|it| asks_all || is_planned(it.0));
        let (group, words) = asked.find(|it| lost_groups.must_await(self.groups, it.0))?;
        let (group, key) = (*group, keys_of(words).next());
        Some(Setback::SeemsLost { group, key })
    }

    /// Sends the requests of a rehearsal, and gives it the replies. With `may_repeat`, it keeps what it
    /// has read if other keys are moving, and the result is false.
    async fn answer(
        &self,
        rehearsal: &mut Rehearsal,
        requests: &[(GroupId, RequestBuf)],
        may_repeat: bool,
    ) -> Result<bool, Vec<Setback>> {
        self.check_deadline()?;
        let groups = self.groups;
        let is_unplanned = |group| self.plan.assignments().all(|it| it.group != group);
        let would_delay_batch = |group| {
            self.request.is_batch
                && is_unplanned(group)
                && (groups.distance(group) == Distance::Far || groups.seems_lost(group))
        };
        if let Some((_, words)) = requests.iter().find(|it| would_delay_batch(it.0)) {
            return Err(vec![Setback::Missing(keys_of(words).collect())]);
        }
        // A lost group is asked last: other answers may show that only a guess has led there.
        let (lost, others): (Vec<_>, Vec<_>) = (requests.iter().enumerate())
            .partition(|(_, (to, _))| is_unplanned(*to) && groups.seems_lost(*to));
        let asked = if others.is_empty() { lost } else { others };
        let sent = asked
            .iter()
            .map(|(_, (to, words))| (*to, groups.send(*to, words)));
        let outcomes = self.await_groups(sent.collect()).await?;
        let mut is_answered = true;
        for ((at, (group, words)), mut outcome) in asked.into_iter().zip(outcomes) {
            if let Some(refusal) = outcome.unserved.pop().map(|it| it.not_served) {
                if may_repeat && rehearsal.forget_unread(*group) {
                    is_answered = false;
                    continue;
                }
                let is_gone = matches!(refusal, NotServed::Gone { .. });
                let gone = keys_of(words).filter(|key| is_gone && covers(refusal.prefix(), key));
                let gone = gone.collect();
                return Err(vec![Setback::NotServed(refusal, gone)]);
            }
            if let Some(error) = error_of(&outcome.replies) {
                return Err(vec![Setback::Failed(*group, error)]);
            }
            rehearsal.answered(at, &outcome.replies);
        }
        Ok(is_answered)
    }

    /// Waits for all answers; a batch does so for a limited time.
    async fn await_groups(
        &self,
        sent: Vec<(GroupId, G::Sent)>,
    ) -> Result<Vec<ProposalOutcome>, Vec<Setback>> {
        let (asked, sent): (Vec<_>, Vec<_>) = sent.into_iter().unzip();
        let mut outcomes = Vec::new();
        if self.request.is_batch {
            let answers = finish_within(self.groups, self.silence_limit(), sent).await;
            for (group, answer) in asked.into_iter().zip(answers) {
                outcomes.push(answer.ok_or_else(|| vec![Setback::Silent(group)])?);
            }
        } else {
            for sent in sent {
                outcomes.push(sent.await);
            }
        }
        Ok(outcomes)
    }

    fn check_deadline(&self) -> Result<(), Vec<Setback>> {
        match self.groups.is_late() {
            true => Err(vec![Setback::Failed(self.plan.decider.group, SLOW)]),
            false => Ok(()),
        }
    }

    fn mismatch(&self) -> Vec<Setback> {
        let lacks_memory = self.predictor.lacks_memory;
        vec![Setback::Mismatch { lacks_memory }]
    }
}
