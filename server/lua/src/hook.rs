//! Counts a script's instructions, and gets it out of Lua when it is over.
//!
//! *Invariant: a script that was aborted, or has no memory left, runs at most one more portion of
//! instructions.* An ordinary error cannot ensure that. Lua calls the script's error handler first,
//! which may hide the error, and whose instructions are not counted if the hook raised it. Only a
//! lack of memory calls no handler. So that is what [`leave`] raises, and what all functions that
//! catch errors raise again ([`leave_if_over`]).
//!
//! The rule of `raw.rs` applies: no value with a destructor is alive while Lua is called.

use std::ffi::{CStr, c_int};
use std::mem::MaybeUninit;

use bailiwick_ids::Feature;
use mlua::ffi::{self, lua_Debug, lua_State};

use super::compiled::{LIBRARY_NAME, SCRIPT_NAME};
use super::current::{self, Halt};
use super::memory;

/// Instructions between two calls of the hook.
pub const PORTION_STEPS: u32 = 1000;
/// A dedicated state starts to collect garbage at a quarter of its limit, but not below this.
const COLLECT_FROM_BYTES: usize = 64 << 20;

/// The hook of a thread's state.
pub(super) unsafe extern "C-unwind" fn count(state: *mut lua_State, _: *mut lua_Debug) {
    // SAFETY: Lua calls a hook with room on the stack, and may be left from it.
    unsafe {
        let is_doomed = current::with(|running| {
            let steps = match running.level.has(Feature::SCRIPT_SAMPLING) {
                true => running.sampler.end_portion(state),
                false => PORTION_STEPS.into(),
            };
            running.charge(steps) && running.is_doomed
        });
        if is_doomed {
            note_killed(state, 0);
        }
        leave_if_over(state);
    }
}

/// The hook of a dedicated state, which also starts the collector.
pub(super) unsafe extern "C-unwind" fn count_and_collect(
    state: *mut lua_State,
    event: *mut lua_Debug,
) {
    // SAFETY: as above.
    unsafe {
        let limit_bytes = current::with(|running| running.memory.lua_bytes());
        if used_bytes(state) > COLLECT_FROM_BYTES.max(limit_bytes / 4) {
            ffi::lua_gc(state, ffi::LUA_GCRESTART, 0);
            current::with(|running| running.is_collecting = true);
        }
        count(state, event);
    }
}

/// Memory that a Lua state uses.
///
/// # Safety
/// The state must live.
pub(super) unsafe fn used_bytes(state: *mut lua_State) -> usize {
    // SAFETY: these only read a counter.
    let part = |what| unsafe { ffi::lua_gc(state, what, 0) } as usize;
    (part(ffi::LUA_GCCOUNT) << 10) + part(ffi::LUA_GCCOUNTB)
}

/// Records that the script was killed in the function at this level of its stack, unless it has
/// ended for another reason.
///
/// # Safety
/// `state` must be the coroutine that runs.
#[cold]
pub(super) unsafe fn note_killed(state: *mut lua_State, level: c_int) {
    let mut about = MaybeUninit::<lua_Debug>::zeroed();
    let about = about.as_mut_ptr();
    // SAFETY: what is said of a function lasts as long as the function.
    let place = unsafe {
        let is_known = ffi::lua_getstack(state, level, about) != 0
            && ffi::lua_getinfo(state, c"Sl".as_ptr(), about) != 0;
        is_known.then(|| (CStr::from_ptr((*about).source), (*about).currentline))
    };
    let place = place
        .filter(|(source, _)| [SCRIPT_NAME, LIBRARY_NAME].contains(source))
        .map(|(source, line)| (source.to_string_lossy().into_owned(), line.into()));
    current::with(|running| {
        running.ended.get_or_insert(Halt::Killed(place));
    });
}

/// Leaves a script that was aborted or has no memory left.
///
/// # Safety
/// As [`leave`].
#[inline]
pub(super) unsafe fn leave_if_over(state: *mut lua_State) {
    if memory::is_unusable()
        || current::with(|running| running.ended.is_some() || running.is_out_of_memory)
    {
        // SAFETY: the caller vouches for it.
        unsafe { leave(state) };
    }
}

/// Raises an error for which Lua calls no handler.
///
/// # Safety
/// `state` must be the coroutine that runs, and the caller owns nothing that has to be dropped.
#[cold]
pub(super) unsafe fn leave(state: *mut lua_State) -> ! {
    // SAFETY: the allocation fails before anything is pushed.
    unsafe { ffi::lua_newuserdata(state, memory::IMPOSSIBLE_BYTES) };
    unreachable!("an error was raised")
}
