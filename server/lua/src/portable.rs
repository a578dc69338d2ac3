//! Portable Lua states, which compute the same bits on every processor, and hash all bytes of a string.
//!
//! Scripts can see both, the hash in the order of a table's keys. So only states of level 8 or
//! later are portable. *Invariant: a state never changes its kind,* since its strings, folded
//! constants and loaded libraries depend on it.
//!
//! Lua calls the functions here through `c/portable.h`.

use std::cell::Cell;

use bailiwick_ids::{Feature, Level};
use mlua::Lua;
use xxhash_rust::xxh3::xxh3_64;

use super::current;
use super::power::power;

/// What x86-64 gives for an invalid operation. On ARM64 it has no sign.
pub(super) const INVALID: f64 = f64::from_bits(0xfff8 << 48);
const QUIET_BIT: u64 = 1 << 51;

thread_local! {
    /// mlua makes strings in a state before it hands it out, so a later switch would be too late.
    static IS_NEW_STATE_PORTABLE: Cell<bool> = const { Cell::new(false) };
}

/// Creates a state of the kind that a level has.
pub(super) fn state_for(level: Level, create: impl FnOnce() -> Lua) -> Lua {
    IS_NEW_STATE_PORTABLE.set(level.has(Feature::PORTABLE_SCRIPTS));
    let lua = create();
    IS_NEW_STATE_PORTABLE.set(false);
    lua
}

/// Whether the running script has a portable state.
pub(super) fn is_portable() -> bool {
    current::with(|running| running.level.has(Feature::PORTABLE_SCRIPTS))
}

/// `math.pow` of the running script, which is the operator `^` from level 9.
pub(super) fn math_pow(base: f64, exponent: f64) -> f64 {
    match current::with(|running| running.level.has(Feature::EXACT_MATH_POW)) {
        true => power(base, exponent),
        false => libm::pow(base, exponent),
    }
}

/// A result for the running script, with defined bits if it is NaN.
#[inline]
pub(super) fn settled(result: f64, operands: &[f64], invalid: f64) -> f64 {
    match result.is_nan() && is_portable() {
        true => nan_of(operands, invalid),
        false => result,
    }
}

/// The first operand that is NaN, as on x86-64, or else `invalid`.
#[cold]
fn nan_of(operands: &[f64], invalid: f64) -> f64 {
    let first = operands.iter().find(|it| it.is_nan());
    first.map_or(invalid, |it| f64::from_bits(it.to_bits() | QUIET_BIT))
}

#[unsafe(no_mangle)]
extern "C" fn bailiwick_is_new_state_portable() -> bool {
    IS_NEW_STATE_PORTABLE.get()
}

/// The hash of a string of 32 bytes or more, of which Lua would skip some.
#[unsafe(no_mangle)]
unsafe extern "C" fn bailiwick_hash(bytes: *const u8, len: usize) -> u32 {
    // SAFETY: these are the bytes of the string that Lua is about to make.
    xxh3_64(unsafe { std::slice::from_raw_parts(bytes, len) }) as u32
}

#[unsafe(no_mangle)]
extern "C" fn bailiwick_nan(a: f64, b: f64) -> f64 {
    nan_of(&[a, b], INVALID)
}

#[unsafe(no_mangle)]
extern "C" fn bailiwick_power(base: f64, exponent: f64) -> f64 {
    match power(base, exponent) {
        result if result.is_nan() => bailiwick_nan(base, exponent),
        result => result,
    }
}

#[cfg(test)]
mod tests;
