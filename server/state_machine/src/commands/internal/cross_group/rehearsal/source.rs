//! [`RehearsedSource`]: gives one run of the steps their values and replies, or guesses.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use bailiwick_authority::transactions::{CallReply, Key, KeyCall, MANY_KEYS};
use bailiwick_ids::GroupId;
use bailiwick_keyspace::key_maps::{MapByKey, SetOfKeys};
use bailiwick_keyspace::{Keyspace, TimeShift, catch_damage};

use super::guesses::{TriedCursor, first_guess};
use super::try_command::keys_of;
use super::{LocalGroups, MAX_CALL_BYTES, MAX_KEY_BYTES, Progress, Rehearsal};
use crate::commands::CommandError;
use crate::commands::internal::cross_group::calls::{
    CallSource, KeyPlace, Stop, is_listing_call, run_listing,
};
use crate::commands::internal::cross_group::sandbox::{Sandbox, load};
use crate::commands::internal::cross_group::{KeyScope, reaches_any};
use crate::commands::redis::script::too_many_steps;

/// Number of calls on one key for whose replies a run waits. Each request repeats the earlier ones, so
/// further calls are cheaper in rounds.
const MAX_AWAITED_CALLS: usize = 8;

const TOO_MANY_KEYS: CommandError = CommandError::text(
    "ERR The script uses millions of keys of different groups; give them one prefix or hash tag, or \
     work in smaller steps. Nothing was done",
);

/// Why a run has ended early.
pub(super) enum Interruption {
    Report(Progress),
    /// A command needs these keys in one place.
    NeedsValues(Vec<Key>),
}

/// What one run has done.
#[derive(Default)]
pub(super) struct RunRecord {
    pub(super) calls: Vec<(GroupId, KeyCall)>,
    /// For each step that has begun, the number of calls before it.
    pub(super) step_starts: Vec<usize>,
    /// The size of the calls in memory, including rewound ones.
    pub(super) call_bytes: usize,
    /// For the groups that answer calls themselves.
    pub(super) cursors: BTreeMap<GroupId, TriedCursor>,
    /// The [tick](Rehearsal::tick) at which it began.
    pub(super) began: u64,
    /// By step, in the order of their first use.
    pub(super) used: Vec<Vec<Key>>,
    /// The keys that patterns of SORT have not found at hand.
    pub(super) missed: BTreeSet<Key>,
    /// Number of guessed replies, and of uses of keys that only looked absent.
    pub(super) guesses: usize,
    /// True if it needed the value of a whole key, which is not here.
    pub(super) lacks_whole: bool,
    /// True if a script was ended at the limit of steps.
    pub(super) has_runaway: bool,
    /// True if a script has called `TIME`.
    pub(super) reads_time: bool,
    /// See [`Prediction::verdict_bytes`](super::Prediction::verdict_bytes).
    pub(super) verdict_bytes: BTreeMap<GroupId, usize>,
    pub(super) interruption: Option<Interruption>,
}

pub(super) struct RehearsedSource<'a>(RefCell<RunState<'a>>);

struct RunState<'a> {
    rehearsal: &'a mut Rehearsal,
    local: &'a dyn LocalGroups,
    scope: &'a KeyScope<'static>,
    record: RunRecord,
    /// The ticks at which the present step began, and the present script.
    step_began: u64,
    script_began: u64,
    /// The called keys whose values are here.
    sandboxes: BTreeMap<GroupId, (Sandbox, SetOfKeys<Key>)>,
    /// The groups and seeds of the listings that were guessed.
    guessed_listings: BTreeSet<(GroupId, u64)>,
    /// In a run that waits: the indexes of the calls on each key. `None` once they are too many, or
    /// one has had further keys.
    histories: MapByKey<Key, Option<Vec<usize>>>,
}

impl<'a> RehearsedSource<'a> {
    /// Loads the whole keys at once, since patterns of SORT do not ask for their places.
    pub(super) fn new(
        rehearsal: &'a mut Rehearsal,
        local: &'a dyn LocalGroups,
        scope: &'a KeyScope<'static>,
        scratch: &mut Keyspace,
    ) -> Self {
        let began = rehearsal.tick();
        let mut state = RunState {
            rehearsal,
            local,
            scope,
            record: RunRecord {
                began,
                ..RunRecord::default()
            },
            step_began: began,
            script_began: began,
            sandboxes: BTreeMap::new(),
            guessed_listings: BTreeSet::new(),
            histories: MapByKey::default(),
        };
        for key in state.rehearsal.whole.clone() {
            state.load(&key, scratch);
        }
        Self(RefCell::new(state))
    }

    pub(super) fn finish(self, steps: usize) -> RunRecord {
        let mut state = self.0.into_inner();
        state.end_step();
        state.record.used.resize_with(steps, Vec::new);
        state.record
    }
}

