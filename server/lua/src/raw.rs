//! The functions that scripts call and that must be C functions to Lua.
//!
//! Lua locates errors by stack frames, and a Lua function loses its caller's frame in a tail call
//! (`return redis.call(...)`). So every function that a script sees is a C function. [`guarded`]
//! wraps a Rust function, which returns its error instead of raising it; the others are written
//! here directly.
//!
//! The `unsafe` of scripts is in this file, in `stock.rs`, `matching.rs`, `counted.rs`, `hidden.rs`
//! and `convert.rs`; besides, `call.rs`, `engine.rs`, `hook.rs` and `memory.rs` have the functions
//! through which Lua and we call each other, `current.rs` a pointer. **Rule**: a function here owns
//! nothing that has to be dropped, since Lua leaves it by a long jump when it raises an error.
//!
//! Purpose of the replacements of built-in functions:
//! * `pcall` and `xpcall` do not catch errors that abort a script: our own errors, which are
//!   userdata with a finalizer, as no script has any, and the end of memory. The latter is noted
//!   besides, since a script's error handler can hide it.
//! * `pairs` and `next` refuse tables with keys whose order is their address, which differs from
//!   replica to replica, and look through the stand-ins of read-only tables. `next` looks each
//!   time, and that counts as steps; `pairs` looks at the beginning, and then at the keys that it
//!   comes to.
//! * `tostring` shows serial numbers instead of addresses.

use std::ffi::{CStr, c_int};
use std::io::Write;

use mlua::ffi::{self, lua_State};
use mlua::{Function, Lua, Result, Table};

use super::bounds::MAX_VALUES;
use super::hook::{leave, leave_if_over};
use super::layout::TableHeader;
use super::{current, memory, snapshot};

const OUT_OF_MEMORY: &[u8] = b"not enough memory";

/// Wraps `inner`, which returns `true` and its results, or `false` and an error. A string error is
/// prefixed with the location of the call, like Lua's own errors.
pub(super) fn guarded(lua: &Lua, inner: Function) -> Result<Function> {
    // SAFETY: one value is on the stack, and the closure takes it as its only upvalue.
    unsafe { lua.exec_raw(inner, |state| ffi::lua_pushcclosure(state, guard, 1)) }
}

/// Builds a table of replacements for built-in functions. `real` has the tables behind read-only
/// stand-ins, `names` the numbers shown instead of addresses.
pub(super) fn base(lua: &Lua, real: &Table, names: &Table) -> Result<Table> {
    let base = lua.create_table()?;
    let closures: [(&str, &Table, ffi::lua_CFunction); 4] = [
        ("pairs", real, pairs),
        ("next", real, next),
        ("rawset", real, rawset),
        ("tostring", names, tostring),
    ];
    for (name, upvalue, function) in closures {
        // SAFETY: as above.
        let closure: Function = unsafe {
            lua.exec_raw(upvalue, |state| {
                ffi::lua_pushcclosure(state, function, 1);
            })?
        };
        base.raw_set(name, closure)?;
    }
    let direct: [(&str, ffi::lua_CFunction); 6] = [
        ("pcall", pcall),
        ("xpcall", xpcall),
        ("readonly", readonly),
        ("missing", missing),
        ("getmetatable", getmetatable),
        ("out_of_memory", out_of_memory),
    ];
    for (name, function) in direct {
        // SAFETY: these are functions as Lua wants them, and keep the rule above.
        base.raw_set(name, unsafe { lua.create_c_function(function)? })?;
    }
    Ok(base)
}

unsafe extern "C-unwind" fn guard(state: *mut lua_State) -> c_int {
    // SAFETY: plain use of the stack within its bounds; lua_call makes room for the results.
    unsafe {
        let arguments = ffi::lua_gettop(state);
        if arguments > MAX_VALUES as c_int {
            return raise(state, c"too many arguments");
        }
        ffi::luaL_checkstack(state, 2, c"too many arguments".as_ptr());
        ffi::lua_pushvalue(state, ffi::lua_upvalueindex(1));
        ffi::lua_insert(state, 1);
        ffi::lua_call(state, arguments, ffi::LUA_MULTRET);
        memory::lend(false);
        if memory::is_exhausted() {
            leave(state);
        }
        if ffi::lua_toboolean(state, 1) != 0 {
            return ffi::lua_gettop(state) - 1;
        }
        ffi::lua_settop(state, 2);
        if ffi::lua_type(state, 2) == ffi::LUA_TSTRING {
            ffi::luaL_where(state, 1);
            ffi::lua_insert(state, 2);
            ffi::lua_concat(state, 2);
        }
        ffi::lua_error(state)
    }
}

