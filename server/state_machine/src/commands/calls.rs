//! Records of the commands that scripts call, used for statistics, for monitors, and for
//! client-side caching of keys that scripts have read.
//!
//! A script in the log runs on all replicas, and **one node keeps records**: the client's node,
//! when it applies the entry; if that is not a member of the group, the group's leader. On other
//! nodes a call only costs a check of one flag. Records are not part of the state, and those of an
//! undone attempt are dropped.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use bailiwick_frame::Args;

use super::{CommandError, CommandRef, Flag, Outcome};
use crate::acl::Reason;

/// Commands, keys and channels that were denied to scripts, each behind its [step](ShownCall::step).
pub type DeniedCalls = Vec<(usize, (Reason, Vec<u8>))>;

/// The keys that scripts have read; `None` if they are unknown, or too many.
pub type ScriptReads = Option<BTreeSet<Box<[u8]>>>;

/// A reader that is no client: its keys go back with the replies, and are not left in the records.
pub const ANONYMOUS_READER: u64 = u64::MAX;

/// Maximum number of denials recorded for one client's scripts at a time, or for one step.
const MAX_DENIED: usize = 16;
/// Maximum size of the calls that monitors are shown for one batch of entries; further calls are
/// not shown.
const MAX_SHOWN_BYTES: usize = 16 << 20;
/// Maximum number of keys read by scripts for a client at once. If there are more, they are not
/// listed.
const MAX_READ_KEYS: usize = 10_000;
/// Maximum total size of these keys in bytes.
const MAX_READ_BYTES: usize = 1 << 20;

/// Settings for keeping records.
#[derive(Clone, Copy, Debug)]
pub struct CallRecording {
    /// Clock that returns nanoseconds since some fixed time.
    pub clock: fn() -> u64,
    /// True if the requests are recorded, for monitors.
    pub shows: bool,
    /// True if records are also kept for clients whose nodes are not members.
    pub serves_others: bool,
}

/// Collects records.
#[derive(Debug, Default)]
pub struct Calls {
    wants: Cell<Option<CallRecording>>,
    is_on: Cell<bool>,
    reader: Cell<u64>,
    step: Cell<usize>,
    called: RefCell<Option<Box<ScriptCalls>>>,
    /// Statistics of the running script, by command number. Most scripts have no other records, and
    /// so allocate nothing.
    runs: RefCell<Vec<(usize, Runs)>>,
    /// `None` unless the scripts are those of a client of this node.
    denied: RefCell<Option<DeniedCalls>>,
}

/// Commands called by scripts.
#[derive(Debug, Default)]
pub struct ScriptCalls {
    /// Statistics by command number.
    pub commands: BTreeMap<usize, Runs>,
    /// Number of error replies, by the first word of the error. The error of a script as a whole
    /// does not count.
    pub errors: BTreeMap<String, u64>,
    /// The requests, in order, for monitors.
    pub shown: Vec<ShownCall>,
    /// Keys read for each client; `None` if there are too many.
    pub read: BTreeMap<u64, ScriptReads>,
    shown_bytes: usize,
    read_bytes: usize,
    last_error: Option<String>,
}

/// A command that a script has called.
#[derive(Clone, Debug)]
pub struct ShownCall {
    /// The index of its script in a transaction across groups; 0 outside of these.
    pub step: usize,
    pub database: usize,
    pub words: Vec<Box<[u8]>>,
}

/// Statistics of one command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Runs {
    pub calls: u64,
    /// Total run time in nanoseconds.
    pub nanos: u64,
    /// Number of calls that failed.
    pub failed: u64,
    /// Number of calls refused before they ran.
    pub rejected: u64,
}

impl Calls {
    /// Sets how records are kept from the next [`Calls::begin`] on.
    pub fn prepare(&self, wants: CallRecording) {
        self.wants.set(Some(wants));
    }

    /// Starts to record calls, and the keys that they read for this client; 0 for no client.
    pub fn begin(&self, reader: u64) {
        self.is_on.set(self.wants.get().is_some());
        self.reader.set(reader);
        self.step.set(0);
        self.denied.replace(Some(Vec::new()));
    }

