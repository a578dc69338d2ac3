//! Runs a script or function, and undoes it if it is aborted.
//!
//! If a script raises an error, its earlier writes remain, as in Redis. An abort (a key of another
//! group, too many steps, no memory) undoes everything: the command counts as not run, and can be
//! retried in the group that serves the key.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_keyspace::injected_bug;
use bailiwick_replication::Level;

use super::api::hex;
use super::compiled::{Digest, ScriptSource};
use super::current::{self, Access, Ended, MAX_STEPS, Running};
use super::engine::{Engine, Job};
use super::finish::{Finish, RaisedError};
use super::hook::PORTION_STEPS;
use super::input::ScriptInput;
use super::library;
use super::observer::LOOK_STEPS;
use super::operators::Sampler;
use super::overdraft::Overdraft;
use super::random::Lrand;
use super::store::FunctionInfo;
use crate::authority::NotServed;
use crate::commands::{Calls, CommandError, Outcome};

const NO_MEMORY: &str =
    "ERR not enough memory: the script was ended, and nothing that it did stays";

/// An idle Lua state for each level, since the globals differ.
type Engines = [Option<Box<Engine>>; 3];

thread_local! {
    static ENGINES: RefCell<Engines> = const { RefCell::new([None, None, None]) };
}

/// Index of the state for a level.
fn place_of(level: Level) -> usize {
    usize::from(level >= Level::V6) + usize::from(level >= Level::V7)
}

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

