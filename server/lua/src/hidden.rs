//! Lua functions that could expose internals: `getfenv`, `setfenv`, `newproxy` and `string.dump`.
//!
//! The globals of internal functions must stay hidden, since changing them would affect the next
//! script. Such functions therefore report the script's globals, and refuse new ones. They cannot
//! be dumped, because their code may differ between replicas of different versions.
//!
//! `newproxy` gives values whose metatable a script may fill (`prelude.lua`), but not with `__gc`:
//! when garbage is collected differs between replicas, and no script runs then.

use std::ffi::c_int;

use mlua::ffi::{self, lua_State};
use mlua::{Function, Lua, Result, Table};

use super::raw::{self, raise};
use super::stock::pass_on;
use super::{current, snapshot};

/// Bytes of a dumped function per step.
const BYTES_PER_STEP: usize = 4;

/// Adds the factory of these functions, which the prelude calls with the globals of scripts.
pub(super) fn add(lua: &Lua, base: &Table) -> Result<()> {
    let globals = lua.globals();
    let stock = |name: &str| globals.raw_get::<Function>(name);
    let string: Table = globals.raw_get("string")?;
    let (getfenv_of, setfenv_of) = (stock("getfenv")?, stock("setfenv")?);
    let hidden = globals.clone();
    let environments = lua.create_function(move |lua, shown: Table| {
        let getfenv = (getfenv_of.clone(), hidden.clone(), shown);
        let setfenv = (getfenv_of.clone(), hidden.clone(), setfenv_of.clone());
        // SAFETY: three values are on the stack, and the closure takes them as its upvalues.
        let functions: (Function, Function) = unsafe {
            let getfenv: Function = lua.exec_raw(getfenv, |state| {
                ffi::lua_pushcclosure(state, self::getfenv, 3);
            })?;
            let setfenv: Function = lua.exec_raw(setfenv, |state| {
                ffi::lua_pushcclosure(state, self::setfenv, 3);
            })?;
            (getfenv, setfenv)
        };
        Ok(functions)
    })?;
    base.raw_set("environments", environments)?;
    let dump_of: Function = string.raw_get("dump")?;
    // SAFETY: as above, with two.
    let dump: Function = unsafe {
        lua.exec_raw((dump_of, globals.clone()), |state| {
            ffi::lua_pushcclosure(state, dump, 2);
        })?
    };
    base.raw_set("dump", dump)?;
    let metatables = lua.create_function(|lua, views: Table| {
        // SAFETY: as above, with one.
        let closure: Function = unsafe {
            lua.exec_raw(views, |state| {
                ffi::lua_pushcclosure(state, getmetatable, 1);
            })?
        };
        Ok(closure)
    })?;
    base.raw_set("metatables", metatables)
}

/// Upvalue 1 is the built-in function, 2 the hidden globals, 3 those that are shown instead.
unsafe extern "C-unwind" fn getfenv(state: *mut lua_State) -> c_int {
    // SAFETY: the built-in function leaves a table on top of the stack.
    unsafe {
        pass_on(state, 1);
        if ffi::lua_rawequal(state, -1, ffi::lua_upvalueindex(2)) != 0 {
            ffi::lua_pushvalue(state, ffi::lua_upvalueindex(3));
        }
        1
    }
}

/// Upvalue 1 is Lua's own `getfenv`, 2 the hidden globals, 3 Lua's own `setfenv`.
unsafe extern "C-unwind" fn setfenv(state: *mut lua_State) -> c_int {
    snapshot::note_unforeseen();
    // SAFETY: as `getfenv`; what is not hidden is the built-in function's to refuse.
    unsafe {
        ffi::luaL_checktype(state, 2, ffi::LUA_TTABLE);
        ffi::lua_settop(state, 2);
        pass_on(state, 1);
        // Level 0 is the thread, whose globals are the hidden ones.
        if ffi::lua_rawequal(state, -1, ffi::lua_upvalueindex(2)) != 0 {
            let text = c"'setfenv' cannot change environment of given object";
            return raise(state, text);
        }
        ffi::lua_settop(state, 2);
        pass_on(state, 3)
    }
}

/// Upvalue 1 is the built-in function, 2 the hidden globals.
unsafe extern "C-unwind" fn dump(state: *mut lua_State) -> c_int {
    // SAFETY: as above; the text stays on the stack.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TFUNCTION);
        ffi::lua_getfenv(state, 1);
        if ffi::lua_rawequal(state, -1, ffi::lua_upvalueindex(2)) != 0 {
            return raise(state, c"unable to dump given function");
        }
        ffi::lua_settop(state, 1);
        pass_on(state, 1);
        let bytes = raw::text_at(state, -1).len();
        current::with(|running| running.charge((bytes / BYTES_PER_STEP) as u64));
        1
    }
}

/// Upvalue 1 holds the visible metatables of proxies.
unsafe extern "C-unwind" fn getmetatable(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own.
    unsafe {
        if ffi::lua_type(state, 1) != ffi::LUA_TUSERDATA {
            return raw::getmetatable(state);
        }
        ffi::lua_settop(state, 1);
        ffi::lua_rawget(state, ffi::lua_upvalueindex(1));
        1
    }
}
