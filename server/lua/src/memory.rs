//! The limit on Lua's memory.
//!
//! Lua reports a refused allocation by a long jump to the innermost protected call of the coroutine
//! that it was for. If that coroutine is not running, there is none, and Lua exits the process. A
//! jump over Rust's frames is no better: it skips their destructors. So the limit is enforced by an
//! allocator of our own, in front of mlua's, with these invariants:
//!
//! * It is in place only while Lua compiles or runs a script ([`limited`]).
//! * A block can always shrink. The collector shrinks the stacks of all coroutines.
//! * Where a jump would do harm, memory beyond the limit is lent ([`lend`]): in functions that use
//!   mlua, and while another coroutine's stack grows.
//! * Whether it is refused or lent, the memory is then *exhausted*. The script ends at the next
//!   check (`hook.rs`, `bounds.rs`), and its Lua state is not used again, since Lua leaves a table
//!   inconsistent if it cannot be resized.

use std::cell::Cell;
use std::ffi::c_void;
use std::ptr;

use mlua::ffi::{self, lua_State};

use super::pool::BlockPool;

/// Maximum that is lent. No single step of a Rust function takes as much: it doubles a stack or a
/// table, or copies a string, which fitted the largest limit.
const MAX_LENT_BYTES: isize = 1 << 30;

/// A request of this size is refused without exhausting the memory.
pub(super) const IMPOSSIBLE_BYTES: usize = isize::MAX as usize;

thread_local! {
    static IS_LENDING: Cell<bool> = const { Cell::new(false) };
    static IS_EXHAUSTED: Cell<bool> = const { Cell::new(false) };
}

/// What a Lua state may still allocate, and from whom.
struct Allowance<'p> {
    left_bytes: isize,
    pool: &'p mut BlockPool,
    allocate: ffi::lua_Alloc,
    context: *mut c_void,
}

/// Runs `f` while the memory of a Lua state may grow by `left_bytes`. Also returns whether that was
/// exhausted.
///
/// # Safety
/// The state must live, the pool must be its own, and `f` must return: it may call Lua in protected mode only.
pub(super) unsafe fn limited<R>(
    state: *mut lua_State,
    left_bytes: isize,
    pool: &mut BlockPool,
    f: impl FnOnce() -> R,
) -> (R, bool) {
    let mut context = ptr::null_mut();
    // SAFETY: the allowance outlives its use, and passes all blocks to the allocator that owns them.
    let result = unsafe {
        let allocate = ffi::lua_getallocf(state, &raw mut context);
        let mut allowance = Allowance {
            left_bytes,
            pool,
            allocate,
            context,
        };
        ffi::lua_setallocf(state, allocate_within, (&raw mut allowance).cast());
        let result = f();
        ffi::lua_setallocf(state, allocate, context);
        result
    };
    (
        result,
        IS_LENDING.replace(false) | IS_EXHAUSTED.replace(false),
    )
}

/// Begins or ends a stretch of code in which no allocation may fail.
#[inline]
pub(super) fn lend(is_on: bool) {
    IS_LENDING.set(is_on);
}

/// Whether the limit has been reached.
#[inline]
pub(super) fn is_exhausted() -> bool {
    IS_EXHAUSTED.get()
}

/// Like [`is_exhausted`], for a caller outside any stretch of [`lend`]. If one has not ended, an
/// error in a finalizer has jumped out of it, and the state must not be used any more either.
#[inline]
pub(super) fn is_unusable() -> bool {
    IS_EXHAUSTED.get() || IS_LENDING.get()
}

unsafe extern "C" fn allocate_within(
    allowance: *mut c_void,
    block: *mut c_void,
    old_bytes: usize,
    new_bytes: usize,
) -> *mut c_void {
    if new_bytes >= IMPOSSIBLE_BYTES {
        return ptr::null_mut();
    }
    // SAFETY: `limited` has given Lua this pointer, and does not use the allowance itself.
    let allowance = unsafe { &mut *allowance.cast::<Allowance<'_>>() };
    let growth = new_bytes as isize - old_bytes as isize;
    let left_bytes = allowance.left_bytes.saturating_sub(growth);
    if left_bytes < 0 && growth > 0 {
        IS_EXHAUSTED.set(true);
        if !IS_LENDING.get() || left_bytes < -MAX_LENT_BYTES {
            return ptr::null_mut();
        }
    }
    allowance.left_bytes = left_bytes;
    // SAFETY: these are Lua's arguments for its allocator.
    unsafe {
        if block.is_null() {
            if let Some(block) = allowance.pool.take(new_bytes) {
                return block;
            }
        } else if new_bytes == 0 && allowance.pool.keep(block, old_bytes) {
            return ptr::null_mut();
        }
        (allowance.allocate)(allowance.context, block, old_bytes, new_bytes)
    }
}
