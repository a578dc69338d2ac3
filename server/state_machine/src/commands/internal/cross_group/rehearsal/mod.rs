//! [`Rehearsal`]: runs the decider's steps outside the log, to predict their keys and calls.
//!
//! It reads the replicas of its node, and returns requests for the other groups. Each such *round* runs
//! the steps from their beginning, so after many, a run may wait for the answers instead.
//!
//! *Invariants:*
//!
//! * Nothing of a rehearsal is visible, and a wrong prediction only costs an attempt.
//! * No replica is locked while a step runs.
//! * A run that has guessed leads to nothing but requests.

mod asking;
mod guesses;
mod keys;
mod source;
#[cfg(test)]
mod tests;
mod try_command;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bailiwick_authority::policy::Policies;
use bailiwick_authority::transactions::{
    CallList, Key, MANY_KEYS, PartCalls, Priority, TimePin, TransactionId,
};
use bailiwick_frame::{Encoder, Protocol, RequestBuf};
use bailiwick_ids::{Feature, GroupId, Level};
use bailiwick_keyspace::key_maps::MapByKey;
use bailiwick_keyspace::{Entry, Keyspace};

pub(super) use try_command::try_calls;
pub use view::GroupView;

use super::calls::parse_call;
use super::part::PartStep;
use super::router::CallRouter;
use super::sandbox::{INPUT, Sandbox};
use super::scratch::run_steps;
use super::{KeyScope, UNPROMISED_BYTES};
use crate::commands::redis::script::too_many_steps;
use crate::commands::{
    CommandError, Group, Handler, QUICK_STEPS, ScriptInput, Scripts, StepBudget, lookup_logged,
};
use asking::{Inquiry, RemoteCalls};
use keys::KnownKey;
use source::{Interruption, RehearsedSource, RunRecord};
use view::{GroupBasis, Overlay, UNKNOWN_BASIS};

/// What a changed key adds to a verdict beside its name and value: the heads of a record and an event.
const CHANGE_BYTES: usize = 16;
/// Number of guesses at which the first run ends.
const FIRST_GUESSES: usize = 256;
/// Number of runs after which others get the thread, and the caller can check its deadline.
const RUNS_PER_TURN: usize = 8;
/// Maximum memory for the calls of one run. Beyond it, values are lent.
const MAX_CALL_BYTES: usize = 128 << 20;
/// Maximum memory for the names of the keys, and for what is known about them beside values.
const MAX_KEY_BYTES: usize = 512 << 20;
/// Further growth of the decider's keyspace in slow runs, which may create many keys, and in steps that
/// list keys, since no loan replaces a listing.
const FURTHER_GROWTH_BYTES: usize = 128 << 20;

/// What the coordinator's node knows without asking.
pub trait LocalGroups: Send + Sync {
    /// The group that serves a key; `None` if the key is open.
    fn home(&self, key: &[u8]) -> Option<GroupId>;

