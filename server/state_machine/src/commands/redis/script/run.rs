//! Runs a script or function, and undoes it if it is aborted.
//!
//! If a script raises an error, its earlier writes remain, as in Redis. An abort (a key of another
//! group, too many steps, no memory) undoes everything: the command counts as not run, and can be
//! retried in the group that serves the key.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;

use bailiwick_authority::authority::NotServed;
use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_ids::Level;
use bailiwick_keyspace::injected_bug;
use bailiwick_lua::{
    Digest, Finish, FunctionInfo, Halt, Job, MAX_STEPS, PORTION_STEPS, RaisedError, RunSetup,
    ScriptSource, hex,
};

use super::context::{Access, Ended, ScriptContext};
use super::input::{BATCH_STEPS, ScriptInput, TOO_LONG_FOR_BATCH};
use super::overdraft::Overdraft;
use crate::commands::{Calls, CommandError, Outcome};

const NO_MEMORY: &str =
    "ERR not enough memory: the script was ended, and nothing that it did stays";

/// The outcome of an attempt.
enum Attempt {
    /// It has returned, or raised an error.
    Done(Outcome),
    OutOfMemory,
    Ended(Ended),
}

/// Options of a run.
pub(super) struct RunOptions<'a> {
    /// The client's request.
    pub(super) request: Args<'a>,
    /// Its name in error messages.
    pub(super) name: Name<'a>,
    pub(super) may_write: bool,
    /// Its first write may need memory.
    pub(super) may_grow: bool,
    /// It has the flag `allow-oom`.
    pub(super) allows_oom: bool,
    /// This is a trial run, to find out whether it must be logged ([`super::trial`]).
    pub(super) is_trial: bool,
    /// It named keys, all of which the group serves.
    pub(super) is_at_home: bool,
}

/// The name of a script or function in error messages.
#[derive(Clone, Copy)]
pub(super) enum Name<'a> {
    /// A script, by its SHA-1.
    Script(&'a Digest),
    /// A function.
    Function(&'a str),
}

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Script(digest) => f.write_str(&hex(*digest)),
            Self::Function(name) => f.write_str(name),
        }
    }
}

/// Runs a script or a function and writes what it returns.
pub(super) fn run(
    mut access: Access<'_, '_>,
    job: &Job<'_>,
    terms: &RunOptions<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (seed, input) = match &mut access {
        Access::Write(context) => (context.next_random(), context.script),
        Access::Read(context) => (context.random(), context.script),
        Access::Nothing => (0, &ScriptInput::NONE),
    };
    prefetch(&access, job);
    let mark = input.calls.map(|it| it.mark());
    let error = match attempt(&mut access, job, terms, seed, false, out) {
        Attempt::Done(outcome) => return outcome,
        Attempt::Ended(ended) => error_of(ended, terms.name, input),
        // Creating a dedicated state is too slow for this thread.
        Attempt::OutOfMemory if input.step_budget.is_some() => CommandError::StepBudget,
        Attempt::OutOfMemory => {
            if let Some(mark) = mark {
                mark.rewind();
            }
            match attempt(&mut access, job, terms, seed, true, out) {
                Attempt::Done(outcome) => return outcome,
                Attempt::Ended(ended) => error_of(ended, terms.name, input),
                Attempt::OutOfMemory => CommandError::text(NO_MEMORY),
            }
        }
    };
    if let Some(mark) = mark {
        mark.undone(&error);
    }
    Err(error)
}

/// Fetches the declared keys into the cache together. The first one is fetched with those of the
/// neighbouring requests.
fn prefetch(access: &Access<'_, '_>, job: &Job<'_>) {
    let (keyspace, database) = match access {
        Access::Write(context) => (&*context.keyspace, context.database),
        Access::Read(context) => (context.keyspace, context.database),
        Access::Nothing => return,
    };
    if let Job::Script(_, call) | Job::Call(.., call) = job
        && call.keys.len() > 1
    {
        keyspace.prefetch(call.keys.iter().skip(1).map(|key| (database, key)));
    }
}

/// Loads a library to see what functions it has. The error is a text without a code.
pub(super) fn load(
    source: ScriptSource<'_>,
    level: Level,
    input: &ScriptInput<'_>,
) -> Result<BTreeMap<String, FunctionInfo>, String> {
    let mut running = ScriptContext::new(Access::Nothing, input, None, 0);
    running.level = level;
    let setup = running.setup(0, true);
    let report = bailiwick_lua::run(&mut running, &Job::Load(source), setup, None);
    running.leave_observer();
    match report.finish? {
        Finish::Returned => Ok(report.functions.unwrap_or_default()),
        Finish::Raised(raised) => Err(raised.text),
        Finish::OutOfMemory => Err("ERR not enough memory".to_owned()),
        Finish::Ended => Err("ERR FUNCTION LOAD timeout".to_owned()),
    }
}