unsafe extern "C-unwind" fn pcall(state: *mut lua_State) -> c_int {
    // SAFETY: the status gets its place before the call, whose results may fill the stack.
    unsafe {
        ffi::luaL_checkany(state, 1);
        ffi::lua_pushboolean(state, 1);
        ffi::lua_insert(state, 1);
        let status = ffi::lua_pcall(state, ffi::lua_gettop(state) - 2, ffi::LUA_MULTRET, 0);
        if status == 0 {
            return ffi::lua_gettop(state);
        }
        let_pass(state, status);
        if ffi::lua_type(state, -1) == ffi::LUA_TTABLE {
            // Errors of commands are tables, but a script that catches one gets its text.
            ffi::lua_pushstring(state, c"err".as_ptr());
            ffi::lua_rawget(state, -2);
            match ffi::lua_type(state, -1) {
                ffi::LUA_TSTRING => ffi::lua_replace(state, -2),
                _ => ffi::lua_pop(state, 1),
            }
        }
        ffi::lua_pushboolean(state, 0);
        ffi::lua_replace(state, 1);
        2
    }
}

unsafe extern "C-unwind" fn xpcall(state: *mut lua_State) -> c_int {
    // SAFETY: as `pcall`. The stack is the handler, the status, and the function or its results.
    unsafe {
        ffi::luaL_checkany(state, 2);
        ffi::lua_settop(state, 2);
        ffi::lua_insert(state, 1);
        ffi::lua_pushboolean(state, 1);
        ffi::lua_insert(state, 2);
        let status = ffi::lua_pcall(state, 0, ffi::LUA_MULTRET, 1);
        if status != 0 {
            let_pass(state, status);
            ffi::lua_pushboolean(state, 0);
            ffi::lua_replace(state, 2);
        }
        ffi::lua_gettop(state) - 1
    }
}

/// Raises the error on top of the stack again if no script may catch it.
unsafe fn let_pass(state: *mut lua_State, status: c_int) {
    // SAFETY: the caller has just called something that failed, so its error is on the stack.
    unsafe {
        leave_if_over(state);
        if status == ffi::LUA_ERRMEM || is_out_of_memory(state) {
            note_memory();
            leave(state);
        }
        if is_ours(state) {
            ffi::lua_error(state);
        }
    }
}

/// Whether the top of the stack is an error raised by Rust code.
///
/// # Safety
/// There must be a value.
pub(super) unsafe fn is_ours(state: *mut lua_State) -> bool {
    // SAFETY: what is pushed is taken off again.
    unsafe {
        let is_userdata = ffi::lua_type(state, -1) == ffi::LUA_TUSERDATA;
        if !is_userdata || ffi::lua_getmetatable(state, -1) == 0 {
            return false;
        }
        ffi::lua_pushstring(state, c"__gc".as_ptr());
        let has_finalizer = ffi::lua_rawget(state, -2) != ffi::LUA_TNIL;
        ffi::lua_pop(state, 2);
        has_finalizer
    }
}

/// Records that memory has run out, even if the script catches the error.
pub(super) fn note_memory() {
    current::with(|running| running.is_out_of_memory = true);
}

/// Reports an out-of-memory error that Lua has returned instead of raising it.
unsafe extern "C-unwind" fn out_of_memory(state: *mut lua_State) -> c_int {
    note_memory();
    // SAFETY: Lua has called this.
    unsafe { leave(state) }
}

/// Whether a value is the error of a coroutine that ran out of memory.
unsafe fn is_out_of_memory(state: *mut lua_State) -> bool {
    // SAFETY: what has failed has left a value on the stack.
    unsafe { ffi::lua_type(state, -1) == ffi::LUA_TSTRING && text_at(state, -1) == OUT_OF_MEMORY }
}

/// The bytes of the string at `index`.
///
/// # Safety
/// There must be a string, and what is returned must not be used when it has left the stack.
pub(super) unsafe fn text_at<'t>(state: *mut lua_State, index: c_int) -> &'t [u8] {
    let mut len = 0;
    // SAFETY: a string's bytes stay where they are as long as it lives.
    unsafe {
        let bytes = ffi::lua_tolstring(state, index, &raw mut len);
        std::slice::from_raw_parts(bytes.cast::<u8>(), len)
    }
}

/// The header of the value at `index`, if that is a table.
///
/// # Safety
/// There must be a value.
pub(super) unsafe fn table_header(state: *mut lua_State, index: c_int) -> Option<TableHeader> {
    // SAFETY: the pointer of a table is its `Table`. Lua 5.1.5 is compiled with us, and is final.
    unsafe {
        let is_table = ffi::lua_type(state, index) == ffi::LUA_TTABLE;
        is_table.then(|| {
            ffi::lua_topointer(state, index)
                .cast::<TableHeader>()
                .read()
        })
    }
}

