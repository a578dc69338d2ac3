//! Limits on resources that Lua does not count in Rust functions: references, bytes, work.
//!
//! A script runs on every replica, and again when the log is replayed, so it must never crash the
//! process. `memory.rs` limits Lua's memory; this module limits the rest. A script exceeds a limit at
//! the same point on every replica.
//!
//! **References.** A Lua value that Rust holds takes a slot of a stack that ends at 8,000
//! slots, and mlua panics where there is none. *Invariant: fewer than [`RESERVED_VALUES`] are held
//! at any time*, since
//! * a Rust function gets [`MAX_VALUES`] arguments at most (`raw.rs` refuses more), and what it
//!   returns and what it unpacks in several levels count with them (`pack.rs`, `structs.rs`);
//! * a table traversal holds one pair per level, never all of them. Deep walks hold
//!   theirs on Lua's stack (`stack.rs`);
//! * long-lived values (compiled scripts, callbacks of libraries) are in Lua's registry, which
//!   takes no slots; an engine itself holds some dozen.
//!
//! The slots are allocated up front ([`reserve`]): growing that stack when memory is short would
//! also abort the process.

use mlua::Lua;

use super::{current, engine, memory};

/// Maximum number of arguments and results of a Rust function together.
pub(super) const MAX_VALUES: usize = 7_700;
/// Maximum number of Lua values that Rust can hold at a time.
const RESERVED_VALUES: usize = 7_900;
/// The highest limit of Lua's memory.
pub(super) const MAX_BYTES: usize = 512 << 20;
/// The lowest one. Below it, scripts could tell in which state they run (`engine.rs`).
const MIN_BYTES: usize = 128 << 20;
/// Cost of reading or writing an element.
const ELEMENT_STEPS: u64 = 50;
/// Additional cost of a table, which is traversed or probed for special fields.
const TABLE_STEPS: u64 = 250;
/// Bytes read or written per step.
const BYTES_PER_STEP: u64 = 4;

/// The memory that a script may use.
#[derive(Clone, Copy)]
pub struct LuaMemory {
    /// The configured limit, which is clamped to the supported range.
    pub configured_bytes: u64,
}

impl LuaMemory {
    /// The limit of Lua's memory.
    pub(super) fn lua_bytes(self) -> usize {
        self.configured_bytes
            .clamp(MIN_BYTES as u64, MAX_BYTES as u64) as usize
    }

    /// Maximum size of a request, reply or packed string that is built outside Lua's memory.
    #[inline]
    #[must_use]
    pub fn text_bytes(self) -> usize {
        match self.lua_bytes() {
            MAX_BYTES => MAX_BYTES,
            limited => limited / 2,
        }
    }
}

/// Makes room for all values that will be held.
pub(super) fn reserve(lua: &Lua) -> mlua::Result<()> {
    let held: mlua::Result<Vec<_>> = (0..RESERVED_VALUES)
        .map(|_| lua.create_string(b""))
        .collect();
    held.map(drop)
}

/// Counts an element of `len` bytes that is about to be added to a text of `text_len` bytes.
///
/// # Errors
/// The text becomes too long, or the script has made its steps; either ends it.
pub(super) fn element(text_len: usize, len: usize) -> mlua::Result<()> {
    if text_len.saturating_add(len) > current::with(|running| running.memory.text_bytes()) {
        return Err(no_memory());
    }
    charge(ELEMENT_STEPS + len as u64 / BYTES_PER_STEP)
}

/// Counts a table that is an element.
///
/// # Errors
/// The script has made its steps, which ends it.
pub(super) fn table() -> mlua::Result<()> {
    charge(TABLE_STEPS)
}

/// Counts the reading of a text.
///
/// # Errors
/// The script has made its steps, which ends it.
pub(super) fn reading(len: usize) -> mlua::Result<()> {
    charge(len as u64)
}

/// Checks that Lua's memory is not exhausted. A Rust function is lent what it needs beyond the
/// limit, so it must ask before each value that it makes.
///
/// # Errors
/// It is, which ends the script.
pub(super) fn check_memory() -> mlua::Result<()> {
    match memory::is_exhausted() {
        true => Err(no_memory()),
        false => Ok(()),
    }
}

fn charge(steps: u64) -> mlua::Result<()> {
    check_memory()?;
    if current::with(|running| running.charge(steps)) {
        Ok(())
    } else {
        Err(engine::ended())
    }
}

/// The error of a script that needs too much memory.
pub(super) fn no_memory() -> mlua::Error {
    mlua::Error::MemoryError("not enough memory".to_owned())
}
