//! Guards around the functions of Lua's standard library.
//!
//! * `find`, `match`, `gmatch` and `gsub` refuse patterns with more than [`MAX_QUANTIFIERS`]: Lua
//!   5.1 recurses in C once for each, without a bound, and a thread's stack has one. Since
//!   level 6 those of `matching.rs` take their
//!   place, which could do with more but refuse what was refused.
//! * Functions whose work grows with their arguments charge steps (`counted.rs`).
//! * `insert` refuses read-only tables.
//! * Those that change tables tell the snapshot of the library (`snapshot.rs`).
//! * `rep` does not repeat the empty string, which takes time but never hits the memory limit.
//! * `foreach` refuses tables that have no order which replicas agree on, as `pairs` does.
//! * `resume` and `wrap` do not catch errors that abort a script, and count. They make room for their
//!   arguments themselves: if Lua finds no memory for that, it exits the process.
//! * `unpack` counts its range in 64 bits. Lua's own check relies on a signed overflow, so C
//!   compilers remove it.
//! * Functions of `math` that the system's library computes in ways of its own on each processor
//!   are computed by `libm` instead, which gives the same bits everywhere.
//!
//! The rule of `raw.rs` applies: no value here has a destructor. The original function is called
//! within the replacement's frame, so that errors name the function and location of the script's
//! call.

use std::ffi::c_int;
use std::mem::MaybeUninit;

use bailiwick_ids::Feature;
use mlua::ffi::{self, lua_State};
use mlua::{Function, Lua, Result, Table};

use super::hook::leave_if_over;
use super::portable::{INVALID, math_pow, settled};

use super::raw::{check_order, is_ours, look_through, raise, refuse_stand_in, text_at};
use super::{counted, current, matching, memory, snapshot, sorting};

/// Maximum number of `*`, `+`, `-` and `?` in a pattern.
const MAX_QUANTIFIERS: usize = 1000;
/// Cost of creating or resuming a coroutine.
const COROUTINE_STEPS: u64 = 1000;

/// The replacements, as a table of tables named as the libraries are. `real` has the tables behind
/// stand-ins.
pub(super) fn libraries(lua: &Lua, real: &Table) -> Result<Table> {
    let all = lua.create_table()?;
    all.raw_set("string", string(lua)?)?;
    all.raw_set("coroutine", coroutine(lua)?)?;
    all.raw_set("math", math(lua)?)?;
    let table = lua.create_table()?;
    table.raw_set("foreach", closure(lua, real, foreach)?)?;
    let stock: Table = lua.globals().get("table")?;
    let stock_insert: Function = stock.raw_get("insert")?;
    table.raw_set("insert", closure_of_two(lua, real, stock_insert, insert)?)?;
    replace(lua, &stock, &table, TABLE)?;
    all.raw_set("table", table)?;
    // The prelude hands these on.
    let globals = lua.globals();
    replace(lua, &globals, &globals, GLOBALS)?;
    Ok(all)
}

