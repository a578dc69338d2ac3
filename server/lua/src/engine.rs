//! The Lua state of this thread, with the globals of scripts and a cache of compiled code.
//!
//! **Replicas must not differ**, so nothing that a script can see depends on what ran on the thread
//! before. Globals and libraries are read-only, settings are those of the run, addresses are hidden
//! (`raw.rs`), and garbage is collected between scripts only, so that nobody can watch it being
//! collected.
//!
//! **Memory.** A script first runs in the thread's state, without garbage collection, and may use
//! [`QUICK_BYTES`]. If that is not enough, it restarts in a dedicated state, where collection
//! begins at 64 MiB or more (`hook.rs`) and the limit is the script's own (`bounds.rs`).
//! A new state behaves the same on
//! every replica. Whether the first attempt succeeds may differ between replicas, but cannot be
//! observed: such a script is far below the threshold for collection, and a failed attempt is
//! undone completely (`keyspace/undo.rs`), even if the script has caught the error. Compiling has
//! the same two attempts.
//!
//! **Steps** are charged in portions of [`PORTION_STEPS`]. Each coroutine starts a new portion, so
//! the size is the same in every state, and resuming a coroutine costs one portion. From level 7 on,
//! only a script's first portion has that size (`operators.rs`).
//!
//! **Libraries** are loaded once by a thread's state (`snapshot.rs`). Their steps are charged to each
//! call below level 7, and to none from then on.
//!
//! **Depth.** Scripts run in a coroutine, which is kept for the next one. All that a coroutine
//! remembers is an overflow of its stack, after which calls may nest deeper. So it is replaced after
//! a script with enough steps for that ([`SHALLOW_STEPS`]).

use std::ffi::c_int;
use std::ptr;

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::{Feature, Level};
use mlua::ffi::{self, lua_State};
use mlua::{Function, Lua, LuaOptions, MultiValue, RegistryKey, StdLib, Table};

use super::compiled::{CodeCache, LIBRARY_NAME, Loading, SCRIPT_NAME, ScriptSource, SourceKind};
use super::convert::{SPARE_LISTS, push_list, write_reply};
use super::current::{self, LOOK_STEPS, Running};
use super::finish::{Finish, RaisedError, finish_of, raised};
use super::hook::{self, PORTION_STEPS};
use super::pool::BlockPool;
use super::snapshot::Snapshot;
use super::{api, bounds, hidden, json, memory, portable, raw, stock};

/// Memory limit of an attempt in the thread's state.
const QUICK_BYTES: usize = 32 << 20;
/// Memory limit for checking that a text compiles, below level 7. Such entries may have stored
/// scripts that are too large to run.
const MAX_CHECKED_BYTES: usize = 2047 << 20;
/// Garbage is collected between scripts if there is this much, and half of the live data.
/// More would not fit the processor's cache.
const GARBAGE_BYTES: usize = 96 << 10;
/// Maximum size of the blocks of garbage that a thread's state keeps.
const POOL_BYTES: usize = 1 << 20;
/// A thread's state is replaced if it holds more than this after a collection.
const KEPT_BYTES: usize = 16 << 20;
/// A thread with a step budget may take this many steps, some tens of milliseconds, to load a library
/// for the first time. Otherwise it could never keep a large one.
const FIRST_LOAD_STEPS: u64 = 3_000_000;
/// With fewer steps, a script cannot have overflowed its stack, which takes over 16,000 calls.
const SHALLOW_STEPS: u64 = 10_000;
/// Errors that Lua reports for a coroutine while that is not protected. They are kept in memory,
/// since a failure to allocate them would exit the process.
const UNPROTECTED_ERRORS: [&str; 2] = ["error in error handling", "C stack overflow"];