fn attempt(
    access: &mut Access<'_, '_>,
    job: &Job<'_>,
    terms: &RunOptions<'_>,
    seed: u64,
    is_own: bool,
    out: &mut Encoder<'_>,
) -> Attempt {
    let start = out.buffer().len();
    let (random, key_changes, published, told_us) = match access {
        Access::Write(context) => {
            context.keyspace.begin_undo();
            context.counters.damage.begin_script();
            let published = context.counters.published.borrow().len();
            let key_changes = context.counters.key_changes.len();
            (
                context.random,
                key_changes,
                published,
                context.scripts.told_us(),
            )
        }
        Access::Read(context) => (0, context.counters.key_changes.len(), 0, 0),
        Access::Nothing => (0, 0, 0, 0),
    };
    let (effects, growth_left) = match access {
        Access::Write(context) => (context.counters.effects.mark(), *context.growth_left),
        Access::Read(_) | Access::Nothing => Default::default(),
    };
    let looked_up = counted(access);
    let calls = calls_of(access);
    let called_before = calls.map(Calls::begin_script);
    let (input, again) = match access {
        Access::Write(context) => (context.script, Access::Write(context)),
        Access::Read(context) => (context.script, Access::Read(context)),
        Access::Nothing => (&ScriptInput::NONE, Access::Nothing),
    };
    let mut running = ScriptContext::new(again, input, Some(terms), seed);
    let setup = running.setup(seed, is_own);
    let report = bailiwick_lua::run(&mut running, job, setup, Some(out));
    let attempt = match report.finish {
        Ok(Finish::Returned) => Attempt::Done(outcome_of(start, out)),
        Ok(Finish::Raised(raised)) => Attempt::Done(Err(explained(&raised, terms.name))),
        Ok(Finish::OutOfMemory | Finish::Ended) => Attempt::OutOfMemory,
        Err(text) => Attempt::Done(Err(CommandError::composed(text))),
    };
    running.leave_observer();
    if let Some(budget) = input.step_budget {
        let steps = report.steps.saturating_add(PORTION_STEPS.into());
        budget.spent.set(steps);
    }
    // Whatever a script does after its budget has ended it, it would not have done without one.
    let ended = match report.halt {
        _ if report.steps > setup.budget => Some(Ended::Budget),
        Some(Halt::Budget) => Some(Ended::Budget),
        Some(Halt::Steps) => Some(Ended::Steps),
        Some(Halt::Killed(place)) => Some(Ended::Killed(place)),
        Some(Halt::ByHost) => running.ended.take(),
        None => match (&attempt, &running.access) {
            (Attempt::Done(_), Access::Write(context)) => {
                running.overdraft.violation(context.authority)
            }
            _ => None,
        },
    };
    drop(running);
    let attempt = match (attempt, ended) {
        (Attempt::OutOfMemory, None) => Attempt::OutOfMemory,
        (_, Some(ended)) => Attempt::Ended(ended),
        (attempt, None) => attempt,
    };
    if !matches!(attempt, Attempt::Done(_)) {
        out.buffer().truncate(start);
    }
    if let (Some(calls), Some(before)) = (calls, called_before) {
        match &attempt {
            Attempt::Done(outcome) => calls.keep(before, outcome),
            Attempt::OutOfMemory | Attempt::Ended(_) => calls.undo(before),
        }
    }
    if let Access::Read(context) = access
        && !matches!(attempt, Attempt::Done(_))
    {
        // Only the retry counts.
        let noted = &context.counters.key_changes;
        noted.with_list(|list| list.truncate(key_changes));
        context.counters.hits.set(looked_up.0);
        context.counters.misses.set(looked_up.1);
    }
    if let Access::Write(context) = access {
        match &attempt {
            Attempt::Done(_) => context.keyspace.keep_changes(),
            Attempt::OutOfMemory | Attempt::Ended(_) => {
                context.keyspace.roll_back();
                context.counters.effects.roll_back(effects);
                // Undone changes cause no notifications.
                let noted = &context.counters.key_changes;
                noted.with_list(|list| list.truncate(key_changes));
                let messages = &context.counters.published;
                messages.borrow_mut().truncate(published);
                (context.random, *context.growth_left) = (random, growth_left);
                context.scripts.untell_time(told_us);
            }
        }
    }
    attempt
}