type Named = (&'static str, ffi::lua_CFunction);

const STRING: &[Named] = &[
    ("find", matching::find),
    ("match", matching::matching),
    ("gmatch", matching::gmatch),
    ("gfind", matching::gmatch),
    ("gsub", matching::gsub),
    ("rep", rep),
    ("reverse", counted::remade),
    ("lower", counted::remade),
    ("upper", counted::remade),
    ("sub", counted::sub),
    ("byte", counted::byte),
    ("char", counted::char),
    ("format", counted::format),
];
const TABLE: &[Named] = &[
    ("concat", counted::concat),
    ("foreachi", counted::foreachi),
    ("maxn", counted::maxn),
    ("remove", counted::remove),
    ("sort", sorting::sort),
];
const GLOBALS: &[Named] = &[
    ("loadstring", counted::loadstring),
    ("setmetatable", setmetatable),
    ("tonumber", counted::tonumber),
    ("unpack", unpack),
];

/// Puts functions into a table that have those of the same names in `stock` as their upvalue.
fn replace(lua: &Lua, stock: &Table, table: &Table, functions: &[Named]) -> Result<()> {
    for (name, function) in functions {
        let replaced: Function = stock.raw_get(*name)?;
        table.raw_set(*name, closure(lua, replaced, *function)?)?;
    }
    Ok(())
}

fn string(lua: &Lua) -> Result<Table> {
    let stock: Table = lua.globals().get("string")?;
    let string = lua.create_table()?;
    replace(lua, &stock, &string, STRING)?;
    Ok(string)
}

fn coroutine(lua: &Lua) -> Result<Table> {
    let stock: Table = lua.globals().get("coroutine")?;
    let stock_resume: Function = stock.raw_get("resume")?;
    let coroutine = lua.create_table()?;
    coroutine.raw_set("resume", closure(lua, &stock_resume, resume)?)?;
    let create: Function = stock.raw_get("create")?;
    coroutine.raw_set("wrap", closure_of_two(lua, create, stock_resume, wrap)?)?;
    Ok(coroutine)
}

/// A function with one upvalue.
pub(super) fn closure(
    lua: &Lua,
    upvalue: impl mlua::IntoLua,
    function: ffi::lua_CFunction,
) -> Result<Function> {
    // SAFETY: one value is on the stack, and the closure takes it as its only upvalue.
    unsafe { lua.exec_raw(upvalue, |state| ffi::lua_pushcclosure(state, function, 1)) }
}

/// A function with two upvalues.
pub(super) fn closure_of_two(
    lua: &Lua,
    first: impl mlua::IntoLua,
    second: impl mlua::IntoLua,
    function: ffi::lua_CFunction,
) -> Result<Function> {
    // SAFETY: two values are on the stack, and the closure takes them as its upvalues.
    unsafe {
        lua.exec_raw((first, second), |state| {
            ffi::lua_pushcclosure(state, function, 2);
        })
    }
}

/// Calls an upvalue, which is a C function without upvalues of its own, in the place of the
/// function that runs.
pub(super) unsafe fn pass_on(state: *mut lua_State, upvalue: c_int) -> c_int {
    // SAFETY: the function finds the arguments where it expects them, and uses no upvalues.
    unsafe {
        match ffi::lua_tocfunction(state, ffi::lua_upvalueindex(upvalue)) {
            Some(function) => function(state),
            None => raise(state, c"a function of Lua's own is missing"),
        }
    }
}

/// `find` in entries of the first level.
pub(super) unsafe extern "C-unwind" fn find(state: *mut lua_State) -> c_int {
    // SAFETY: as `matching`.
    unsafe {
        let is_literal = ffi::lua_toboolean(state, 4) != 0;
        if !is_literal {
            check_pattern(state);
        }
        pass_on(state, 1)
    }
}

/// `match`, `gmatch` and `gsub` in entries of the first level.
pub(super) unsafe extern "C-unwind" fn matching(state: *mut lua_State) -> c_int {
    // SAFETY: upvalue 1 is the function that is replaced.
    unsafe {
        check_pattern(state);
        pass_on(state, 1)
    }
}

unsafe extern "C-unwind" fn rep(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own, which has nothing to do for an empty text but check its arguments.
    unsafe {
        let mut len = 0;
        ffi::luaL_checklstring(state, 1, &raw mut len);
        if len > 0 {
            counted::count_repeated(state, len);
            return pass_on(state, 1);
        }
        ffi::luaL_checknumber(state, 2);
        ffi::lua_settop(state, 1);
        1
    }
}

/// With `__newindex`, an assignment to a new table can go to any other.
unsafe extern "C-unwind" fn setmetatable(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own.
    unsafe {
        // The prelude calls it, too, before any script runs in this state.
        if current::is_entered() {
            snapshot::note_unforeseen();
            snapshot::note_write(state);
        }
        pass_on(state, 1)
    }
}

unsafe extern "C-unwind" fn unpack(state: *mut lua_State) -> c_int {
    // SAFETY: room is made for the values.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        // Lua truncates them to 32 bits.
        let first = ffi::luaL_optinteger(state, 2, 1) as i32;
        let last = match ffi::lua_type(state, 3) {
            ffi::LUA_TNONE | ffi::LUA_TNIL => ffi::lua_objlen(state, 1) as i32,
            _ => ffi::luaL_checkinteger(state, 3) as i32,
        };
        if first > last {
            return 0;
        }
        let len = c_int::try_from(i64::from(last) - i64::from(first) + 1).unwrap_or(c_int::MAX);
        if ffi::lua_checkstack(state, len) == 0 {
            return raise(state, c"too many results to unpack");
        }
        for index in first..=last {
            ffi::lua_rawgeti_(state, 1, index);
        }
        counted::count_many(state, len as usize, 1);
        len
    }
}