// The upvalues of `enter`: the results of the prelude in their order, and what is used again.
const GLOBALS: c_int = ffi::lua_upvalueindex(1);
const KEYS: c_int = ffi::lua_upvalueindex(2);
const ARGV: c_int = ffi::lua_upvalueindex(3);
const ENVIRONMENT: c_int = ffi::lua_upvalueindex(4);
const EXPLAINED: c_int = ffi::lua_upvalueindex(5);
const NEW_COROUTINE: c_int = ffi::lua_upvalueindex(6);
const PREPARE_LIBRARY: c_int = ffi::lua_upvalueindex(7);
const BIND: c_int = ffi::lua_upvalueindex(8);
const COROUTINE: c_int = ffi::lua_upvalueindex(9);
const SPARE_KEYS: c_int = ffi::lua_upvalueindex(10);
const SPARE_ARGV: c_int = ffi::lua_upvalueindex(11);

/// A Lua state, ready for scripts.
pub(super) struct Engine {
    lua: Lua,
    /// The main thread of `lua`. It runs no user code, and has no hook.
    main: *mut lua_State,
    is_own: bool,
    /// Its memory was exhausted, so it must not run anything else.
    is_spent: bool,
    /// The level that determines the globals, and whether the state is portable.
    pub(super) level: Level,
    /// The closure of [`enter`].
    enter: RegistryKey,
    /// The place through which an error or a compiled text gets from Lua's stack to Rust.
    result: RegistryKey,
    /// Blocks of garbage, for the next scripts.
    pool: BlockPool,
    /// There is a coroutine that no script can tell from a new one.
    has_coroutine: bool,
    /// Numbers that `tostring` shows instead of addresses.
    names: Table,
    has_names: bool,
    pub(super) code: CodeCache,
    /// Memory in use after the last collection.
    settled_bytes: usize,
    /// Memory in use after the last script.
    used_bytes: usize,
}

/// The arguments of a call: how many keys there are, and where the rest begins.
pub struct Call<'a> {
    /// The whole request.
    pub request: Args<'a>,
    pub keys: Args<'a>,
    pub arguments: Args<'a>,
}