/// Puts the table behind a stand-in into argument 1.
pub(super) unsafe fn look_through(state: *mut lua_State) {
    // SAFETY: argument 1 is a table, and upvalue 1 too.
    unsafe {
        ffi::lua_pushvalue(state, 1);
        ffi::lua_rawget(state, ffi::lua_upvalueindex(1));
        if ffi::lua_isnil(state, -1) != 0 {
            ffi::lua_pop(state, 1);
        } else {
            ffi::lua_replace(state, 1);
        }
    }
}

/// Refuses a table with a key that is ordered by its address. Each key counts as a step.
pub(super) unsafe fn check_order(state: *mut lua_State) {
    let mut keys = 0;
    // SAFETY: argument 1 is a table; the stack is left as it was found.
    unsafe {
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, 1) != 0 {
            ffi::lua_pop(state, 1);
            check_key(state, -1);
            keys += 1;
        }
    }
    // If this exceeds the limit, the hook aborts the script.
    current::with(|running| running.charge(keys));
}

/// Refuses a key that is ordered by its address.
unsafe fn check_key(state: *mut lua_State, index: c_int) {
    // SAFETY: the caller has put a key there.
    unsafe {
        if !has_order(ffi::lua_type(state, index)) {
            raise(
                state,
                c"a table with tables or functions as keys has no order that replicas agree on",
            );
        }
    }
}

/// Whether keys of this type are ordered by value rather than by address.
pub(super) fn has_order(kind: c_int) -> bool {
    matches!(
        kind,
        // The only light userdata is JSON's null.
        ffi::LUA_TSTRING | ffi::LUA_TNUMBER | ffi::LUA_TBOOLEAN | ffi::LUA_TLIGHTUSERDATA
    )
}

pub(super) unsafe fn raise(state: *mut lua_State, text: &CStr) -> c_int {
    // SAFETY: the text has no conversions.
    unsafe { ffi::luaL_error(state, text.as_ptr()) }
}

unsafe extern "C-unwind" fn next(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        ffi::lua_settop(state, 2);
        look_through(state);
        check_order(state);
        if ffi::lua_next(state, 1) != 0 {
            return 2;
        }
        ffi::lua_pushnil(state);
        1
    }
}

/// One iteration over a table that was checked before. The loop may have added keys since.
unsafe extern "C-unwind" fn step(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        ffi::lua_settop(state, 2);
        if ffi::lua_next(state, 1) != 0 {
            check_key(state, 2);
            return 2;
        }
        ffi::lua_pushnil(state);
        1
    }
}

/// The same over a stand-in. A script that got the table behind it could change it for the next one.
unsafe extern "C-unwind" fn step_through(state: *mut lua_State) -> c_int {
    // SAFETY: as `next`.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        look_through(state);
        step(state)
    }
}

unsafe extern "C-unwind" fn pairs(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        ffi::lua_settop(state, 1);
        ffi::lua_pushvalue(state, 1);
        look_through(state);
        check_order(state);
        if ffi::lua_rawequal(state, 1, 2) != 0 {
            ffi::lua_pushcclosure(state, step, 0);
        } else {
            ffi::lua_pushvalue(state, ffi::lua_upvalueindex(1));
            ffi::lua_pushcclosure(state, step_through, 1);
        }
        ffi::lua_pushvalue(state, 2);
        ffi::lua_pushnil(state);
        3
    }
}

unsafe extern "C-unwind" fn rawset(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        ffi::luaL_checkany(state, 2);
        ffi::luaL_checkany(state, 3);
        ffi::lua_settop(state, 3);
        refuse_stand_in(state);
        snapshot::note_write(state);
        ffi::lua_rawset(state, 1);
        1
    }
}

/// Raises an error if argument 1, a table, is the stand-in of a read-only one. Upvalue 1 has those.
pub(super) unsafe fn refuse_stand_in(state: *mut lua_State) {
    // SAFETY: there is room for two values, and the stack is left as it was found.
    unsafe {
        ffi::lua_pushvalue(state, 1);
        if ffi::lua_rawget(state, ffi::lua_upvalueindex(1)) != ffi::LUA_TNIL {
            ffi::lua_pushstring(state, c"Attempt to modify a readonly table".as_ptr());
            ffi::lua_error(state);
        }
        ffi::lua_pop(state, 1);
    }
}

/// Hides the metatable of strings, which scripts must not change.
pub(super) unsafe extern "C-unwind" fn getmetatable(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own.
    unsafe {
        ffi::luaL_checkany(state, 1);
        if ffi::lua_type(state, 1) != ffi::LUA_TTABLE || ffi::lua_getmetatable(state, 1) == 0 {
            ffi::lua_pushnil(state);
            return 1;
        }
        ffi::lua_pushstring(state, c"__metatable".as_ptr());
        ffi::lua_rawget(state, -2);
        if ffi::lua_isnil(state, -1) != 0 {
            ffi::lua_pop(state, 1);
        }
        1
    }
}