/// Keyspace hits and misses so far.
fn counted(access: &Access<'_, '_>) -> (u64, u64) {
    let counters = access.counters();
    counters.map_or((0, 0), |it| (it.hits.get(), it.misses.get()))
}

/// The recorder of the script's commands, if recording is on.
pub(super) fn calls_of<'b>(access: &Access<'_, 'b>) -> Option<&'b Calls> {
    Some(&access.counters()?.calls).filter(|calls| calls.are_on())
}

/// A returned error reply counts as an error, like a raised one.
fn outcome_of(start: usize, out: &mut Encoder<'_>) -> Outcome {
    let reply = &out.buffer()[start..];
    let Some(text) = reply.strip_prefix(b"-") else {
        return Ok(());
    };
    let text = text.strip_suffix(b"\r\n").unwrap_or(text);
    let error = CommandError::composed(String::from_utf8_lossy(text).into_owned());
    out.buffer().truncate(start);
    Err(error)
}

fn explained(raised: &RaisedError, name: Name<'_>) -> CommandError {
    let text = &raised.text;
    CommandError::composed(match &raised.place {
        Some((source, line)) => format!("{text} script: {name}, on {source}:{line}."),
        None => text.clone(),
    })
}

/// The error of a script that is ended at the limit for logged ones.
pub(crate) fn too_many_steps() -> CommandError {
    CommandError::composed(format!(
        "ERR the script was ended after {MAX_STEPS} steps, and nothing that it did stays"
    ))
}

fn error_of(ended: Ended, name: Name<'_>, input: &ScriptInput<'_>) -> CommandError {
    match ended {
        Ended::NotServed(not_served) => CommandError::NotServed(Box::new(not_served)),
        Ended::Several => CommandError::CROSSSLOT,
        Ended::NoRoom => CommandError::NoRoom,
        Ended::Full(prefix) => CommandError::Full(prefix),
        Ended::LongReply => CommandError::text(
            "ERR The reply of a command called from script is too long, so nothing that the script \
             did stays. Ask for less at once, or raise maxmemory",
        ),
        Ended::Logged => CommandError::Logged,
        Ended::Damaged(error) => error,
        Ended::Asks(question) => CommandError::NotServed(Box::new(NotServed::Asks {
            question: question.bytes().to_vec(),
        })),
        Ended::Steps if input.is_batched => TOO_LONG_FOR_BATCH,
        Ended::Steps => too_many_steps(),
        Ended::Budget => CommandError::StepBudget,
        Ended::Killed(place) => {
            let order = match name {
                Name::Script(_) => "SCRIPT",
                Name::Function(_) => "FUNCTION",
            };
            let text = format!("ERR Script killed by user with {order} KILL.");
            explained(&RaisedError { text, place }, name)
        }
    }
}

impl<'a, 'b> ScriptContext<'a, 'b> {
    /// `terms` is `None` while a library is loaded.
    fn new(
        access: Access<'a, 'b>,
        input: &'b ScriptInput<'b>,
        terms: Option<&'a RunOptions<'a>>,
        seed: u64,
    ) -> Self {
        let (database, level) = match &access {
            Access::Write(context) => (context.database, context.level),
            Access::Read(context) => (context.database, context.level),
            Access::Nothing => (0, Level::CURRENT),
        };
        Self {
            access,
            input,
            level,
            may_write: terms.is_some_and(|terms| terms.may_write) && !input.is_read_only,
            may_grow: terms.is_none_or(|terms| terms.may_grow),
            overdraft: Overdraft::new(terms.is_some_and(|terms| terms.allows_oom)),
            protocol: Protocol::Resp2,
            database,
            chance: Cell::new(seed),
            was_seen: false,
            terms,
            published_bytes: 0,
            ended: None,
            is_at_home: terms.is_none_or(|terms| terms.is_at_home) || input.is_step,
            told_us: None,
        }
    }

    fn setup(&self, seed: u64, is_dedicated: bool) -> RunSetup {
        let is_loading = matches!(self.access, Access::Nothing);
        let budget = self.input.step_budget.filter(|_| !is_loading);
        RunSetup {
            level: self.level,
            memory: self.input.memory(),
            max_steps: match self.input.is_batched {
                true => BATCH_STEPS,
                false => MAX_STEPS,
            },
            budget: budget.map_or(u64::MAX, |budget| budget.steps),
            sampling_seed: seed,
            random_seed: injected_bug::chance_of_script(seed) >> 8,
            is_dedicated,
        }
    }
}