/// Refuses argument 2 if it is a pattern that would take too much of the thread's stack.
unsafe fn check_pattern(state: *mut lua_State) {
    // SAFETY: the text is used while it is on the stack.
    unsafe {
        // A number has a short text.
        if ffi::lua_type(state, 2) == ffi::LUA_TSTRING {
            refuse_complex(state, text_at(state, 2));
        }
    }
}

/// Refuses a pattern with too many quantifiers. Escaped ones and those in sets count too, since an
/// upper bound is enough.
pub(super) unsafe fn refuse_complex(state: *mut lua_State, pattern: &[u8]) {
    let is_quantifier = |byte: &&u8| matches!(byte, b'*' | b'+' | b'-' | b'?');
    if pattern.len() > MAX_QUANTIFIERS
        && pattern.iter().filter(is_quantifier).count() > MAX_QUANTIFIERS
    {
        // SAFETY: `raise` only pushes.
        unsafe { raise(state, c"pattern too complex") };
    }
}

unsafe extern "C-unwind" fn foreach(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own; upvalue 1 is a table.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        ffi::luaL_checktype(state, 2, ffi::LUA_TFUNCTION);
        ffi::lua_settop(state, 2);
        look_through(state);
        check_order(state);
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, 1) != 0 {
            counted::count_call(state);
            ffi::lua_pushvalue(state, 2);
            ffi::lua_pushvalue(state, -3);
            ffi::lua_pushvalue(state, -3);
            ffi::lua_call(state, 2, 1);
            if ffi::lua_isnil(state, -1) == 0 {
                return 1;
            }
            ffi::lua_pop(state, 2);
        }
        0
    }
}

/// The built-in function, upvalue 2, would fill the stand-in of a read-only table.
unsafe extern "C-unwind" fn insert(state: *mut lua_State) -> c_int {
    // SAFETY: what has a metatable is a table or refused in the end; it is taken off again.
    unsafe {
        let is_call = (2..=3).contains(&ffi::lua_gettop(state));
        // A stand-in has a metatable, most tables have none.
        if is_call
            && ffi::lua_type(state, 1) == ffi::LUA_TTABLE
            && ffi::lua_getmetatable(state, 1) != 0
        {
            ffi::lua_pop(state, 1);
            refuse_stand_in(state);
        }
        if is_call && ffi::lua_type(state, 1) == ffi::LUA_TTABLE {
            counted::count_inserted(state);
            snapshot::note_write(state);
        }
        pass_on(state, 2)
    }
}

/// Resumes the coroutine that is argument 1, as the built-in function, which is the upvalue.
unsafe extern "C-unwind" fn resume(state: *mut lua_State) -> c_int {
    // SAFETY: what is replaced leaves its results on top of the stack, two of them for an error.
    unsafe {
        count_coroutine(state);
        make_room(state);
        let results = pass_on(state, 1);
        let fine = ffi::lua_toboolean(state, -results) != 0;
        if !fine {
            let_pass(state);
        }
        results
    }
}

/// Makes a coroutine of argument 1, and a function that resumes it.
unsafe extern "C-unwind" fn wrap(state: *mut lua_State) -> c_int {
    // SAFETY: the built-in function, upvalue 1, leaves the coroutine on top of the stack.
    unsafe {
        count_coroutine(state);
        pass_on(state, 1);
        ffi::lua_pushvalue(state, ffi::lua_upvalueindex(2));
        ffi::lua_pushcclosure(state, wrapped, 2);
        1
    }
}