    /// Notes the index of the next step of a transaction across groups, which may be of any client. It
    /// is 0 outside of these.
    pub(crate) fn begin_step(&self, step: usize) {
        self.step.set(step);
    }

    /// Like [`Calls::begin`], for a client whose node is not a member of the group.
    pub fn begin_for_others(&self) {
        let serves = self.wants.get().is_some_and(|wants| wants.serves_others);
        self.is_on.set(serves);
        self.reader.set(0);
    }

    /// Runs a command after [`Calls::begin_for_others`], and adds the keys that its scripts read to
    /// `reads`. Replicas that keep no records do so too, because any of them may have to answer.
    pub(crate) fn list_reads(
        &self,
        reads: &mut ScriptReads,
        run: impl FnOnce() -> Outcome,
    ) -> Outcome {
        let keeps_records = self.is_on.replace(true);
        let before = (!keeps_records).then(|| self.begin_script());
        self.reader.set(ANONYMOUS_READER);
        let outcome = run();
        add_script_reads(reads, self.script_reads());
        if let Some(before) = before {
            self.undo(before);
        }
        outcome
    }

    /// Returns the keys of the current reader; to be called once, before [`Calls::end`].
    #[must_use]
    pub fn script_reads(&self) -> ScriptReads {
        let mut called = self.called.borrow_mut();
        let keys = called.as_mut().and_then(|called| match self.reader.get() {
            ANONYMOUS_READER => called.read.remove(&ANONYMOUS_READER),
            client => called.read.get(&client).cloned(),
        });
        keys.unwrap_or_else(|| self.are_on().then(BTreeSet::new))
    }

    /// Stops recording, and returns what was denied to the client's scripts.
    pub fn end(&self) -> DeniedCalls {
        self.is_on.set(false);
        self.denied.take().unwrap_or_default()
    }

    /// Records a call that the script's user may not make.
    pub(super) fn deny(&self, describe: impl FnOnce() -> (Reason, Vec<u8>)) {
        let (mut denied, step) = (self.denied.borrow_mut(), self.step.get());
        if let Some(denied) = denied.as_mut()
            && denied.iter().rev().take_while(|it| it.0 == step).count() < MAX_DENIED
        {
            denied.push((step, describe()));
        }
    }

    /// Runs a script, and drops its denials if it is to run again on another thread.
    pub(super) fn unless_repeated(&self, run: impl FnOnce() -> Outcome) -> Outcome {
        let before = self.denials();
        let outcome = run();
        if outcome == Err(CommandError::StepBudget) {
            self.drop_denials(before);
        }
        outcome
    }

    /// The number of denials so far.
    pub(super) fn denials(&self) -> usize {
        self.denied.borrow().as_ref().map_or(0, Vec::len)
    }

    /// Drops the denials behind the first so many.
    pub(super) fn drop_denials(&self, kept: usize) {
        if let Some(denied) = &mut *self.denied.borrow_mut() {
            denied.truncate(kept);
        }
    }

    /// The number of calls that have been recorded for monitors.
    #[must_use]
    pub fn shown_count(&self) -> usize {
        self.called.borrow().as_ref().map_or(0, |it| it.shown.len())
    }

    /// Removes and returns those behind the first so many.
    #[must_use]
    pub fn take_shown(&self, kept: usize) -> Vec<ShownCall> {
        let mut called = self.called.borrow_mut();
        let shown = called.as_mut().map(|it| &mut it.shown);
        shown.map_or_else(Vec::new, |it| it.split_off(kept.min(it.len())))
    }

    /// Removes and returns the records; `None` if there are none.
    #[must_use]
    pub fn take(&self) -> Option<Box<ScriptCalls>> {
        self.called.take()
    }

    /// Whether calls are recorded.
    pub(super) fn are_on(&self) -> bool {
        self.is_on.get()
    }

    /// Begins a script and returns the records so far, which must be passed to [`Calls::keep`] or
    /// [`Calls::undo`].
    pub(super) fn begin_script(&self) -> Option<Box<ScriptCalls>> {
        self.called.take()
    }

