//! Step accounting for built-in Lua functions whose work grows with their arguments.
//!
//! Lua counts a call of any of them as one instruction. *Invariant: the work of a call is charged
//! at one step per few nanoseconds, or is below [`FREE`] bytes or values.* Small calls pay only for
//! that comparison. Work that has no other bound is charged in advance, the rest afterwards: a
//! string cannot exceed a script's memory.
//!
//! This applies since level 6. Log entries of lower levels ran without these charges,
//! and are replayed without them.
//!
//! The rule of `raw.rs` applies: no value here has a destructor. Upvalue 1 is the function
//! that is replaced.

use std::ffi::c_int;
use std::mem::MaybeUninit;

use bailiwick_ids::Feature;
use mlua::ffi::{self, lua_State};

use super::bounds::MAX_BYTES;
use super::raw::text_at;
use super::snapshot;
use super::stock::pass_on;
use super::{current, hook, portable};

/// Number of bytes or values that a call processes without charge.
const FREE: usize = 64;
/// Bytes per step when they are produced one by one.
const MADE_PER_STEP: usize = 4;
/// Bytes per step when they are copied in bulk.
const COPIED_PER_STEP: usize = 32;
/// Cost of moving a value within a table, or of comparing two.
pub(super) const VALUE_STEPS: usize = 2;
/// Cost of calling a function that may be a built-in one.
const CALL_STEPS: usize = 10;
/// Cost of compiling a byte.
const COMPILED_STEPS: usize = 4;
/// Table traversals are charged in batches of this many steps.
const PORTION: usize = 1000;

/// Whether these charges apply to the running script.
pub(super) fn is_counted() -> bool {
    current::with(|running| running.level.has(Feature::SCRIPT_WORK_CHARGES))
}

/// Charges steps, and aborts the script if it must end.
///
/// # Safety
/// The caller owns nothing that has to be dropped.
pub(super) unsafe fn count(state: *mut lua_State, steps: usize) {
    let goes_on = current::with(|running| {
        running.level.lacks(Feature::SCRIPT_WORK_CHARGES) || running.goes_on(steps as u64)
    });
    if !goes_on {
        // SAFETY: as above.
        unsafe { stop(state) };
    }
}

/// Leaves a script that must end.
///
/// # Safety
/// As [`count`].
#[cold]
pub(super) unsafe fn stop(state: *mut lua_State) -> c_int {
    // SAFETY: the caller is a function of Lua's, and level 1 the one that has called it.
    unsafe {
        hook::note_killed(state, 1);
        hook::leave(state)
    }
}

/// Charges work that exceeds the free amount.
pub(super) unsafe fn count_many(state: *mut lua_State, many: usize, per_step: usize) {
    if many > FREE {
        // SAFETY: the callers are functions of Lua's.
        unsafe { count(state, many / per_step) };
    }
}

/// `reverse`, `lower` and `upper`: make a text byte by byte.
pub(super) unsafe extern "C-unwind" fn remade(state: *mut lua_State) -> c_int {
    // SAFETY: the built-in function leaves a text on top of the stack.
    unsafe {
        let results = pass_on(state, 1);
        count_many(state, ffi::lua_objlen(state, -1), MADE_PER_STEP);
        results
    }
}

pub(super) unsafe extern "C-unwind" fn sub(state: *mut lua_State) -> c_int {
    // SAFETY: as `remade`.
    unsafe {
        let results = pass_on(state, 1);
        count_many(state, ffi::lua_objlen(state, -1), COPIED_PER_STEP);
        results
    }
}

/// `byte`: returns many values.
pub(super) unsafe extern "C-unwind" fn byte(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own.
    unsafe {
        let results = pass_on(state, 1);
        count_many(state, results as usize, 1);
        results
    }
}

/// `char`: takes many values.
pub(super) unsafe extern "C-unwind" fn char(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own.
    unsafe {
        count_many(state, ffi::lua_gettop(state) as usize, 1);
        pass_on(state, 1)
    }
}