/// Compiles a source text, and returns Lua's message if that fails.
pub(super) fn compile(
    source: ScriptSource<'_>,
    level: Level,
    input: &ScriptInput<'_>,
) -> Result<(), String> {
    let is_kept = ENGINES.with_borrow(|engines| {
        let engine = engines[place_of(level)].as_ref();
        engine.is_some_and(|engine| engine.code.get(source).is_some())
    });
    if is_kept {
        return Ok(());
    }
    let mut kept = engine(false, level)?;
    let mut compiled = kept.compile(source, input.lua_bytes());
    put_back(kept);
    if matches!(compiled, Err(mlua::Error::MemoryError(_))) {
        compiled = engine(true, level)?.compile(source, input.lua_bytes());
    }
    compiled.map_err(|error| match error {
        mlua::Error::SyntaxError { message, .. } | mlua::Error::MemoryError(message) => message,
        error => error.to_string(),
    })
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
    match attempt(&mut access, job, terms, seed, false, out) {
        Attempt::Done(outcome) => return outcome,
        Attempt::Ended(ended) => return Err(error_of(ended, terms.name)),
        Attempt::OutOfMemory => {}
    }
    if input.step_budget.is_some() {
        // Creating a dedicated state is too slow for this thread.
        return Err(error_of(Ended::Budget, terms.name));
    }
    match attempt(&mut access, job, terms, seed, true, out) {
        Attempt::Done(outcome) => outcome,
        Attempt::Ended(ended) => Err(error_of(ended, terms.name)),
        Attempt::OutOfMemory => Err(CommandError::text(NO_MEMORY)),
    }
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
    let mut running = Running::new(Access::Nothing, input, None, 0);
    running.level = level;
    let loaded = running.enter(
        || match engine(true, level)?.run(&Job::Load(source), None) {
            Finish::Returned => Ok(()),
            Finish::Raised(raised) => Err(raised.text),
            Finish::OutOfMemory => Err("ERR not enough memory".to_owned()),
            Finish::Ended => Err("ERR FUNCTION LOAD timeout".to_owned()),
        },
    );
    running.leave_observer();
    loaded.map(|()| library::described(&running))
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
    let mut running = Running::new(again, input, Some(terms), seed);
    // Where garbage is collected, a weak table would show that it is kept.
    running.has_spare_ok = !is_own;
    let level = running.level;
    let attempt = running.enter(|| {
        let mut engine = match engine(is_own, level) {
            Ok(engine) => engine,
            Err(text) => return Attempt::Done(Err(CommandError::composed(text))),
        };
        let finish = engine.run(job, Some(out));
        if !is_own {
            put_back(engine);
        }
        match finish {
            Finish::Returned => Attempt::Done(outcome_of(start, out)),
            Finish::Raised(raised) => Attempt::Done(Err(explained(&raised, terms.name))),
            Finish::OutOfMemory | Finish::Ended => Attempt::OutOfMemory,
        }
    });
    running.leave_observer();
    if let Some(budget) = input.step_budget {
        let steps = running.steps.saturating_add(PORTION_STEPS.into());
        budget.spent.set(steps);
    }
    // Whatever a script does after its budget has ended it, it would not have done without one.
    let is_exceeded = running.steps > running.budget;
    let ended = if is_exceeded {
        Some(Ended::Budget)
    } else {
        running
            .ended
            .take()
            .or_else(|| match (&attempt, &running.access) {
                (Attempt::Done(_), Access::Write(context)) => {
                    running.overdraft.violation(context.authority)
                }
                _ => None,
            })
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

fn error_of(ended: Ended, name: Name<'_>) -> CommandError {
    match ended {
        Ended::NotServed(not_served) => CommandError::NotServed(Box::new(not_served)),
        Ended::Several => CommandError::CROSSSLOT,
        Ended::NoRoom => CommandError::NoRoom,
        Ended::Full(prefix) => CommandError::Full(prefix),
        Ended::Logged => CommandError::Logged,
        Ended::Asks(question) => CommandError::NotServed(Box::new(NotServed::Asks {
            question: question.bytes().to_vec(),
        })),
        Ended::Steps => CommandError::composed(format!(
            "ERR the script was ended after {MAX_STEPS} steps, and nothing that it did stays"
        )),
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

impl<'a, 'b> Running<'a, 'b> {
    /// `terms` is `None` while a library is loaded.
    fn new(
        access: Access<'a, 'b>,
        input: &'b ScriptInput<'b>,
        terms: Option<&'a RunOptions<'a>>,
        seed: u64,
    ) -> Self {
        let budget = input.step_budget.map_or(u64::MAX, |budget| budget.steps);
        let (database, level, budget) = match &access {
            Access::Write(context) => (context.database, context.level, budget),
            Access::Read(context) => (context.database, context.level, budget),
            Access::Nothing => (0, Level::CURRENT, u64::MAX),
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
            lrand: Lrand::from_bits(injected_bug::chance_of_script(seed) >> 8),
            steps: 0,
            sampler: Sampler::new(seed),
            budget,
            look_at: LOOK_STEPS,
            was_seen: false,
            is_doomed: false,
            terms,
            published_bytes: 0,
            ended: None,
            is_out_of_memory: false,
            is_collecting: false,
            is_at_home: terms.is_none_or(|terms| terms.is_at_home) || input.is_step,
            told_us: None,
            is_loading: false,
            has_logged: false,
            has_names: false,
            is_unforeseen: false,
            has_spare_ok: false,
            registered: Vec::new(),
            json: Vec::new(),
            request: current::ScriptRequest::default(),
        }
    }
}

fn engine(is_own: bool, level: Level) -> Result<Box<Engine>, String> {
    let take = |engines: &mut Engines| engines[place_of(level)].take();
    let kept = match is_own {
        true => None,
        false => ENGINES.with_borrow_mut(take),
    };
    match kept {
        Some(engine) => Ok(engine),
        None => Engine::new(is_own, level)
            .map(Box::new)
            .map_err(|error| format!("ERR Lua does not start: {error}")),
    }
}

/// Frees the Lua states of this thread, with their compiled scripts. They are created again as needed.
pub fn release_lua_states() {
    drop(ENGINES.take());
}

/// Keeps a state for the next script, if it is reusable.
fn put_back(mut engine: Box<Engine>) {
    if engine.settle() {
        let place = place_of(engine.level);
        ENGINES.with_borrow_mut(|engines| engines[place] = Some(engine));
    }
}