    /// Ends a script with this outcome. An error that the script has passed on counts only as the
    /// script's own.
    pub(super) fn keep(&self, before: Option<Box<ScriptCalls>>, outcome: &Outcome) {
        self.keep_records(before, outcome);
        for (command, runs) in self.runs.borrow_mut().drain(..) {
            self.note(|called| called.commands.entry(command).or_default().add(runs));
        }
    }

    fn keep_records(&self, before: Option<Box<ScriptCalls>>, outcome: &Outcome) {
        let Some(mut called) = self.called.take() else {
            self.called.replace(before);
            return;
        };
        if let (Err(error), Some(last)) = (outcome, called.last_error.take())
            && bailiwick_frame::passes_on_error(&error.to_string(), &last)
            && let Some(count) = called.errors.get_mut(first_word(&last))
        {
            *count -= 1;
        }
        if let Some(mut all) = before {
            all.absorb(*called);
            called = all;
        }
        self.called.replace(Some(called));
    }

    /// Drops the records of a script that was undone.
    pub(super) fn undo(&self, before: Option<Box<ScriptCalls>>) {
        self.called.replace(before);
        self.runs.borrow_mut().clear();
    }

    fn count(&self, command: CommandRef, more: Runs) {
        let mut all = self.runs.borrow_mut();
        match all.iter_mut().find(|(id, _)| *id == command.id()) {
            Some((_, runs)) => runs.add(more),
            None => all.push((command.id(), more)),
        }
    }

    fn note(&self, note: impl FnOnce(&mut ScriptCalls)) {
        note(self.called.borrow_mut().get_or_insert_default());
    }

    /// Records a command for monitors.
    pub(super) fn show(&self, command: CommandRef, database: usize, args: Args<'_>) {
        let is_secret = command.has(Flag::SkipMonitor) || command.has(Flag::Admin);
        if is_secret || !self.wants.get().is_some_and(|wants| wants.shows) {
            return;
        }
        self.note(|called| {
            if called.shown_bytes < MAX_SHOWN_BYTES {
                called.shown_bytes += args.iter().map(|arg| arg.len() + 32).sum::<usize>();
                called.shown.push(ShownCall {
                    step: self.step.get(),
                    database,
                    words: args.iter().map(Box::from).collect(),
                });
            }
        });
    }

    /// Records keys that are about to be read.
    pub(super) fn read<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        let reader = self.reader.get();
        if reader == 0 {
            return;
        }
        self.note(|called| {
            let read = called.read.entry(reader);
            let read = read.or_insert_with(|| Some(BTreeSet::new()));
            for key in keys {
                if let Some(known) = read
                    && !known.contains(key)
                {
                    called.read_bytes += key.len();
                    known.insert(key.into());
                    if known.len() > MAX_READ_KEYS || called.read_bytes > MAX_READ_BYTES {
                        *read = None;
                    }
                }
            }
        });
    }

    /// Runs a command and records statistics about it.
    pub(super) fn run(&self, command: CommandRef, run: impl FnOnce() -> Outcome) -> Outcome {
        let Some(clock) = self.wants.get().map(|wants| wants.clock) else {
            return run();
        };
        let started = clock();
        let outcome = run();
        let nanos = clock().saturating_sub(started);
        let runs = Runs {
            calls: 1,
            nanos,
            failed: outcome.is_err().into(),
            rejected: 0,
        };
        self.count(command, runs);
        if let Err(error) = &outcome {
            self.note(|called| called.note_error(error));
        }
        outcome
    }

    /// Records a command that was refused or does not exist.
    pub(super) fn reject(&self, command: Option<CommandRef>, error: &CommandError) {
        self.note(|called| {
            if let Some(command) = command {
                called.commands.entry(command.id()).or_default().rejected += 1;
            }
            called.note_error(error);
        });
    }
}

impl Runs {
    fn add(&mut self, more: Self) {
        self.calls += more.calls;
        self.nanos += more.nanos;
        self.failed += more.failed;
        self.rejected += more.rejected;
    }
}

