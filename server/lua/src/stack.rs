//! Lua's stack, for Rust functions that read or build many values. mlua would make a reference for
//! each, and a protected call with two closures.
//!
//! Memory is lent to these functions (`memory.rs`), so Lua raises no error here. They must check for
//! exhaustion before each value that they make. Indexes that are out of range make Lua misbehave, so
//! each method says what it expects on top.

use std::ffi::c_int;

use bailiwick_ids::Feature;
use mlua::ffi::{self, lua_State};
use mlua::{IntoLuaMulti, Lua, MultiValue};

use super::convert::push_text;
use super::current;
use super::raw::text_at;
use super::value::{Fail, Returns};

/// Values that can be pushed after [`Stack::make_room`].
const ROOM: c_int = 8;

/// The stack of a protected call.
pub(super) struct Stack {
    state: *mut lua_State,
    /// See [`Stack::leave_garbage`].
    leaves_garbage: bool,
    has_allocated: bool,
}

/// A value on the stack.
#[derive(Clone, Copy)]
pub(super) enum Seen<'s> {
    Nil,
    /// JSON's null.
    Null,
    Boolean(bool),
    Number(f64),
    Text(&'s [u8]),
    Table,
    /// Anything else, by the name of its type.
    Other(&'static str),
}

/// Runs `f` on a stack that holds `values`, and returns what it leaves there. `f` must not count on
/// destructors: a finalizer that overflows the stack jumps out of it.
pub(super) fn on_stack(
    lua: &Lua,
    values: impl IntoLuaMulti,
    f: impl FnOnce(&mut Stack) -> Result<(), Fail>,
) -> Returns {
    let mut outcome = Ok(());
    // SAFETY: the call is protected, and begins with room for 20 values.
    let left: MultiValue = unsafe {
        lua.exec_raw(values, |state| {
            outcome = f(&mut Stack {
                state,
                leaves_garbage: current::with(|running| {
                    running.level.lacks(Feature::SCRIPT_SAMPLING)
                }),
                has_allocated: false,
            });
            if outcome.is_err() {
                ffi::lua_settop(state, 0);
            }
        })?
    };
    outcome.map(|()| left)
}

// SAFETY: all blocks use the stack as the methods document, and none of these functions of Lua's
// calls a metamethod.
impl Stack {
    /// Makes room for one more level of nesting, or one more result.
    pub(super) fn make_room(&mut self) {
        let has_room = unsafe { ffi::lua_checkstack(self.state, ROOM) } != 0;
        assert!(has_room, "nesting and results are limited");
    }

    /// The number of values.
    pub(super) fn len(&self) -> usize {
        unsafe { ffi::lua_gettop(self.state) as usize }
    }

    /// The value on top.
    pub(super) fn top(&self) -> Seen<'_> {
        self.seen(-1)
    }

    /// The value below that on top.
    pub(super) fn key(&self) -> Seen<'_> {
        self.seen(-2)
    }

    fn seen(&self, at: c_int) -> Seen<'_> {
        unsafe {
            match ffi::lua_type(self.state, at) {
                ffi::LUA_TNIL => Seen::Nil,
                ffi::LUA_TBOOLEAN => Seen::Boolean(ffi::lua_toboolean(self.state, at) != 0),
                ffi::LUA_TNUMBER => Seen::Number(ffi::lua_tonumber(self.state, at)),
                ffi::LUA_TSTRING => Seen::Text(text_at(self.state, at)),
                ffi::LUA_TTABLE => Seen::Table,
                // It is the only light userdata.
                ffi::LUA_TLIGHTUSERDATA => Seen::Null,
                ffi::LUA_TFUNCTION => Seen::Other("function"),
                ffi::LUA_TTHREAD => Seen::Other("thread"),
                _ => Seen::Other("userdata"),
            }
        }
    }

    pub(super) fn pop(&mut self, count: c_int) {
        unsafe { ffi::lua_pop(self.state, count) };
    }

    /// Pushes a value; for [`Seen::Table`] an empty table.
    pub(super) fn push(&mut self, value: Seen<'_>) {
        if matches!(value, Seen::Text(_) | Seen::Table) {
            self.leave_garbage();
        }
        unsafe {
            match value {
                Seen::Nil | Seen::Other(_) => ffi::lua_pushnil(self.state),
                Seen::Null => ffi::lua_pushlightuserdata(self.state, std::ptr::null_mut()),
                Seen::Boolean(value) => ffi::lua_pushboolean(self.state, value.into()),
                Seen::Number(number) => ffi::lua_pushnumber(self.state, number),
                Seen::Text(text) => push_text(self.state, text),
                Seen::Table => ffi::lua_createtable(self.state, 0, 0),
            }
        }
    }

    /// Takes a key, which is neither nil nor NaN, and a value, and puts them into the table below.
    pub(super) fn set_pair(&mut self) {
        self.leave_garbage();
        unsafe { ffi::lua_rawset(self.state, -3) };
    }

    /// Below level 7, each step that may allocate leaves the two closures of a protected call. They
    /// count as memory, and so decide whether a logged script with a huge text runs out of it. The
    /// call of [`on_stack`] has left those of the first step.
    fn leave_garbage(&mut self) {
        unsafe extern "C-unwind" fn never_called(_: *mut lua_State) -> c_int {
            0
        }
        if self.leaves_garbage && std::mem::replace(&mut self.has_allocated, true) {
            for _ in 0..2 {
                unsafe { ffi::lua_pushcfunction(self.state, never_called) };
                self.pop(1);
            }
        }
    }

    /// Pushes an element of the table on top.
    pub(super) fn push_element(&mut self, index: i64) {
        self.push(Seen::Number(index as f64));
        unsafe { ffi::lua_rawget(self.state, -2) };
    }

    /// The length of the table on top.
    pub(super) fn table_len(&self) -> usize {
        unsafe { ffi::lua_objlen(self.state, -1) }
    }

    /// Calls `f` with each key and value of the table on top, until it returns false. It finds them
    /// on the stack, and leaves them there.
    pub(super) fn pairs(
        &mut self,
        mut f: impl FnMut(&mut Self) -> Result<bool, Fail>,
    ) -> Result<(), Fail> {
        self.push(Seen::Nil);
        while unsafe { ffi::lua_next(self.state, -2) } != 0 {
            if !f(self)? {
                self.pop(2);
                break;
            }
            self.pop(1);
        }
        Ok(())
    }

    /// Gives the table on top the metatable that has this name in the registry, if there is one.
    pub(super) fn set_metatable(&mut self, name: &str) {
        unsafe {
            push_text(self.state, name.as_bytes());
            ffi::lua_rawget(self.state, ffi::LUA_REGISTRYINDEX);
            ffi::lua_setmetatable(self.state, -2);
        }
    }

    /// Whether the table on top has a metatable that has this name in the registry, or in which a
    /// field of this name is true.
    pub(super) fn has_marked_metatable(&mut self, name: &str) -> bool {
        unsafe {
            if ffi::lua_getmetatable(self.state, -1) == 0 {
                return false;
            }
            push_text(self.state, name.as_bytes());
            ffi::lua_rawget(self.state, -2);
            push_text(self.state, name.as_bytes());
            ffi::lua_rawget(self.state, ffi::LUA_REGISTRYINDEX);
            let is_marked = ffi::lua_toboolean(self.state, -2) != 0
                || ffi::lua_rawequal(self.state, -1, -3) != 0;
            self.pop(3);
            is_marked
        }
    }
}

impl Seen<'_> {
    /// Lua's name of its type.
    pub(super) fn type_name(self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Null => "userdata",
            Self::Boolean(_) => "boolean",
            Self::Number(_) => "number",
            Self::Text(_) => "string",
            Self::Table => "table",
            Self::Other(name) => name,
        }
    }
}
