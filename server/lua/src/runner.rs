//! Compiles and runs scripts, in the Lua states that each thread keeps.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bailiwick_frame::{Encoder, Protocol};
use bailiwick_ids::{Feature, Level};

use super::bounds::LuaMemory;
use super::compiled::ScriptSource;
use super::current::{Halt, LOOK_STEPS, Running, ScriptRequest};
use super::engine::{Engine, Job};
use super::finish::Finish;
use super::host::ScriptHost;
use super::library::{self, FunctionInfo};
use super::operators::Sampler;
use super::random::Lrand;

/// An idle Lua state for each level, since the globals, hashes and arithmetic differ.
type Engines = [Option<Box<Engine>>; 4];

thread_local! {
    static ENGINES: RefCell<Engines> = const { RefCell::new([None, None, None, None]) };
}

/// Index of the state for a level.
fn place_of(level: Level) -> usize {
    usize::from(level.has(Feature::SCRIPT_API_7_2))
        + usize::from(level.has(Feature::SCRIPT_SAMPLING))
        + usize::from(level.has(Feature::PORTABLE_SCRIPTS))
}

/// The conditions of one attempt to run a script.
#[derive(Clone, Copy)]
pub struct RunSetup {
    /// The level whose rules apply.
    pub level: Level,
    pub memory: LuaMemory,
    /// The limit that all replicas apply; at most [`MAX_STEPS`](crate::MAX_STEPS).
    pub max_steps: u64,
    /// Step budget of this thread, which may be below that limit.
    pub budget: u64,
    /// Decides which instructions are sampled for their cost.
    pub sampling_seed: u64,
    /// The seed of `math.random`.
    pub random_seed: u64,
    /// True for a new Lua state, which is slow to create but may use all of `memory`.
    pub is_dedicated: bool,
}

/// The result of an attempt.
pub struct RunReport {
    /// An error if Lua could not be started.
    pub finish: Result<Finish, String>,
    pub halt: Option<Halt>,
    pub steps: u64,
    /// The functions that a [`Job::Load`] has registered.
    pub functions: Option<BTreeMap<String, FunctionInfo>>,
}

/// Runs a job, and writes what it returns to `out`.
pub fn run(
    host: &mut dyn ScriptHost,
    job: &Job<'_>,
    setup: RunSetup,
    out: Option<&mut Encoder<'_>>,
) -> RunReport {
    let mut running = Running {
        host,
        memory: setup.memory,
        level: setup.level,
        protocol: Protocol::Resp2,
        lrand: Lrand::from_bits(setup.random_seed),
        steps: 0,
        sampler: Sampler::new(setup.sampling_seed),
        max_steps: setup.max_steps,
        budget: setup.budget,
        look_at: LOOK_STEPS,
        is_doomed: false,
        ended: None,
        is_out_of_memory: false,
        is_collecting: false,
        is_loading: false,
        has_logged: false,
        has_names: false,
        is_unforeseen: false,
        // Where garbage is collected, a weak table would show that it is kept.
        has_spare_ok: !setup.is_dedicated,
        registered: Vec::new(),
        json: Vec::new(),
        request: ScriptRequest::default(),
    };
    let finish = running.enter(|| {
        let mut engine = engine(setup.is_dedicated, setup.level)?;
        let finish = engine.run(job, out);
        if !setup.is_dedicated {
            put_back(engine);
        }
        Ok(finish)
    });
    RunReport {
        finish,
        functions: matches!(job, Job::Load(_)).then(|| library::described(&running)),
        halt: running.ended,
        steps: running.steps,
    }
}

/// Compiles a source text, and returns Lua's message if that fails.
pub fn compile(source: ScriptSource<'_>, level: Level, memory: LuaMemory) -> Result<(), String> {
    let is_kept = ENGINES.with_borrow(|engines| {
        let engine = engines[place_of(level)].as_ref();
        engine.is_some_and(|engine| engine.code.get(source).is_some())
    });
    if is_kept {
        return Ok(());
    }
    let mut kept = engine(false, level)?;
    let mut compiled = kept.compile(source, memory.lua_bytes());
    put_back(kept);
    if matches!(compiled, Err(mlua::Error::MemoryError(_))) {
        compiled = engine(true, level)?.compile(source, memory.lua_bytes());
    }
    compiled.map_err(|error| match error {
        mlua::Error::SyntaxError { message, .. } | mlua::Error::MemoryError(message) => message,
        error => error.to_string(),
    })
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