impl ScriptCalls {
    fn note_error(&mut self, error: &CommandError) {
        let text = error.to_string();
        *self.errors.entry(first_word(&text).to_owned()).or_default() += 1;
        self.last_error = Some(text);
    }

    /// Appends the records of a later script.
    fn absorb(&mut self, mut other: Self) {
        for (command, runs) in other.commands {
            self.commands.entry(command).or_default().add(runs);
        }
        for (error, count) in other.errors {
            *self.errors.entry(error).or_default() += count;
        }
        if self.shown_bytes < MAX_SHOWN_BYTES {
            self.shown_bytes += other.shown_bytes;
            self.shown.append(&mut other.shown);
        }
        for (reader, keys) in other.read {
            let all = self
                .read
                .entry(reader)
                .or_insert_with(|| Some(BTreeSet::new()));
            match (&mut *all, keys) {
                (Some(all), Some(mut keys)) => all.append(&mut keys),
                _ => *all = None,
            }
        }
    }
}

/// Adds the keys that further scripts have read.
pub fn add_script_reads(all: &mut ScriptReads, more: ScriptReads) {
    *all = all.take().zip(more).and_then(|(mut all, more)| {
        all.extend(more);
        (all.len() <= MAX_READ_KEYS).then_some(all)
    });
}

fn first_word(text: &str) -> &str {
    text.split(' ').next().unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::ArgRange;

    use super::*;
    use crate::commands::find;

    fn calls() -> Calls {
        let calls = Calls::default();
        calls.prepare(CallRecording {
            clock: || 7,
            shows: true,
            serves_others: false,
        });
        calls
    }

    fn get() -> CommandRef {
        find(b"get").expect("it is there")
    }

    #[test]
    fn notes_are_taken_only_where_they_are_wanted() {
        let calls = calls();
        assert!(!calls.are_on());
        calls.begin_for_others();
        assert!(!calls.are_on());
        calls.begin(0);
        assert!(calls.are_on());
        calls.end();
        assert!(!calls.are_on());
        Calls::default().begin(0);
        assert!(!Calls::default().are_on());
    }

    #[test]
    fn an_error_that_a_script_passes_on_is_its_own_and_what_is_undone_was_never_called() {
        let calls = calls();
        calls.begin(0);
        let error = CommandError::text("WRONGTYPE of a kind");
        let passed_on = CommandError::text("WRONGTYPE of a kind script: f, on line 1.");
        for outcome in [Ok(()), Err(passed_on), Err(CommandError::text("ERR other"))] {
            let before = calls.begin_script();
            let failed = calls.run(get(), || Err(error.clone()));
            assert_eq!(failed, Err(error.clone()));
            calls.keep(before, &outcome);
        }
        let before = calls.begin_script();
        calls.reject(Some(get()), &error);
        calls.undo(before);
        let called = calls.take().expect("there are notes");
        assert_eq!(called.errors["WRONGTYPE"], 2);
        let runs = Runs {
            calls: 3,
            nanos: 0,
            failed: 3,
            rejected: 0,
        };
        assert_eq!(called.commands[&get().id()], runs);
        assert!(calls.take().is_none());
    }

    #[test]
    fn what_is_shown_and_remembered_has_a_bound() {
        let calls = calls();
        calls.begin(5);
        calls.read([&b"a"[..], b"b", b"a"].into_iter());
        let called = calls.take().expect("there are notes");
        assert_eq!(called.read[&5].as_ref().map(BTreeSet::len), Some(2));
        let keys: Vec<String> = (0..=MAX_READ_KEYS).map(|n| n.to_string()).collect();
        calls.read(keys.iter().map(String::as_bytes));
        let bytes = vec![b'x'; MAX_SHOWN_BYTES];
        let range = [ArgRange {
            start: 0,
            end: MAX_SHOWN_BYTES as u32,
        }];
        for _ in 0..2 {
            calls.show(get(), 3, Args::new(&bytes, &range));
        }
        let called = calls.take().expect("there are notes");
        assert_eq!(called.read[&5], None);
        assert_eq!(called.shown.len(), 1);
    }
}