impl RunState<'_> {
    fn stop(&mut self, interruption: Interruption) -> Stop {
        self.record.interruption.get_or_insert(interruption);
        Stop
    }

    fn guess<T>(&mut self, guessed: T) -> Result<T, Stop> {
        self.record.guesses += 1;
        (self.record.guesses <= self.rehearsal.max_guesses)
            .then_some(guessed)
            .ok_or(Stop)
    }

    /// Notes the keys of the step's patterns. The scope reports all of them as missing.
    fn end_step(&mut self) {
        for key in self.scope.take_missing() {
            let is_loaded = self.note_use(&key).unwrap_or_else(|| {
                self.note_first_use(&key);
                false
            });
            if !is_loaded || !self.rehearsal.whole.contains(&key) {
                self.record.missed.insert(key);
            }
        }
    }

    /// Returns whether the key is in the decider's scratch; `None` if it has not been met.
    fn note_use(&mut self, key: &[u8]) -> Option<bool> {
        let known = self.rehearsal.keys.get_mut(key)?;
        let is_loaded = known.loaded_at >= self.record.began;
        if std::mem::replace(&mut known.used_at, self.step_began) != self.step_began {
            self.note_first_use(key);
        }
        Some(is_loaded)
    }

    fn note_first_use(&mut self, key: &[u8]) {
        if let Some(used) = self.record.used.last_mut() {
            used.push(key.into());
        }
    }

    /// Puts a key into the decider's scratch. False if its value is not here, or may not be used.
    fn load(&mut self, key: &[u8], scratch: &mut Keyspace) -> bool {
        let rehearsal = &*self.rehearsal;
        let known = rehearsal.keys.get(key).filter(|it| !it.needs_plan);
        let Some((group, entries)) = known.and_then(|it| Some((it.group, it.entries.as_ref()?)))
        else {
            return false;
        };
        let decider = rehearsal.basis(rehearsal.setup.decider).clock;
        let shift = rehearsal.basis(group).clock.shift_to(decider, None);
        load(scratch, entries, shift.unwrap_or(TimeShift::ZERO));
        if let Some(known) = self.rehearsal.keys.get_mut(key) {
            known.loaded_at = self.script_began;
        }
        true
    }

    /// An undo also removes the entries that were loaded since the last mark.
    fn unload(&mut self) {
        let keys = self.rehearsal.keys.values_mut();
        for known in keys.filter(|it| it.loaded_at == self.script_began) {
            known.loaded_at = 0;
        }
    }

    fn place(&mut self, key: &[u8], scratch: &mut Keyspace) -> Result<KeyPlace, Stop> {
        let is_loaded = self.note_use(key);
        match is_loaded {
            Some(true) => return Ok(KeyPlace::AtHand),
            None if self.rehearsal.key_bytes > MAX_KEY_BYTES => {
                return Err(self.stop(Interruption::Report(Progress::Fail(TOO_MANY_KEYS))));
            }
            None if self.rehearsal.setup.stops_at_many_keys
                && self.rehearsal.key_count() >= MANY_KEYS =>
            {
                return Err(self.stop(Interruption::Report(Progress::ManyKeys)));
            }
            _ => {}
        }
        let Some(known) = self
            .rehearsal
            .meet(key, self.local)
            .filter(|it| !it.needs_plan)
        else {
            return Err(self.stop(Interruption::Report(Progress::Replan(key.into()))));
        };
        let (group, is_called, is_measured) = (known.group, known.is_called, known.bytes.is_some());
        if is_loaded.is_none() {
            self.note_use(key);
        }
        self.rehearsal.basis(group).lend_marks(scratch);
        if is_called && !self.rehearsal.whole.contains(key) {
            Ok(KeyPlace::Called(group))
        } else if self.load(key, scratch) {
            Ok(KeyPlace::AtHand)
        } else if self.record.guesses == 0
            && self.rehearsal.waits_for_keys()
            && self.rehearsal.fetch(key, self.local).is_some()
        {
            self.place(key, scratch)
        } else if is_measured {
            self.record.lacks_whole = true;
            Err(Stop)
        } else {
            self.guess(KeyPlace::AtHand)
        }
    }

    fn reply(&mut self, group: GroupId, call: &KeyCall) -> Result<CallReply, Stop> {
        let known = self.rehearsal.groups.entry(group).or_default();
        if is_listing_call(call) {
            let listings = &mut known.remote.listings;
            let question = (call.database, call.words.clone());
            // A replica may lag, so it is not trusted after a mismatch.
            if self.rehearsal.setup.pins.is_empty() && !listings.contains_key(&question) {
                self.local.visit(group, &mut |view| {
                    let listed = catch_damage(|| run_listing(view.keyspace, view.now_ms, call));
                    if let Ok(Ok(reply)) = listed {
                        listings.insert(question.clone(), reply);
                    }
                });
            }
            return match listings.get(&question).cloned() {
                Some(reply) => Ok(reply),
                None if self.guessed_listings.insert((group, call.seed)) => {
                    self.guess(first_guess(call))
                }
                // On empty guesses, RANDOMKEY would widen its range to all keys.
                None => Err(Stop),
            };
        }
        if !known.is_remote {
            let reply = self.run_here(group, call);
            return reply.map_err(|_| self.stop(Interruption::Report(Progress::GiveUp)));
        }
        let cursor = self.record.cursors.entry(group).or_default();
        let reply = known.remote.tried.reply(cursor, call);
        if !cursor.has_diverged {
            return Ok(reply);
        }
        self.await_reply(group, call)
            .map_or_else(|| self.guess(reply), Ok)
    }

    /// Asks a group at once, so that a chain of large keys does not take a run for each.
    fn await_reply(&self, group: GroupId, call: &KeyCall) -> Option<CallReply> {
        if self.record.guesses > 0 || !self.rehearsal.waits_for_keys() {
            return None;
        }
        let [key] = keys_of(call)[..] else {
            return None;
        };
        let history = self
            .histories
            .get(key)
            .map_or(Some(&[][..]), Option::as_deref)?;
        let earlier = history.iter().map(|at| &self.record.calls[*at].1);
        let calls = earlier.chain([call]).cloned().collect();
        self.rehearsal.fetch_reply(group, calls, self.local)
    }

    /// Notes the call that is recorded next.
    fn note_history(&mut self, call: &KeyCall) {
        let keys = keys_of(call);
        for key in &keys {
            let history = self.histories.entry((*key).into());
            let history = history.or_insert_with(|| Some(Vec::new()));
            history.take_if(|it| keys.len() > 1 || it.len() + 1 >= MAX_AWAITED_CALLS);
            if let Some(history) = history {
                history.push(self.record.calls.len());
            }
        }
    }

    fn run_here(&mut self, group: GroupId, call: &KeyCall) -> Result<CallReply, CommandError> {
        let rehearsal = &*self.rehearsal;
        let basis = rehearsal.basis(group);
        let (sandbox, loaded) = self.sandboxes.entry(group).or_insert_with(|| {
            (
                Sandbox::new(basis.scratch(), rehearsal.setup.level),
                SetOfKeys::default(),
            )
        });
        for key in keys_of(call) {
            if loaded.insert(key.into())
                && let Some(entries) = rehearsal.keys.get(key).and_then(|it| it.entries.as_ref())
            {
                load(&mut sandbox.keyspace, entries, TimeShift::ZERO);
            }
        }
        sandbox.call(
            call,
            basis.clock.steady_ms,
            rehearsal.setup.pins.get(&group).copied(),
        )
    }
}