/// The code to run.
pub enum Job<'a> {
    /// A script.
    Script(ScriptSource<'a>, &'a Call<'a>),
    /// The loading of a library.
    Load(ScriptSource<'a>),
    /// A function of a library, as it is just after the library was loaded.
    Call(ScriptSource<'a>, &'a str, &'a Call<'a>),
}

/// Arguments and results of [`enter`].
struct Invocation<'a, 'o> {
    job: &'a Job<'a>,
    /// The place of its code in the registry.
    code: c_int,
    hook: ffi::lua_Hook,
    has_coroutine: bool,
    out: Option<&'a mut Encoder<'o>>,
    written: mlua::Result<()>,
}

impl Engine {
    /// Creates a state. A dedicated one (`is_own`) has more memory, and runs only one script.
    pub(super) fn new(is_own: bool, level: Level) -> mlua::Result<Self> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::DEBUG;
        // A panic aborts the process, so it need not be kept from being caught.
        let options = LuaOptions::new().catch_rust_panics(false);
        // SAFETY: the debug library is used by the prelude alone, which scripts cannot reach.
        let lua = portable::state_for(level, || unsafe {
            Lua::unsafe_new_with(libraries, options)
        });
        lua.gc_stop();
        bounds::reserve(&lua)?;
        for text in UNPROTECTED_ERRORS {
            lua.set_named_registry_value(text, true)?;
        }
        let real = lua.create_table()?;
        let names = lua.create_table()?;
        names.raw_set(0, 0)?;
        let base = raw::base(&lua, &real, &names)?;
        api::add_base(&lua, &base)?;
        let libraries = api::libraries(&lua, level)?;
        let stock = stock::libraries(&lua, &real)?;
        if level.has(Feature::SCRIPT_API_7_2) {
            hidden::add(&lua, &base)?;
        }
        if level.has(Feature::SCRIPT_API_8) {
            base.raw_set("has_server", true)?;
            json::add_base(&lua, &base)?;
        }
        let prelude = lua.load(include_str!("prelude.lua")).set_name("=redis");
        let upvalues: MultiValue = prelude.call((base, libraries, stock, real))?;
        lua.gc_collect()?;
        lua.gc_stop();
        if !is_own {
            // A step is then a whole cycle, which sweeps once. A full collection sweeps twice.
            lua.gc_set_step_multiplier(0);
        }
        let mut main = ptr::null_mut();
        // SAFETY: the closure takes all values of the stack as its upvalues.
        let enter = unsafe {
            lua.exec_raw(upvalues, |state| {
                main = state;
                ffi::lua_pushnil(state);
                ffi::lua_createtable(state, SPARE_LISTS, 0);
                ffi::lua_createtable(state, SPARE_LISTS, 0);
                ffi::lua_pushcclosure(state, enter, ffi::lua_gettop(state));
            })?
        };
        Ok(Self {
            main,
            is_own,
            is_spent: false,
            level,
            enter,
            result: lua.create_registry_value(false)?,
            pool: BlockPool::new(if is_own { 0 } else { POOL_BYTES }),
            has_coroutine: false,
            names,
            has_names: false,
            code: CodeCache::default(),
            settled_bytes: lua.used_memory(),
            used_bytes: lua.used_memory(),
            lua,
        })
    }

    /// Checks that a source text compiles.
    pub(super) fn compile(
        &mut self,
        source: ScriptSource<'_>,
        max_bytes: usize,
    ) -> mlua::Result<()> {
        let limit = match self.is_own && self.level.lacks(Feature::SCRIPT_SAMPLING) {
            true => MAX_CHECKED_BYTES,
            false => self.limit_within(max_bytes),
        };
        self.code_of(source, limit).map(drop)
    }

    /// The memory that the state may use until it has settled.
    fn limit(&self) -> usize {
        self.limit_within(current::with(|running| running.memory.lua_bytes()))
    }

    fn limit_within(&self, max_bytes: usize) -> usize {
        match self.is_own {
            true => max_bytes,
            false => self.used_bytes + QUICK_BYTES,
        }
    }

    /// Runs `f`, which calls Lua in protected mode only, under a memory limit.
    fn limited<R>(&mut self, limit: usize, f: impl FnOnce() -> R) -> mlua::Result<R> {
        // SAFETY: the state lives as long as `self`.
        let (result, is_exhausted) = unsafe {
            let left_bytes = limit as isize - hook::used_bytes(self.main) as isize;
            memory::limited(self.main, left_bytes, &mut self.pool, f)
        };
        self.is_spent |= is_exhausted;
        match is_exhausted {
            true => Err(bounds::no_memory()),
            false => Ok(result),
        }
    }

    /// Returns the place of the compiled text in the registry. It must be given its globals before
    /// it runs. The collector is not running yet.
    fn code_of(&mut self, source: ScriptSource<'_>, limit: usize) -> mlua::Result<c_int> {
        if let Some(code) = self.code.get(source) {
            return Ok(code);
        }
        let name = match source.kind {
            SourceKind::Script => SCRIPT_NAME,
            SourceKind::Library => LIBRARY_NAME,
        };
        let (main, result, text) = (self.main, self.result.id(), source.body);
        // SAFETY: as in `call`; the parser is protected. Bytecode is refused, since Lua trusts it.
        let status = self.limited(limit, || unsafe {
            let (bytes, mode) = (text.as_ptr().cast(), c"t".as_ptr());
            let status = ffi::luaL_loadbufferx(main, bytes, text.len(), name.as_ptr(), mode);
            ffi::lua_rawseti_(main, ffi::LUA_REGISTRYINDEX, result);
            status
        })?;
        if status != 0 {
            let message: mlua::String = self.lua.registry_value(&self.result)?;
            return Err(mlua::Error::SyntaxError {
                message: message.to_string_lossy(),
                incomplete_input: false,
            });
        }
        let compiled: Function = self.lua.registry_value(&self.result)?;
        let chunk = self.lua.create_registry_value(compiled)?;
        Ok(self.code.keep(source, chunk))
    }

    /// Runs a job and writes what it returns, if it is asked for a reply. The script must have been
    /// entered.
    pub(super) fn run(&mut self, job: &Job<'_>, out: Option<&mut Encoder<'_>>) -> Finish {
        let finish = self.attempt(job, out);
        let (has_ended, is_out_of_memory) = current::with(|running| {
            self.has_names = running.has_names;
            (running.ended.is_some(), running.is_out_of_memory)
        });
        match finish.unwrap_or_else(|error| finish_of(&error)) {
            _ if has_ended => Finish::Ended,
            _ if is_out_of_memory => Finish::OutOfMemory,
            finish => finish,
        }
    }

    fn attempt(&mut self, job: &Job<'_>, out: Option<&mut Encoder<'_>>) -> mlua::Result<Finish> {
        match *job {
            Job::Script(source, _) => {
                let code = self.code_of(source, self.limit())?;
                self.call(job, code, out)
            }
            Job::Load(source) => {
                let code = self.code_of(source, self.limit())?;
                current::with(|running| running.is_loading = true);
                let finish = self.call(job, code, None);
                current::with(|running| running.is_loading = false);
                finish
            }
            Job::Call(source, name, _) => self.call_function(job, (source, name), out),
        }
    }

    /// Calls a function of a library that is kept, or else loads it first.
    fn call_function(
        &mut self,
        job: &Job<'_>,
        (source, name): (ScriptSource<'_>, &str),
        out: Option<&mut Encoder<'_>>,
    ) -> mlua::Result<Finish> {
        self.code_of(source, self.limit())?;
        match self.code.loading(source) {
            Loading::Kept(_) if self.level.has(Feature::SCRIPT_SAMPLING) => {}
            Loading::Kept(snapshot) => {
                if !current::with(|running| running.charge(snapshot.load_steps)) {
                    return Ok(Finish::Ended);
                }
            }
            _ => match self.load(source)? {
                Finish::Returned => {}
                failed => return Ok(failed),
            },
        }
        let Loading::Kept(snapshot) = self.code.loading(source) else {
            return match current::with(|running| running.take_callback(name)) {
                Some(callback) => self.call(job, callback.id(), out),
                None => Ok(self.unregistered()),
            };
        };
        let Some(callback) = snapshot.prepare(name) else {
            return Ok(self.unregistered());
        };
        current::with(|running| running.is_unforeseen = false);
        let finish = self.call(job, callback, out);
        // A table that is raised is told where that happened.
        let is_unforeseen =
            !matches!(finish, Ok(Finish::Returned)) || current::with(|it| it.is_unforeseen);
        if let (false, Loading::Kept(snapshot)) = (self.is_spent, self.code.loading(source)) {
            self.is_spent = snapshot.restore(&self.lua, name, is_unforeseen).is_err();
        }
        finish
    }

    /// The end of a call whose library has not registered the function. It may have computed another
    /// name at the level at which it was stored.
    fn unregistered(&self) -> Finish {
        if self.level.lacks(Feature::PORTABLE_SCRIPTS) {
            return Finish::Returned;
        }
        let text = "ERR Function not found".to_owned();
        Finish::Raised(RaisedError { text, place: None })
    }

    /// Loads a compiled library for a call, and keeps it if that can replace the next load.
    fn load(&mut self, source: ScriptSource<'_>) -> mlua::Result<Finish> {
        let is_free = self.level.has(Feature::SCRIPT_SAMPLING);
        let loading = self.code.loading(source);
        let may_keep = !self.is_own && !matches!(loading, Loading::Repeated);
        let budget = current::with(|running| running.budget);
        // Only some replicas load it, so a lower limit must not end that.
        let max_steps =
            current::with(|running| std::mem::replace(&mut running.max_steps, current::MAX_STEPS));
        if is_free && matches!(loading, Loading::NotTried) {
            current::with(|running| running.budget = budget.max(FIRST_LOAD_STEPS));
        }
        let loaded = self.attempt(&Job::Load(source), None);
        let has_returned = matches!(loaded, Ok(Finish::Returned));
        let (steps, has_logged) = current::with(|running| {
            (running.budget, running.max_steps) = (budget, max_steps);
            let steps = running.steps;
            if is_free && has_returned {
                (running.steps, running.look_at) = (0, LOOK_STEPS);
            }
            (steps, running.has_logged)
        });
        if may_keep {
            *self.code.loading(source) = match has_returned {
                _ if has_logged => Loading::Repeated,
                false => Loading::Slow,
                true => current::with(|it| Snapshot::take(&self.lua, &mut it.registered, steps))?
                    .map_or(Loading::Repeated, |it| Loading::Kept(Box::new(it))),
            };
        }
        loaded
    }

    /// Runs code out of the registry. mlua's protected calls would create two closures each time.
    fn call(
        &mut self,
        job: &Job<'_>,
        code: c_int,
        out: Option<&mut Encoder<'_>>,
    ) -> mlua::Result<Finish> {
        current::with(|running| running.sampler.restart(matches!(job, Job::Load(_))));
        let mut invocation = Invocation {
            job,
            code,
            hook: match self.is_own {
                true => hook::count_and_collect,
                false => hook::count,
            },
            has_coroutine: self.has_coroutine,
            out,
            written: Ok(()),
        };
        let (main, enter, result) = (self.main, self.enter.id(), self.result.id());
        // SAFETY: the main thread is idle, so its stack has room. Only the protected call allocates:
        // the place for the error exists, and no error is nil (see `explain` in the prelude).
        let has_returned = self.limited(self.limit(), || unsafe {
            ffi::lua_rawgeti_(main, ffi::LUA_REGISTRYINDEX, enter);
            ffi::lua_pushlightuserdata(main, (&raw mut invocation).cast());
            let has_returned = ffi::lua_pcall(main, 1, 0, 0) == 0;
            if !has_returned {
                ffi::lua_rawseti_(main, ffi::LUA_REGISTRYINDEX, result);
            }
            has_returned
        })?;
        let (steps, has_ended) = current::with(|running| (running.steps, running.ended.is_some()));
        self.has_coroutine = has_returned && steps < SHALLOW_STEPS;
        match has_returned {
            _ if has_ended => Ok(Finish::Ended),
            true => invocation.written.map(|()| Finish::Returned),
            false => raised(&self.lua.registry_value(&self.result)?),
        }
    }

    /// Gets ready for the next script; false if that needs a new state.
    pub(super) fn settle(&mut self) -> bool {
        if self.is_spent {
            return false;
        }
        if std::mem::take(&mut self.has_names)
            && (self.names.clear().is_err() || self.names.raw_set(0, 0).is_err())
        {
            return false;
        }
        // SAFETY: the state lives.
        let used_bytes = |main| unsafe { hook::used_bytes(main) };
        self.used_bytes = used_bytes(self.main);
        if self.used_bytes < self.settled_bytes + GARBAGE_BYTES.max(self.settled_bytes / 2) {
            return true;
        }
        self.lua.expire_registry_values();
        // SAFETY: the pool has this state's blocks, and the step is protected. Those that no script
        // has needed since the last collection make room for the new ones.
        let (collected, _) = unsafe {
            self.pool.release(self.main);
            memory::limited(self.main, isize::MAX, &mut self.pool, || self.lua.gc_step())
        };
        self.lua.gc_stop();
        self.settled_bytes = used_bytes(self.main);
        self.used_bytes = self.settled_bytes;
        matches!(collected, Ok(true)) && self.settled_bytes < KEPT_BYTES
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        // SAFETY: the state is closed only afterwards.
        unsafe { self.pool.release(self.main) };
    }
}

/// Runs the [`Invocation`] that argument 1 points to, and writes its reply or raises its error.
unsafe extern "C-unwind" fn enter(state: *mut lua_State) -> c_int {
    // SAFETY: `Engine::call` lends the invocation, and nothing is owned here. Errors can be raised
    // only in `state`, which is protected, and within `lua_resume`. The idle coroutine has room for
    // two values, and ends with an error or with the results of `xpcall`.
    unsafe {
        let invocation = &mut *ffi::lua_touserdata(state, 1).cast::<Invocation<'_, '_>>();
        if !invocation.has_coroutine {
            ffi::lua_pushvalue(state, NEW_COROUTINE);
            ffi::lua_call(state, 0, 1);
            ffi::lua_replace(state, COROUTINE);
        }
        let coroutine = ffi::lua_tothread(state, COROUTINE);
        ffi::lua_pushvalue(state, EXPLAINED);
        push_body(state, invocation.job, invocation.code);
        ffi::lua_xmove(state, coroutine, 2);
        // This begins a new portion.
        ffi::lua_sethook(
            coroutine,
            Some(invocation.hook),
            ffi::LUA_MASKCOUNT,
            PORTION_STEPS as c_int,
        );
        if ffi::lua_resume_(coroutine, 1) != 0 || ffi::lua_toboolean(coroutine, 1) == 0 {
            ffi::lua_xmove(coroutine, state, 1);
            ffi::lua_error(state);
        }
        let results = ffi::lua_gettop(coroutine);
        if results != 2 {
            // The limit of `coroutine.resume`, which logged scripts may have run into.
            if ffi::lua_checkstack(state, results + 1) == 0 {
                raw::raise(state, c"too many results to resume");
            }
            ffi::lua_settop(coroutine, 2);
        }
        ffi::lua_xmove(coroutine, state, 2);
        if let Some(out) = &mut invocation.out {
            // A weak table must not lose pairs after they were counted.
            ffi::lua_gc(state, ffi::LUA_GCSTOP, 0);
            let wants = current::with(|running| running.protocol);
            invocation.written = write_reply(state, wants, out);
        }
        0
    }
}

/// Sets the globals of a job, and pushes the function without arguments that runs it.
unsafe fn push_body(state: *mut lua_State, job: &Job<'_>, code: c_int) {
    // SAFETY: called by `enter`, whose upvalues these are, and whose stack has room for 20 values.
    unsafe {
        let lists = match job {
            Job::Script(_, call) => [Some(call.keys), Some(call.arguments)],
            Job::Load(_) | Job::Call(..) => [None, None],
        };
        for ((name, spares), list) in [(KEYS, SPARE_KEYS), (ARGV, SPARE_ARGV)]
            .into_iter()
            .zip(lists)
        {
            ffi::lua_pushvalue(state, name);
            match list {
                Some(list) => push_list(state, spares, list),
                None => ffi::lua_pushboolean(state, 0),
            }
            ffi::lua_rawset(state, GLOBALS);
        }
        let push_code = || ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, code);
        match job {
            Job::Script(..) => {
                push_code();
                // The previous run may have replaced its globals.
                ffi::lua_pushvalue(state, ENVIRONMENT);
                ffi::lua_setfenv(state, -2);
            }
            Job::Load(_) => {
                ffi::lua_pushvalue(state, PREPARE_LIBRARY);
                push_code();
                ffi::lua_call(state, 1, 1);
            }
            Job::Call(.., call) => {
                ffi::lua_pushvalue(state, BIND);
                push_code();
                push_list(state, SPARE_KEYS, call.keys);
                push_list(state, SPARE_ARGV, call.arguments);
                ffi::lua_call(state, 3, 1);
            }
        }
    }
}

/// The error raised in an aborted script.
pub(super) fn ended() -> mlua::Error {
    mlua::Error::runtime("the script is ended")
}

impl Running<'_> {
    fn take_callback(&mut self, name: &str) -> Option<RegistryKey> {
        let found = self.registered.drain(..).find(|held| held.name == name);
        found.map(|held| held.callback)
    }
}