unsafe extern "C-unwind" fn readonly(state: *mut lua_State) -> c_int {
    // SAFETY: `raise` only pushes.
    unsafe { raise(state, c"Attempt to modify a readonly table") }
}

/// Handles access to an undefined global.
unsafe extern "C-unwind" fn missing(state: *mut lua_State) -> c_int {
    // SAFETY: argument 2 is the key; a number is made a text in place.
    unsafe {
        let name = match ffi::lua_type(state, 2) {
            ffi::LUA_TSTRING | ffi::LUA_TNUMBER => ffi::lua_tolstring(state, 2, &mut 0),
            kind => ffi::lua_typename(state, kind),
        };
        let text = c"Script attempted to access nonexistent global variable '%s'";
        ffi::luaL_error(state, text.as_ptr(), name)
    }
}

unsafe extern "C-unwind" fn tostring(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own; the buffer is on the stack and needs no drop.
    unsafe {
        ffi::luaL_checkany(state, 1);
        if ffi::luaL_callmeta(state, 1, c"__tostring".as_ptr()) != 0 {
            return 1;
        }
        let kind = ffi::lua_type(state, 1);
        match kind {
            ffi::LUA_TNUMBER => {
                ffi::lua_pushvalue(state, 1);
                ffi::lua_tolstring(state, -1, std::ptr::null_mut());
            }
            ffi::LUA_TSTRING => ffi::lua_pushvalue(state, 1),
            ffi::LUA_TBOOLEAN if ffi::lua_toboolean(state, 1) != 0 => {
                ffi::lua_pushstring(state, c"true".as_ptr());
            }
            ffi::LUA_TBOOLEAN => {
                ffi::lua_pushstring(state, c"false".as_ptr());
            }
            ffi::LUA_TNIL => {
                ffi::lua_pushstring(state, c"nil".as_ptr());
            }
            ffi::LUA_TLIGHTUSERDATA => {
                ffi::lua_pushstring(state, c"userdata: (nil)".as_ptr());
            }
            _ => {
                let number = number_of(state);
                let name = CStr::from_ptr(ffi::lua_typename(state, kind)).to_bytes();
                let mut text = [0u8; 64];
                let mut rest = &mut text[..];
                // No type name is long enough to be truncated.
                let _ = rest.write_all(name);
                let _ = write!(rest, ": 0x{number:012x}");
                let len = 64 - rest.len();
                ffi::lua_pushlstring(state, text.as_ptr().cast(), len);
            }
        }
        1
    }
}

/// The serial number of argument 1, assigned when it is first converted to a string. Entry 0 of the
/// names is the counter.
unsafe fn number_of(state: *mut lua_State) -> i64 {
    current::with(|running| running.has_names = true);
    // SAFETY: upvalue 1 is a table.
    unsafe {
        let names = ffi::lua_upvalueindex(1);
        ffi::lua_pushvalue(state, 1);
        ffi::lua_rawget(state, names);
        if ffi::lua_isnil(state, -1) != 0 {
            ffi::lua_pop(state, 1);
            ffi::lua_rawgeti(state, names, 0);
            let number = ffi::lua_tonumber(state, -1) + 1.0;
            ffi::lua_pop(state, 1);
            ffi::lua_pushnumber(state, number);
            ffi::lua_pushvalue(state, -1);
            ffi::lua_rawseti(state, names, 0);
            ffi::lua_pushvalue(state, 1);
            ffi::lua_pushvalue(state, -2);
            ffi::lua_rawset(state, names);
        }
        let number = ffi::lua_tonumber(state, -1);
        ffi::lua_pop(state, 1);
        number as i64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_of_a_table_is_laid_out_as_in_lua() {
        let lua = Lua::new();
        let header = |code: &str| {
            let (table, mut header) = (lua.load(code).eval::<Table>().unwrap(), None);
            // SAFETY: the table is on the stack.
            unsafe { lua.exec_raw::<()>(table, |state| header = table_header(state, -1)) }.unwrap();
            header.unwrap()
        };
        let (list, map) = (
            header("{1, 2, 3}"),
            header("setmetatable({a = 1, b = 2}, {})"),
        );
        assert_eq!((list.array_len, list.log_nodes), (3, 0));
        assert_eq!((map.array_len, map.log_nodes), (0, 1));
        assert!(list.metatable.is_null() && !map.metatable.is_null());
        assert_eq!(list.nodes, header("{}").nodes);
        assert_ne!(list.nodes, header("{a = 1}").nodes);
    }
}