/// `format`: its strings are charged in advance, since it may fail after processing them.
pub(super) unsafe extern "C-unwind" fn format(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own; only texts are asked for their length, which numbers would become.
    unsafe {
        let mut bytes = 0;
        for index in 1..=ffi::lua_gettop(state) {
            if ffi::lua_type(state, index) == ffi::LUA_TSTRING {
                bytes += ffi::lua_objlen(state, index);
            }
        }
        if bytes > FREE && ffi::lua_type(state, 1) == ffi::LUA_TSTRING {
            let format = text_at(state, 1);
            // Quoted strings are rebuilt byte by byte.
            let per_step = match format.contains(&b'q') {
                true => 1,
                false => COPIED_PER_STEP,
            };
            count(state, format.len() + bytes / per_step);
        }
        pass_on(state, 1)
    }
}

/// Charges for `rep`, whose arguments 1 and 2 are a string and a number. A result that exceeds the
/// memory limit is left to that limit.
pub(super) unsafe fn count_repeated(state: *mut lua_State, len: usize) {
    // SAFETY: as Lua's own.
    unsafe {
        // Less than 1 becomes 0.
        let times = ffi::lua_tonumber(state, 2) as usize;
        let bytes = times.saturating_mul(len).min(MAX_BYTES);
        count_many(state, bytes + times.min(bytes), MADE_PER_STEP);
    }
}

/// `tonumber`: reads a text to its end.
pub(super) unsafe extern "C-unwind" fn tonumber(state: *mut lua_State) -> c_int {
    // SAFETY: as `format`.
    unsafe {
        if ffi::lua_type(state, 1) == ffi::LUA_TSTRING {
            count_many(state, ffi::lua_objlen(state, 1), 1);
        }
        pass_on(state, 1)
    }
}

/// `loadstring`. The collector waits for the parser, which holds strings that nothing else refers
/// to, and then catches up.
pub(super) unsafe extern "C-unwind" fn loadstring(state: *mut lua_State) -> c_int {
    snapshot::note_unforeseen();
    // SAFETY: as Lua's own.
    unsafe {
        if ffi::lua_type(state, 1) == ffi::LUA_TSTRING {
            count(state, ffi::lua_objlen(state, 1) * COMPILED_STEPS);
        }
        if !current::with(|running| running.is_collecting) {
            return pass_on(state, 1);
        }
        // A bad argument must be found while the collector still runs.
        ffi::luaL_checkstring(state, 1);
        ffi::luaL_optstring(state, 2, c"".as_ptr());
        let before = hook::used_bytes(state);
        ffi::lua_gc(state, ffi::LUA_GCSTOP, 0);
        let results = pass_on(state, 1);
        let grown_kib = hook::used_bytes(state).saturating_sub(before) >> 10;
        ffi::lua_gc(state, ffi::LUA_GCSTEP, grown_kib as c_int);
        results
    }
}

/// Charges for the elements that `insert` moves in argument 1, a table, if it is given a position.
pub(super) unsafe fn count_inserted(state: *mut lua_State) {
    // SAFETY: as Lua's own, which takes a place for a number of 32 bits, whatever it is.
    unsafe {
        if ffi::lua_gettop(state) == 3 {
            let place = i64::from(ffi::luaL_checkinteger(state, 2) as i32);
            let behind = ffi::lua_objlen(state, 1) as i64 + 1 - place;
            let moved = usize::try_from(behind).unwrap_or(0);
            count_many(state, moved * VALUE_STEPS, 1);
        }
    }
}

pub(super) unsafe extern "C-unwind" fn remove(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own, which moves nothing for a place that is not there.
    unsafe {
        snapshot::note_write(state);
        if ffi::lua_gettop(state) >= 2 && ffi::lua_type(state, 1) == ffi::LUA_TTABLE {
            let len = ffi::lua_objlen(state, 1);
            let place = ffi::luaL_optinteger(state, 2, len as ffi::lua_Integer) as i32;
            let place = usize::try_from(place).ok().filter(|place| *place > 0);
            let moved = place.map_or(0, |place| len.saturating_sub(place));
            count_many(state, moved * VALUE_STEPS, 1);
        }
        pass_on(state, 1)
    }
}

