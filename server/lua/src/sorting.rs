//! `table.sort`, with comparisons that are counted.
//!
//! Lua's built-in sort is quadratic for some inputs. With a comparison function, that function's
//! instructions are charged; without one, numbers and strings are sorted here. *Invariant: the
//! result is that of the built-in sort*, since equal numbers or strings are indistinguishable.
//! Other values are left to Lua.
//!
//! The charge depends on the values, not on the comparisons made, which may differ between versions
//! of the standard library.
//!
//! As an exception to the rule of `raw.rs`, vectors are used here, but only while no Lua function
//! that can raise an error is called.

use std::ffi::c_int;

use mlua::ffi::{self, lua_Integer, lua_State};

use super::counted::{VALUE_STEPS, count, is_counted};
use super::patterns::SKIPPED_PER_STEP;
use super::raw::text_at;
use super::snapshot::note_write;
use super::stock::pass_on;

/// Tables up to this length are sorted by Lua, since even its worst case is cheap.
const SHORT: usize = 32;

pub(super) unsafe extern "C-unwind" fn sort(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own; upvalue 1 is the function that is replaced.
    unsafe {
        if ffi::lua_type(state, 1) != ffi::LUA_TTABLE {
            return pass_on(state, 1);
        }
        note_write(state);
        let len = ffi::lua_objlen(state, 1);
        if len <= SHORT || !is_counted() {
            return pass_on(state, 1);
        }
        let rounds = (usize::BITS - len.leading_zeros()) as usize;
        count(state, len * rounds * VALUE_STEPS);
        let has_function = !matches!(ffi::lua_type(state, 2), ffi::LUA_TNONE | ffi::LUA_TNIL);
        if has_function || !(sort_numbers(state, len) || sort_texts(state, len, rounds)) {
            return pass_on(state, 1);
        }
        0
    }
}

/// Sorts argument 1 if it has nothing but numbers.
unsafe fn sort_numbers(state: *mut lua_State, len: usize) -> bool {
    // SAFETY: nothing here raises an error: the places are there, and no memory is needed.
    unsafe {
        let mut numbers = Vec::new();
        for index in 1..=len as lua_Integer {
            let is_number = ffi::lua_rawgeti(state, 1, index) == ffi::LUA_TNUMBER;
            let number = if is_number {
                ffi::lua_tonumber(state, -1)
            } else {
                f64::NAN
            };
            ffi::lua_pop(state, 1);
            if number.is_nan() {
                return false;
            }
            numbers.push(number);
        }
        // Zeros of both signs are equal, and stay as they are.
        numbers.sort_by(|one, other| one.partial_cmp(other).unwrap_or(std::cmp::Ordering::Equal));
        for (index, number) in (1..).zip(numbers) {
            ffi::lua_pushnumber(state, number);
            ffi::lua_rawseti(state, 1, index);
        }
        true
    }
}

/// Sorts argument 1 if it has nothing but texts, by their bytes, as in the locale "C".
unsafe fn sort_texts(state: *mut lua_State, len: usize, rounds: usize) -> bool {
    // SAFETY: the copy keeps the texts alive. Once there is a list, nothing raises an error, as
    // above.
    unsafe {
        let top = ffi::lua_gettop(state);
        let is_text = ffi::lua_rawgeti(state, 1, 1) == ffi::LUA_TSTRING;
        ffi::lua_settop(state, top);
        if !is_text {
            return false;
        }
        ffi::lua_createtable(state, len as c_int, 0);
        let (copy, mut bytes) = (top + 1, 0);
        for index in 1..=len as lua_Integer {
            if ffi::lua_rawgeti(state, 1, index) != ffi::LUA_TSTRING {
                ffi::lua_settop(state, top);
                return false;
            }
            bytes += ffi::lua_objlen(state, -1);
            ffi::lua_rawseti(state, copy, index);
        }
        count(state, bytes / SKIPPED_PER_STEP * rounds);
        let mut texts = Vec::with_capacity(len);
        for index in 1..=len as lua_Integer {
            ffi::lua_rawgeti(state, copy, index);
            texts.push((text_at(state, -1), index));
            ffi::lua_pop(state, 1);
        }
        texts.sort_unstable();
        for (index, (_, from)) in (1..).zip(texts) {
            ffi::lua_rawgeti(state, copy, from);
            ffi::lua_rawseti(state, 1, index);
        }
        ffi::lua_settop(state, top);
        true
    }
}