/// Resumes the coroutine of upvalue 1, and raises its error as its own.
unsafe extern "C-unwind" fn wrapped(state: *mut lua_State) -> c_int {
    // SAFETY: upvalue 2 is the built-in function, which finds the coroutine before the arguments.
    unsafe {
        let coroutine = ffi::lua_upvalueindex(1);
        ffi::luaL_checkstack(state, 2, c"too many arguments".as_ptr());
        ffi::lua_pushvalue(state, coroutine);
        ffi::lua_insert(state, 1);
        make_room(state);
        let results = pass_on(state, 2);
        if ffi::lua_toboolean(state, -results) != 0 {
            return results - 1;
        }
        let_pass(state);
        if ffi::lua_type(state, -1) == ffi::LUA_TSTRING {
            ffi::luaL_where(state, 1);
            ffi::lua_insert(state, -2);
            ffi::lua_concat(state, 2);
        }
        ffi::lua_error(state)
    }
}

/// Grows the stack of the coroutine that is argument 1, so that the other arguments fit.
unsafe fn make_room(state: *mut lua_State) {
    // SAFETY: growing raises no error while memory is lent. Too many values are left to Lua.
    unsafe {
        let coroutine = ffi::lua_tothread(state, 1);
        if !coroutine.is_null() {
            memory::lend(true);
            ffi::lua_checkstack(coroutine, ffi::lua_gettop(state) - 1);
            memory::lend(false);
            // A new coroutine has the portion of its creator, which it might never finish.
            let mut frame = MaybeUninit::<ffi::lua_Debug>::zeroed();
            if ffi::lua_getstack(coroutine, 0, frame.as_mut_ptr()) == 0 {
                current::with(|running| {
                    if running.level.has(Feature::SCRIPT_SAMPLING) {
                        running.sampler.begin_portion(coroutine);
                    }
                });
            }
            leave_if_over(state);
        }
    }
}

/// Raises the error on top of the stack, of a coroutine that has failed, if no script may catch it.
unsafe fn let_pass(state: *mut lua_State) {
    // SAFETY: the caller is a function of Lua's, and there is an error.
    unsafe {
        leave_if_over(state);
        if is_ours(state) {
            ffi::lua_error(state);
        }
    }
}

/// Charges for a coroutine, and leaves a script that is over its limit.
unsafe fn count_coroutine(state: *mut lua_State) {
    current::with(|running| running.charge(COROUTINE_STEPS));
    // SAFETY: the caller is a function of Lua's.
    unsafe { leave_if_over(state) };
}

/// A function of `math` of one argument, or two, and the NaN that Redis has for invalid ones.
macro_rules! math_functions {
    ($($name:ident = $function:path[$($at:literal),+], $invalid:expr;)+) => {
        $(unsafe extern "C-unwind" fn $name(state: *mut lua_State) -> c_int {
            // SAFETY: as Lua's own.
            unsafe {
                let given = [$(ffi::luaL_checknumber(state, $at)),+];
                let result = settled($function($(given[$at - 1]),+), &given, $invalid);
                ffi::lua_pushnumber(state, result);
            }
            1
        })+

        const MATH: &[(&str, ffi::lua_CFunction)] = &[$((stringify!($name), $name)),+];
    };
}

math_functions! {
    sin = libm::sin[1], INVALID;
    cos = libm::cos[1], INVALID;
    tan = libm::tan[1], INVALID;
    asin = libm::asin[1], -INVALID;
    acos = libm::acos[1], -INVALID;
    atan = libm::atan[1], INVALID;
    sinh = libm::sinh[1], INVALID;
    cosh = libm::cosh[1], INVALID;
    tanh = libm::tanh[1], INVALID;
    exp = libm::exp[1], INVALID;
    log = libm::log[1], INVALID;
    log10 = libm::log10[1], -INVALID;
    atan2 = libm::atan2[1, 2], INVALID;
    pow = math_pow[1, 2], INVALID;
}

fn math(lua: &Lua) -> Result<Table> {
    let math = lua.create_table()?;
    for (name, function) in MATH {
        // SAFETY: these are functions as Lua wants them, and keep the rule above.
        let function = unsafe { lua.create_c_function(*function)? };
        math.raw_set(*name, function)?;
    }
    Ok(math)
}