impl CallSource for RehearsedSource<'_> {
    fn begin_step(&self) {
        let mut state = self.0.borrow_mut();
        state.end_step();
        state.step_began = state.rehearsal.tick();
        let record = &mut state.record;
        record.used.push(Vec::new());
        record.step_starts.push(record.calls.len());
    }

    fn place(&self, key: &[u8], scratch: &mut Keyspace) -> Result<KeyPlace, Stop> {
        self.0.borrow_mut().place(key, scratch)
    }

    fn call(&self, group: GroupId, call: KeyCall) -> Result<CallReply, Stop> {
        let mut state = self.0.borrow_mut();
        let words = call.words.iter().map(|it| size_of::<Vec<u8>>() + it.len());
        state.record.call_bytes += size_of::<KeyCall>() + words.sum::<usize>();
        if state.record.call_bytes > MAX_CALL_BYTES {
            return Err(Stop);
        }
        let reply = state.reply(group, &call);
        if state.rehearsal.waits_for_keys() {
            state.note_history(&call);
        }
        state.record.calls.push((group, call));
        reply
    }

    fn needs_values(&self, keys: &[&[u8]]) -> Stop {
        let keys = keys.iter().copied().map(Key::from).collect();
        self.0.borrow_mut().stop(Interruption::NeedsValues(keys))
    }

    fn listing(&self, database: usize, head: &[u8]) -> Result<(Vec<GroupId>, u64), Stop> {
        let mut state = self.0.borrow_mut();
        if state.rehearsal.setup.census.is_empty() {
            return Err(state.stop(Interruption::Report(Progress::NeedsAllKeys)));
        }
        if reaches_any(head, &state.rehearsal.setup.open_prefixes) {
            return Err(state.stop(Interruption::Report(Progress::ListsOpenKeys)));
        }
        let count = state.rehearsal.key_counts().get(database).copied();
        Ok((state.rehearsal.setup.census.clone(), count.unwrap_or(0)))
    }

    fn mark(&self) -> usize {
        let mut state = self.0.borrow_mut();
        state.script_began = state.rehearsal.tick();
        state.record.calls.len()
    }

    fn rewind(&self, mark: usize) {
        let mut state = self.0.borrow_mut();
        state.unload();
        // The guessed calls have to be asked, and no more than that comes of this run.
        if state.record.guesses > 0 {
            return;
        }
        state.sandboxes.clear();
        state.histories.clear();
        state.record.cursors.clear();
        let calls = std::mem::take(&mut state.record.calls);
        drop(state);
        for (group, call) in calls.into_iter().take(mark) {
            // It has succeeded before.
            let _ = self.call(group, call);
        }
    }

    fn undone(&self, _: usize, error: &CommandError) {
        let mut state = self.0.borrow_mut();
        state.unload();
        state.record.has_runaway |= *error == too_many_steps();
    }
}
