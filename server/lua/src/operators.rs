//! Charges for Lua's operators on long strings: `..`, `<`, `<=`, and arithmetic, which reads a string
//! as a number.
//!
//! Each is one instruction, but may take a second, so a loop around one would block its group for
//! years. Looking at every instruction would make all scripts ten times slower. So the hook looks at
//! the one that it interrupts, after a portion of random length, which no loop can keep in step with.
//! If that is such an operator, it looks at every instruction for a while.
//!
//! *Invariant: only work that is done is charged,* so no script ends early by chance. About a
//! thousand operations go unnoticed first. The lengths come from the script's seed, so they are the
//! same on all replicas.
//!
//! Lua's interface does not show the current instruction, so this reads the beginnings of Lua's own
//! structures (`layout.rs`).

use std::ffi::{c_int, c_void};

use mlua::ffi::{self, lua_State};

use super::hook::PORTION_STEPS;
use super::layout::{ClosureHeader, Instruction, RawValue};
use super::random::next_random;

/// Shorter strings cost nothing extra.
const LONG_BYTES: usize = 1024;
/// Bytes per step when they are joined, and when they are compared or read as a number.
const JOINED_PER_STEP: usize = 32;
const READ_PER_STEP: usize = 8;
/// Lua begins a comparison anew at each zero byte, which costs as much as this many others.
const ZERO_BYTES: usize = 32;
/// After an operation, an instruction is looked at for each of this many of its steps, so that looking
/// never takes much longer than the operations do.
const STEPS_PER_LOOK: u64 = 8;

/// Operands from this number on are constants.
const FIRST_CONSTANT: usize = 256;

/// Decides which instructions of a script are looked at.
pub(super) struct Sampler {
    seed: u64,
    random: u64,
    /// Number of following instructions that are all looked at.
    looks_left: u64,
}

impl Sampler {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            seed,
            random: seed,
            looks_left: 0,
        }
    }

    /// Begins a script, a function, or the loading of a library. Loading must not depend on the seed
    /// or change what follows, since a thread may have kept its result.
    pub(super) fn restart(&mut self, is_loading: bool) {
        (self.random, self.looks_left) = (if is_loading { 0 } else { self.seed }, 0);
    }

    /// Returns the steps of the portion that has ended, and begins the next.
    ///
    /// # Safety
    /// Lua must have called the hook for `state`, because of its count.
    pub(super) unsafe fn end_portion(&mut self, state: *mut lua_State) -> u64 {
        // SAFETY: as above.
        unsafe {
            let (instructions, extra) = (
                ffi::lua_gethookcount(state) as u64,
                extra_steps(state) as u64,
            );
            self.looks_left = (self.looks_left.saturating_sub(1)).max(extra / STEPS_PER_LOOK);
            self.begin_portion(state);
            instructions + extra
        }
    }

    /// Sets the number of instructions after which a coroutine calls its hook.
    ///
    /// # Safety
    /// The coroutine must live.
    pub(super) unsafe fn begin_portion(&mut self, state: *mut lua_State) {
        let len = match self.looks_left {
            0 => 1 + next_random(&mut self.random) % u64::from(2 * PORTION_STEPS),
            _ => 1,
        };
        // SAFETY: this only sets fields of the coroutine.
        unsafe {
            ffi::lua_sethook(
                state,
                ffi::lua_gethook(state),
                ffi::LUA_MASKCOUNT,
                len as c_int,
            )
        };
    }
}

/// The beginning of `lua_State`.
#[repr(C)]
struct CoroutineHeader {
    _next: *const c_void,
    _type_and_status: [u8; 3],
    _top: *const RawValue,
    registers: *const RawValue,
    _global: *const c_void,
    call: *const CallHeader,
    next_instruction: *const Instruction,
}

/// The beginning of `CallInfo`.
#[repr(C)]
struct CallHeader {
    _base: *const RawValue,
    function: *const RawValue,
}

/// The beginning of `TString`.
#[repr(C)]
struct StringHeader {
    _next: *const c_void,
    _type_and_flags: [u8; 3],
    _hash: u32,
    len: usize,
}

/// The steps that the instruction which is about to run takes beyond its own.
///
/// # Safety
/// As for [`Sampler::end_portion`].
unsafe fn extra_steps(state: *mut lua_State) -> usize {
    // SAFETY: a function written in Lua runs, and has fetched an instruction. Its compiler has made
    // sure that the operands exist.
    unsafe {
        let coroutine = state.cast::<CoroutineHeader>();
        let instruction = *(*coroutine).next_instruction.sub(1);
        let (a, b, c) = instruction.operands();
        let text = |operand: usize| -> &[u8] {
            let value = match operand.checked_sub(FIRST_CONSTANT) {
                None => (*coroutine).registers.add(operand),
                Some(constant) => {
                    let closure = (*(*(*coroutine).call).function).object::<ClosureHeader>();
                    let prototype = (*closure).prototype;
                    (*prototype).constants.add(constant)
                }
            };
            match (*value).kind {
                ffi::LUA_TSTRING => {
                    // Its bytes follow the header.
                    let header = (*value).object::<StringHeader>();
                    std::slice::from_raw_parts(header.add(1).cast(), (*header).len)
                }
                _ => &[],
            }
        };
        let len = |operand: usize| text(operand).len();
        let (bytes, per_step) = match instruction.operation() {
            Instruction::CONCAT => ((b..=c).map(len).sum(), JOINED_PER_STEP),
            Instruction::LT | Instruction::LE => {
                let common = &text(b)[..len(b).min(len(c))];
                let zeros = memchr::memchr_iter(0, common).count();
                (common.len() + zeros * ZERO_BYTES, READ_PER_STEP)
            }
            Instruction::ADD..=Instruction::POW => (len(b) + len(c), READ_PER_STEP),
            Instruction::UNM => (len(b), READ_PER_STEP),
            Instruction::FORPREP => ((a..a + 3).map(len).sum(), READ_PER_STEP),
            _ => (0, 1),
        };
        if bytes < LONG_BYTES {
            0
        } else {
            bytes / per_step
        }
    }
}