    /// Shows the replica of a group. False if there is none, or while a script holds it.
    fn visit(&self, group: GroupId, look: &mut dyn FnMut(GroupView<'_>)) -> bool;

    /// Blocks for a group's reply to a read. `None` if this thread must not wait, or no reply comes soon.
    fn ask(&self, _: GroupId, _: &RequestBuf) -> Option<Vec<u8>> {
        None
    }
}

/// The attempt to rehearse.
pub struct RehearsalSetup {
    /// Exactly the decider's steps, with their databases.
    pub steps: Vec<(usize, RequestBuf)>,
    /// The cluster's level.
    pub level: Level,
    pub protocol: Protocol,
    pub decider: GroupId,
    pub seed: u64,
    pub priority: Priority,
    /// The policies that the coordinator knows.
    pub policies: Option<Arc<Policies>>,
    /// For each central key of the plan that has a rule `WITHIN`: its group, and the rule's prefix.
    pub planned_rules: BTreeSet<(GroupId, Key)>,
    pub lacks_memory: bool,
    /// The size beyond which it fetches no value, since the attempt could not borrow that.
    pub max_loan_bytes: usize,
    pub pins: BTreeMap<GroupId, TimePin>,
    /// The keys that the plan has taken into account.
    pub homes: BTreeMap<Key, GroupId>,
    /// Keys that are not where the directory has them.
    pub moved: BTreeMap<Key, GroupId>,
    /// The groups that serve children, by their prefixes. The directory can only guess these.
    pub child_homes: BTreeMap<Key, GroupId>,
    /// True if it is to report [`Progress::ManyKeys`].
    pub stops_at_many_keys: bool,
    /// True if keys have moved away from an earlier attempt or rehearsal.
    pub has_met_move: bool,
    /// True if the steps are those of a batch.
    pub is_batch: bool,
    /// True if the only step is the whole request, so that its error is the client's.
    pub is_command: bool,
    /// The participants that may receive calls; `None` if all may.
    pub callable: Option<BTreeSet<GroupId>>,
    /// All groups if listings are calls, and otherwise empty.
    pub census: Vec<GroupId>,
    /// The prefixes that no listing may reach.
    pub open_prefixes: Vec<Key>,
    /// Keys that were large recently.
    pub large: BTreeSet<Key>,
    /// Keys that are called whatever their size, because they may have waiters.
    pub awaited: BTreeSet<Key>,
    /// Encoded verdicts that their participants may not have applied yet.
    pub verdicts: Vec<(GroupId, TransactionId, Vec<u8>)>,
}

/// What the decider's steps are going to need.
#[derive(Debug, Default)]
pub struct Prediction {
    /// For each participant with called keys or listings; with sorted keys, and without replies.
    pub calls: BTreeMap<GroupId, CallList>,
    /// For each call of a group, the index of the step that makes it.
    pub calling_steps: BTreeMap<GroupId, Vec<usize>>,
    /// The keys that have to be lent, whatever their size.
    pub whole: BTreeSet<Key>,
    /// The keys that were found to be large.
    pub large: BTreeSet<Key>,
    /// The keys of all groups, by database. Empty without a census.
    pub key_counts: Vec<u64>,
    /// The keys of each step, in the order of their first use.
    pub used: Vec<Vec<Key>>,
    /// True if a script may call `TIME`.
    pub reads_time: bool,
    /// True if a participant may choose IDs of a stream, which then have to agree with that time.
    pub needs_pins: bool,
    /// The estimated sizes of the verdicts that need room to be promised.
    pub verdict_bytes: BTreeMap<GroupId, usize>,
}

/// The result of [`Rehearsal::run`].
#[derive(Debug)]
pub enum Progress {
    Done(Prediction),
    /// It goes on once these reads, if any, are [answered](Rehearsal::answered).
    Ask(Vec<(GroupId, RequestBuf)>),
    /// A step uses this key, which is open, or has a rule `WITHIN` that the plan may not respect.
    Replan(Key),
    /// A step lists keys, which takes a census.
    NeedsAllKeys,
    /// A listing may match keys of an open prefix.
    ListsOpenKeys,
    /// The steps use so many keys that some would change before the attempt, unless they are held.
    ManyKeys,
    /// The transaction ends with this error.
    Fail(CommandError),
    /// It has to go on where it may take long.
    Slow,
    /// The keys change too fast, or a group has refused.
    GiveUp,
}

/// What the runs so far have found out.
pub struct Rehearsal {
    setup: RehearsalSetup,
    /// Whatever is sent has to be sorted, so that simulations repeat.
    keys: MapByKey<Key, KnownKey>,
    /// The memory of all keys that were met, without their values.
    key_bytes: usize,
    /// The size of the values that are lent because that is cheap.
    cheap_bytes: usize,
    ticks: u64,
    groups: BTreeMap<GroupId, KnownGroup>,
    /// Only grows.
    whole: BTreeSet<Key>,
    /// Number of runs that have ended because a command needed its keys in one place.
    regroupings: usize,
    /// After many of these, keys up to this size are whole instead of called.
    whole_bytes: Option<usize>,
    /// The scripts that the steps call by name; `None` before the first run.
    scripts: Option<Scripts>,
    /// Commands that add those which the decider has sent.
    script_loads: Vec<RequestBuf>,
    /// What the last [`Progress::Ask`] was about.
    asked: Vec<Inquiry>,
    rounds: usize,
    max_guesses: usize,
    contradictions: usize,
    /// True once a run has exceeded the step budget, which later ones would do again.
    is_slow: bool,
    has_failed: bool,
}

#[derive(Default)]
struct KnownGroup {
    basis: Option<GroupBasis>,
    overlay: Overlay,
    /// The size of its small values.
    small_bytes: usize,
    /// True if the value of a called key is not here, so that the group has to answer all calls.
    is_remote: bool,
    remote: RemoteCalls,
}

impl Rehearsal {
    /// Prepares a rehearsal; reads nothing yet.
    #[must_use]
    pub fn new(mut setup: RehearsalSetup) -> Self {
        let mut groups = BTreeMap::<GroupId, KnownGroup>::new();
        for (group, id, verdict) in setup.verdicts.drain(..) {
            groups
                .entry(group)
                .or_default()
                .overlay
                .verdicts
                .push((id, verdict));
        }
        Self {
            setup,
            keys: MapByKey::default(),
            key_bytes: 0,
            cheap_bytes: 0,
            ticks: 0,
            groups,
            whole: BTreeSet::new(),
            regroupings: 0,
            whole_bytes: None,
            scripts: None,
            script_loads: Vec::new(),
            asked: Vec::new(),
            rounds: 0,
            max_guesses: FIRST_GUESSES,
            contradictions: 0,
            is_slow: false,
            has_failed: false,
        }
    }

    /// Whether it may go on after [`Progress::Slow`]. A batch would keep other clients waiting.
    #[must_use]
    pub fn may_be_slow(&self) -> bool {
        !self.setup.is_batch
    }

    /// Goes as far as it can without other nodes. With `is_quick`, scripts have a step budget.
    pub fn run(&mut self, local: &dyn LocalGroups, is_quick: bool) -> Progress {
        let requests = std::mem::take(&mut self.setup.steps);
        let steps = requests.iter().map(|(database, request)| {
            let args = request.get(0);
            let command = lookup_logged(args).ok()?;
            Some(PartStep {
                command,
                database: *database,
                args,
                marks: 0,
            })
        });
        let progress = match steps.collect::<Option<Vec<_>>>() {
            Some(steps) if !self.has_failed => self.advance(&steps, local, is_quick),
            _ => Progress::GiveUp,
        };
        self.setup.steps = requests;
        progress
    }

    fn advance(
        &mut self,
        steps: &[PartStep<'_>],
        local: &dyn LocalGroups,
        is_quick: bool,
    ) -> Progress {
        if is_quick && (self.is_slow || self.waits_for_keys()) {
            return Progress::Slow;
        }
        if self.scripts.is_none() {
            self.meet_planned(steps, local);
            let lacking = self.copy_scripts(steps, local);
            if !lacking.is_empty() {
                return self.ask(&RunRecord::default(), lacking);
            }
        }
        if self.setup.census.iter().any(|it| self.lacks_basis(*it)) {
            return self.ask(&RunRecord::default(), BTreeSet::new());
        }
        // Loading a library runs its code without a budget.
        if is_quick
            && self
                .script_loads
                .iter()
                .any(|it| it.get(0).arg(0) == b"FUNCTION")
        {
            return Progress::Slow;
        }
        for _ in 0..RUNS_PER_TURN {
            let Some(record) = self.run_once(steps, local, is_quick) else {
                self.is_slow = true;
                return Progress::Slow;
            };
            if let Some(progress) = self.conclude(steps, record, local) {
                return progress;
            }
        }
        match is_quick {
            true => Progress::Slow,
            false => Progress::Ask(Vec::new()),
        }
    }

    /// Numbers the beginning of a run, step or script. A key keeps the number of its last use, which
    /// is cheaper than a set of keys for each.
    fn tick(&mut self) -> u64 {
        self.ticks += 1;
        self.ticks
    }

    fn lacks_basis(&self, group: GroupId) -> bool {
        self.groups.get(&group).is_none_or(|it| it.basis.is_none())
    }

    fn basis(&self, group: GroupId) -> &GroupBasis {
        self.groups
            .get(&group)
            .and_then(|it| it.basis.as_ref())
            .unwrap_or(&UNKNOWN_BASIS)
    }

    fn key_counts(&self) -> Vec<u64> {
        let mut sums = Vec::new();
        for group in &self.setup.census {
            let counts = &self.basis(*group).key_counts;
            sums.resize(sums.len().max(counts.len()), 0);
            sums.iter_mut().zip(counts).for_each(|(sum, it)| *sum += it);
        }
        sums
    }

    /// Copies the scripts that the steps call by name, and returns the requests for the others.
    fn copy_scripts<'s>(
        &mut self,
        steps: &[PartStep<'s>],
        local: &dyn LocalGroups,
    ) -> BTreeSet<Vec<&'s [u8]>> {
        let (scripts, mut lacking) = (self.scripts.insert(Scripts::default()), BTreeSet::new());
        let mut copy = |from: &Scripts| {
            lacking = steps
                .iter()
                .filter_map(|it| scripts.copy_called(from, &it.command, it.args))
                .collect();
        };
        if local.visit(self.setup.decider, &mut |view| copy(view.scripts)) {
            return BTreeSet::new();
        }
        copy(&Scripts::default());
        // Another group may differ from the decider, so it is not trusted after a mismatch.
        if self.setup.pins.is_empty() {
            for group in self.groups.keys() {
                local.visit(*group, &mut |view| copy(view.scripts));
            }
        }
        lacking
    }

    /// The decider's surroundings, without keys.
    fn sandbox(&mut self, steps: &[PartStep<'_>], is_quick: bool) -> Sandbox {
        let mut sandbox = Sandbox::new(self.basis(self.setup.decider).scratch(), self.setup.level);
        for step in steps {
            sandbox.keyspace.raise_databases(step.database + 1);
            sandbox.allow_for(step.args.iter());
        }
        if !self.setup.census.is_empty() || !is_quick && self.may_be_slow() {
            sandbox.allow(FURTHER_GROWTH_BYTES);
        }
        for basis in self.groups.values().filter_map(|it| it.basis.as_ref()) {
            basis.lend_marks(&mut sandbox.keyspace);
        }
        sandbox.scripts = self.scripts.take().unwrap_or_default();
        for request in self.script_loads.drain(..) {
            let (args, mut reply) = (request.get(0), Vec::new());
            if let Ok(Handler::Write(load)) = lookup_logged(args).map(|it| it.handler) {
                let out = &mut Encoder::new(&mut reply, Protocol::Resp2);
                self.has_failed |= load(&mut sandbox.context(0, None, &INPUT), args, out).is_err();
            }
        }
        self.scripts = Some(sandbox.scripts.clone());
        sandbox
    }

    /// Returns `None` if a script has exceeded its budget without a guess.
    fn run_once(
        &mut self,
        steps: &[PartStep<'_>],
        local: &dyn LocalGroups,
        is_quick: bool,
    ) -> Option<RunRecord> {
        let (mut sandbox, decider) = (self.sandbox(steps, is_quick), self.setup.decider);
        let calls = PartCalls {
            seed: Some(self.setup.seed),
            pin: self.setup.pins.get(&decider).copied(),
            key_counts: self.key_counts(),
            ..PartCalls::default()
        };
        let (budget, scope, mut replies) =
            (StepBudget::new(QUICK_STEPS), KeyScope::open(), Vec::new());
        let input = ScriptInput {
            step_budget: is_quick.then_some(&budget),
            ..INPUT
        };
        let mut ctx = sandbox.context(self.basis(decider).clock.steady_ms, calls.pin, &input);
        ctx.lacks_memory = self.setup.lacks_memory;
        let out = &mut Encoder::new(&mut replies, self.setup.protocol);
        let source = RehearsedSource::new(self, local, &scope, ctx.keyspace);
        // The decider meets any other error itself, after the same calls.
        let router = CallRouter::new(&source, &calls);
        let outcome = run_steps(&mut ctx, steps, &scope, &router, calls.pin, out);
        let mut record = RunRecord {
            reads_time: router.has_read_time.get(),
            ..source.finish(steps.len())
        };
        if self.setup.level.has(Feature::VERDICT_ROOM) {
            record.verdict_bytes = self.long_verdicts(&sandbox.keyspace);
        }
        // A loop may be endless only because of a guess.
        (outcome != Err(CommandError::StepBudget) || record.guesses > 0).then_some(record)
    }

    /// Estimates the verdicts that need a promise, from the lent keys that a run has changed in `scratch`.
    fn long_verdicts(&self, scratch: &Keyspace) -> BTreeMap<GroupId, usize> {
        let databases =
            Vec::from_iter((0..scratch.databases()).filter(|it| scratch.len_of(*it) > 0));
        let mut sizes = BTreeMap::<GroupId, usize>::new();
        for (key, known) in self
            .keys
            .iter()
            .filter(|it| it.1.group != self.setup.decider && it.1.loaded_at > 0)
        {
            let entries = databases.iter().filter_map(|it| scratch.entry(*it, key));
            let had_value = known.entries.as_ref().is_some_and(|it| !it.is_empty());
            // A copy has the version 0 until it is written.
            let written: usize = entries
                .clone()
                .filter(|it| it.version() > 0)
                .map(Entry::memory_bytes)
                .sum();
            if written > 0 || had_value && entries.count() == 0 {
                *sizes.entry(known.group).or_default() += written + 2 * key.len() + CHANGE_BYTES;
            }
        }
        sizes.retain(|_, it| *it > UNPROMISED_BYTES);
        sizes
    }

    /// Returns `None` if the steps have to run again, because keys have changed places.
    fn conclude(
        &mut self,
        steps: &[PartStep<'_>],
        mut record: RunRecord,
        local: &dyn LocalGroups,
    ) -> Option<Progress> {
        if record.call_bytes > MAX_CALL_BYTES {
            return Some(Progress::GiveUp);
        }
        // The decider would only repeat that, and keep all these keys locked meanwhile.
        if record.has_runaway
            && record.guesses == 0
            && self.setup.is_command
            && self.keys.len() >= MANY_KEYS
        {
            return Some(Progress::Fail(too_many_steps()));
        }
        self.forget_unused(&record);
        if record.guesses > self.max_guesses {
            self.max_guesses *= 2;
        }
        let is_unmeasured = self.keys.values().any(|it| it.bytes.is_none());
        if is_unmeasured {
            self.meet_listed(local);
        }
        if record.guesses > 0 || is_unmeasured || self.lacks_basis(self.setup.decider) {
            return Some(self.ask(&record, BTreeSet::new()));
        }
        let known = self.whole.len();
        for key in std::mem::take(&mut record.missed) {
            if self.meet(&key, local).is_none_or(|it| it.needs_plan) {
                return Some(Progress::Replan(key));
            }
            self.whole.insert(key);
            record.lacks_whole = true;
        }
        if self.whole.len() > known {
            return None;
        }
        let has_calls = || {
            let is_lender = |it: &KnownKey| it.group != self.setup.decider;
            !self.setup.census.is_empty() || self.called_keys().any(|it| is_lender(it.1))
        };
        let finds_whole = || {
            let keys = steps
                .iter()
                .flat_map(|it| it.command.keys.indexes(it.args).map(|at| it.args.arg(at)));
            let named = BTreeSet::from_iter(keys);
            self.whole.iter().any(|it| !named.contains(&**it))
        };
        match record.interruption.take() {
            // Without calls or unnamed keys there is nothing to predict that would be worth a large value.
            _ if record.lacks_whole && (has_calls() || finds_whole()) && self.may_fetch_whole() => {
                Some(self.ask(&record, BTreeSet::new()))
            }
            Some(Interruption::Report(progress)) => Some(progress),
            Some(Interruption::NeedsValues(keys)) => {
                (!self.bring_together(keys, local)).then_some(Progress::GiveUp)
            }
            None => Some(Progress::Done(self.prediction(record))),
        }
    }

    fn may_fetch_whole(&self) -> bool {
        let known = self.whole.iter().filter_map(|key| self.keys.get(key));
        let sizes = known
            .filter(|it| it.entries.is_none())
            .filter_map(|it| it.bytes);
        sizes.sum::<usize>() <= self.setup.max_loan_bytes
    }

    /// The group of a key that only a wrong guess has led to need not answer.
    fn forget_unused(&mut self, record: &RunRecord) {
        self.keys.retain(|key, known| {
            known.bytes.is_some()
                || known.is_called
                || self.setup.homes.contains_key(key)
                || self.whole.contains(key)
                || known.used_at >= record.began
        });
    }

    fn prediction(&self, record: RunRecord) -> Prediction {
        let mut calls = BTreeMap::<GroupId, CallList>::new();
        let is_used = |(key, known): &(&Key, &KnownKey)| {
            known.used_at >= record.began || self.setup.homes.contains_key(*key)
        };
        for (key, known) in self.called_keys().filter(is_used) {
            calls.entry(known.group).or_default().keys.push(key.clone());
        }
        calls.values_mut().for_each(|it| it.keys.sort_unstable());
        let mut calling_steps = BTreeMap::<GroupId, Vec<usize>>::new();
        for (at, (group, call)) in record.calls.into_iter().enumerate() {
            let step = record.step_starts.partition_point(|start| *start <= at) - 1;
            calling_steps.entry(group).or_default().push(step);
            calls.entry(group).or_default().calls.push(call);
        }
        calls.remove(&self.setup.decider);
        calling_steps.remove(&self.setup.decider);
        let large = self.keys.iter().filter(|it| it.1.is_large);
        let writes_stream =
            |call| parse_call(call).is_ok_and(|(it, _)| it.group == Group::Stream && it.is_write());
        Prediction {
            needs_pins: record.reads_time
                && self.setup.level.has(Feature::TIME_FLOORS)
                && calls.values().flat_map(|it| &it.calls).any(writes_stream),
            calls,
            calling_steps,
            whole: self.whole.clone(),
            large: large.map(|it| it.0.clone()).collect(),
            key_counts: self.key_counts(),
            used: record.used,
            verdict_bytes: record.verdict_bytes,
            // A run that lacks a value has stopped early.
            reads_time: record.reads_time || record.lacks_whole,
        }
    }
}