/// `maxn`: looks at each key.
pub(super) unsafe extern "C-unwind" fn maxn(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own.
    unsafe {
        if !is_counted() {
            return pass_on(state, 1);
        }
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        let (mut most, mut steps) = (0.0_f64, 0);
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, 1) != 0 {
            ffi::lua_pop(state, 1);
            if ffi::lua_type(state, -1) == ffi::LUA_TNUMBER {
                // Below level 8, -0 counts as greater than 0 on x86-64. `f64::max` leaves that to the compiler.
                let key = ffi::lua_tonumber(state, -1);
                if key > most || key == most && cfg!(target_arch = "x86_64") {
                    most = key;
                }
            }
            count_portion(state, &mut steps, VALUE_STEPS);
        }
        count_many(state, steps, 1);

        if portable::is_portable() {
            most = most.abs();
        }
        ffi::lua_pushnumber(state, most);
        1
    }
}

/// Accumulates steps, and charges them in batches.
pub(super) unsafe fn count_portion(state: *mut lua_State, steps: &mut usize, more: usize) {
    *steps += more;
    if *steps >= PORTION {
        // SAFETY: the callers are functions of Lua's or of this module.
        unsafe { count(state, std::mem::take(steps)) };
    }
}

/// `foreachi`: calls a function for each element, possibly a built-in one that charges nothing.
pub(super) unsafe extern "C-unwind" fn foreachi(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own.
    unsafe {
        if !is_counted() {
            return pass_on(state, 1);
        }
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        ffi::luaL_checktype(state, 2, ffi::LUA_TFUNCTION);
        for index in 1..=ffi::lua_objlen(state, 1) as ffi::lua_Integer {
            count(state, CALL_STEPS);
            ffi::lua_pushvalue(state, 2);
            ffi::lua_pushinteger(state, index);
            ffi::lua_rawgeti(state, 1, index);
            ffi::lua_call(state, 2, 1);
            if ffi::lua_isnil(state, -1) == 0 {
                return 1;
            }
            ffi::lua_pop(state, 1);
        }
        0
    }
}

/// Counts a call that `foreach` is about to make.
pub(super) unsafe fn count_call(state: *mut lua_State) {
    // SAFETY: the caller is a function of Lua's.
    unsafe { count(state, CALL_STEPS) };
}

/// `concat`: charges for each element in turn.
pub(super) unsafe extern "C-unwind" fn concat(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own. What is on the stack above the arguments is the buffer's.
    unsafe {
        if !is_counted() {
            return pass_on(state, 1);
        }
        let mut separator_len = 0;
        let separator = ffi::luaL_optlstring(state, 2, c"".as_ptr(), &raw mut separator_len);
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        // Lua truncates them to 32 bits.
        let first = ffi::luaL_optinteger(state, 3, 1) as i32;
        let last = match ffi::lua_type(state, 4) {
            ffi::LUA_TNONE | ffi::LUA_TNIL => ffi::lua_objlen(state, 1) as i32,
            _ => ffi::luaL_checkinteger(state, 4) as i32,
        };
        let mut buffer = MaybeUninit::<ffi::luaL_Buffer>::uninit();
        let buffer = buffer.as_mut_ptr();
        ffi::luaL_buffinit(state, buffer);
        let mut steps = 0;
        for index in first..=last {
            let kind = ffi::lua_rawgeti(state, 1, index.into());
            if !matches!(kind, ffi::LUA_TSTRING | ffi::LUA_TNUMBER) {
                let text = c"invalid value (%s) at index %d in table for 'concat'";
                let name = ffi::lua_typename(state, kind);
                return ffi::luaL_error(state, text.as_ptr(), name, index);
            }
            let len = ffi::lua_objlen(state, -1) + separator_len;
            ffi::luaL_addvalue(buffer);
            if index != last {
                ffi::luaL_addlstring(buffer, separator, separator_len);
            }
            count_portion(state, &mut steps, VALUE_STEPS + len / COPIED_PER_STEP);
        }
        ffi::luaL_pushresult(buffer);
        count_many(state, steps, 1);
        1
    }
}
