//! Conversion of replies to Lua values, and of a script's result to a reply.
//!
//! Both follow Redis: RESP2's types have fixed forms, RESP3's come and go as tables with one field
//! that names the type (`map`, `set`, `double`, `big_number`, `verbatim_string`).
//!
//! Values are read and written directly on Lua's stack, since creating a reference to each would
//! dominate the cost of a small script. The rule of `raw.rs` applies: no value with a destructor is
//! alive while Lua is called.

use std::borrow::Cow;
use std::ffi::{CStr, c_int};

use bailiwick_frame::{Args, Encoder, Protocol, ReplyRef};
use mlua::ffi::{self, lua_State};

use super::bounds;
use super::raw::{has_order, table_header, text_at};
use super::value::NO_ORDER;

/// Maximum nesting depth of a reply.
const MAX_DEPTH: usize = 100;

/// The error for values that are nested too deeply.
const TOO_DEEP: &str = "ERR reached lua stack limit";

/// Upper bound of the stack slots that one level of a reply uses.
const LEVEL_SLOTS: c_int = 8;

/// Lists of fewer keys or arguments are used again by the next script.
pub(super) const SPARE_LISTS: c_int = 32;

/// Pushes the first reply in `reply`, which a command has written, and returns the remaining bytes.
///
/// # Safety
/// Lua may leave this by a long jump.
pub(super) unsafe fn push_reply(state: *mut lua_State, reply: &[u8]) -> &[u8] {
    let (reply, rest) = ReplyRef::split(reply).expect("the encoder writes whole replies");
    // SAFETY: there is room for the values, and each is taken off by whoever it was pushed for.
    unsafe {
        check_room(state);
        match reply {
            ReplyRef::Simple(text) => push_field(state, c"ok", text),
            ReplyRef::Error(text) => push_field(state, c"err", text),
            ReplyRef::BigNumber(text) => push_field(state, c"big_number", text),
            ReplyRef::Integer(number) => ffi::lua_pushnumber(state, number as f64),
            ReplyRef::NullBulk => ffi::lua_pushboolean(state, 0),
            ReplyRef::Bulk(text) => push_text(state, text),
            ReplyRef::Verbatim(text) => push_verbatim(state, text),
            ReplyRef::Boolean(is_true) => ffi::lua_pushboolean(state, c_int::from(is_true)),
            ReplyRef::Double(text) => {
                let number = std::str::from_utf8(text).map(str::parse);
                ffi::lua_createtable(state, 0, 1);
                ffi::lua_pushnumber(state, number.map_or(f64::NAN, |it| it.unwrap_or(f64::NAN)));
                ffi::lua_setfield(state, -2, c"double".as_ptr());
            }
            ReplyRef::Null => ffi::lua_pushnil(state),
            ReplyRef::Array(len) => return push_array(state, len, rest),
            ReplyRef::Map(len) => return push_map(state, len, rest),
            ReplyRef::Set(len) => return push_set(state, len, rest),
            ReplyRef::Attributes(len) => return push_attributed(state, len, rest),
        }
    }
    rest
}

unsafe fn push_array(state: *mut lua_State, len: usize, mut rest: &[u8]) -> &[u8] {
    // SAFETY: as `push_reply`.
    unsafe {
        ffi::lua_createtable(state, len as c_int, 0);
        for at in 1..=len {
            rest = push_reply(state, rest);
            ffi::lua_rawseti(state, -2, at as ffi::lua_Integer);
        }
    }
    rest
}

unsafe fn push_map(state: *mut lua_State, len: usize, mut rest: &[u8]) -> &[u8] {
    // SAFETY: as `push_reply`.
    unsafe {
        ffi::lua_createtable(state, 0, 1);
        ffi::lua_createtable(state, 0, len as c_int);
        for _ in 0..len {
            rest = push_reply(state, rest);
            rest = push_reply(state, rest);
            ffi::lua_rawset(state, -3);
        }
        ffi::lua_setfield(state, -2, c"map".as_ptr());
    }
    rest
}

unsafe fn push_set(state: *mut lua_State, len: usize, mut rest: &[u8]) -> &[u8] {
    // SAFETY: as `push_reply`.
    unsafe {
        ffi::lua_createtable(state, 0, 1);
        ffi::lua_createtable(state, 0, len as c_int);
        for _ in 0..len {
            rest = push_reply(state, rest);
            ffi::lua_pushboolean(state, 1);
            ffi::lua_rawset(state, -3);
        }
        ffi::lua_setfield(state, -2, c"set".as_ptr());
    }
    rest
}

/// Pushes the reply that follows attributes. Scripts do not see attributes.
unsafe fn push_attributed(state: *mut lua_State, len: usize, mut rest: &[u8]) -> &[u8] {
    // SAFETY: as `push_reply`.
    unsafe {
        for _ in 0..2 * len {
            rest = push_reply(state, rest);
            ffi::lua_pop(state, 1);
        }
        push_reply(state, rest)
    }
}

unsafe fn push_verbatim(state: *mut lua_State, bytes: &[u8]) {
    let (format, text) = bytes.split_at(bytes.len().min(4));
    // SAFETY: as `push_reply`.
    unsafe {
        ffi::lua_createtable(state, 0, 1);
        ffi::lua_createtable(state, 0, 2);
        push_text(state, &format[..format.len().min(3)]);
        ffi::lua_setfield(state, -2, c"format".as_ptr());
        push_text(state, text);
        ffi::lua_setfield(state, -2, c"string".as_ptr());
        ffi::lua_setfield(state, -2, c"verbatim_string".as_ptr());
    }
}

/// Pushes a table with one field, which is a text.
unsafe fn push_field(state: *mut lua_State, name: &CStr, text: &[u8]) {
    // SAFETY: as `push_reply`.
    unsafe {
        ffi::lua_createtable(state, 0, 1);
        push_text(state, name.to_bytes());
        push_text(state, text);
        ffi::lua_rawset(state, -3);
    }
}

/// Pushes a text.
///
/// # Safety
/// As [`push_reply`]; there must be room for one value.
pub(super) unsafe fn push_text(state: *mut lua_State, text: &[u8]) {
    // C wants a valid pointer even for no bytes.
    let bytes = if text.is_empty() {
        c"".as_ptr()
    } else {
        text.as_ptr().cast()
    };
    // SAFETY: Lua copies the bytes.
    unsafe { ffi::lua_pushlstring_(state, bytes, text.len()) };
}

/// Pushes a table of texts. Collecting garbage is much of a small script's cost, so this is the
/// table of an earlier script if that has the shape of a new one.
///
/// # Safety
/// As [`push_reply`]; there must be room for two values. `spares` is an upvalue with an array of
/// [`SPARE_LISTS`] places and no hash part, which is used once for each script.
pub(super) unsafe fn push_list(state: *mut lua_State, spares: c_int, items: Args<'_>) {
    let len = items.len() as c_int;
    // SAFETY: as `push_reply`.
    unsafe {
        ffi::lua_rawgeti_(state, spares, len + 1);
        let headers = table_header(state, -1).zip(table_header(state, spares));
        if !headers.is_some_and(|(list, spares)| {
            list.array_len == len && list.nodes == spares.nodes && list.metatable.is_null()
        }) {
            ffi::lua_pop(state, 1);
            ffi::lua_createtable(state, len, 0);
            if len < SPARE_LISTS {
                ffi::lua_pushvalue(state, -1);
                ffi::lua_rawseti_(state, spares, len + 1);
            }
        }
        for (at, item) in (1..).zip(items.iter()) {
            push_text(state, item);
            ffi::lua_rawseti_(state, -2, at);
        }
    }
}

/// Pushes the reply `OK`, likewise as the table of an earlier script if that is unchanged.
///
/// # Safety
/// As [`push_reply`]; there must be room for three values. `spare` is an upvalue, which is used once
/// for each script.
pub(super) unsafe fn push_ok(state: *mut lua_State, spare: c_int) {
    // SAFETY: as `push_reply`.
    unsafe {
        let top = ffi::lua_gettop(state);
        let is_unchanged = table_header(state, spare)
            .is_some_and(|it| it.array_len == 0 && it.log_nodes == 0 && it.metatable.is_null())
            && ffi::lua_getfield(state, spare, c"ok".as_ptr()) == ffi::LUA_TSTRING
            && text_at(state, -1) == b"OK";
        ffi::lua_settop(state, top);
        if !is_unchanged {
            push_field(state, c"ok", b"OK");
            ffi::lua_replace(state, spare);
        }
        ffi::lua_pushvalue(state, spare);
    }
}

unsafe fn check_room(state: *mut lua_State) {
    // SAFETY: this may raise an error, and does nothing else.
    unsafe { ffi::luaL_checkstack(state, LEVEL_SLOTS, c"too many values".as_ptr()) };
}

/// Writes the script's result, and leaves it on top of the stack. `wants` is the protocol version
/// that the script selected.
///
/// # Errors
/// The reply is longer than a script's texts may be, or the script has made its steps.
///
/// # Safety
/// As [`push_reply`].
pub(super) unsafe fn write_reply(
    state: *mut lua_State,
    wants: Protocol,
    out: &mut Encoder<'_>,
) -> mlua::Result<()> {
    let start = out.position();
    let mut writer = Writer {
        state,
        wants,
        start,
        out,
    };
    // SAFETY: the caller has put a value there.
    unsafe { writer.write(0) }
}

/// Writes a reply. Each function finds its value on top of the stack and leaves it there.
struct Writer<'w, 'o> {
    state: *mut lua_State,
    wants: Protocol,
    /// Offset of the reply in the buffer.
    start: usize,
    out: &'w mut Encoder<'o>,
}

impl Writer<'_, '_> {
    unsafe fn write(&mut self, depth: usize) -> mlua::Result<()> {
        let state = self.state;
        // SAFETY: a text lives as long as it is on the stack.
        unsafe {
            let kind = ffi::lua_type(state, -1);
            let text = match kind {
                ffi::LUA_TSTRING => text_at(state, -1),
                _ => b"",
            };
            bounds::element(self.out.position() - self.start, text.len())?;
            let out = &mut *self.out;
            if depth > MAX_DEPTH {
                out.error(TOO_DEEP);
                return Ok(());
            }
            match kind {
                ffi::LUA_TSTRING => out.bulk(text),
                ffi::LUA_TBOOLEAN => match (self.wants, ffi::lua_toboolean(state, -1) != 0) {
                    (Protocol::Resp3, held) => out.boolean(held),
                    (Protocol::Resp2, true) => out.integer(1),
                    (Protocol::Resp2, false) => out.null(),
                },
                ffi::LUA_TNUMBER => out.integer(truncated(ffi::lua_tonumber(state, -1))),
                ffi::LUA_TTABLE => self.write_table(depth)?,
                _ => out.null(),
            }
        }
        Ok(())
    }

    unsafe fn write_table(&mut self, depth: usize) -> mlua::Result<()> {
        bounds::table()?;
        // SAFETY: what is pushed above the table is taken off.
        unsafe {
            check_room(self.state);
            let top = ffi::lua_gettop(self.state);
            let is_written = self.write_typed(depth)?;
            ffi::lua_settop(self.state, top);
            match is_written {
                true => Ok(()),
                false => self.write_list(depth),
            }
        }
    }

    /// Writes a table that names its type; false if it does not.
    unsafe fn write_typed(&mut self, depth: usize) -> mlua::Result<bool> {
        let state = self.state;
        // SAFETY: a field that was found is on top of the stack.
        unsafe {
            if self.find(-1, c"err", ffi::LUA_TSTRING) {
                self.out.error(&one_line(text_at(state, -1)));
            } else if self.find(-1, c"ok", ffi::LUA_TSTRING) {
                self.out.simple(&one_line(text_at(state, -1)));
            } else if self.find(-1, c"double", ffi::LUA_TNUMBER) {
                self.out.double(ffi::lua_tonumber(state, -1));
            } else if self.find(-1, c"map", ffi::LUA_TTABLE) {
                self.write_pairs(depth, true)?;
            } else if self.find(-1, c"set", ffi::LUA_TTABLE) {
                self.write_pairs(depth, false)?;
            } else if self.find(-1, c"big_number", ffi::LUA_TSTRING) {
                self.out.big_number(&one_line(text_at(state, -1)));
            } else if self.find(-1, c"verbatim_string", ffi::LUA_TTABLE)
                && self.find(-1, c"format", ffi::LUA_TSTRING)
                && self.find(-2, c"string", ffi::LUA_TSTRING)
            {
                let format = format_name(text_at(state, -2));
                self.out.verbatim(&format, text_at(state, -1));
            } else {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Pushes a field of the table at `index`, if it has a value of this type.
    unsafe fn find(&self, index: c_int, name: &CStr, kind: c_int) -> bool {
        // SAFETY: the table is one place further down when the name has been pushed.
        unsafe {
            push_text(self.state, name.to_bytes());
            let is_found = ffi::lua_rawget(self.state, index - 1) == kind;
            if !is_found {
                ffi::lua_pop(self.state, 1);
            }
            is_found
        }
    }

    /// A map, or else a set, whose members are the keys.
    unsafe fn write_pairs(&mut self, depth: usize, is_map: bool) -> mlua::Result<()> {
        let state = self.state;
        // SAFETY: `lua_next` finds the last key on top of the stack, and nil before the first.
        unsafe {
            let Some(len) = ordered_len(state) else {
                self.out.error(&format!("ERR {NO_ORDER}"));
                return Ok(());
            };
            if is_map {
                self.out.map(len);
            } else {
                self.out.set(len);
            }
            ffi::lua_pushnil(state);
            while ffi::lua_next(state, -2) != 0 {
                ffi::lua_pushvalue(state, -2);
                self.write(depth + 1)?;
                ffi::lua_pop(state, 1);
                if is_map {
                    self.write(depth + 1)?;
                }
                ffi::lua_pop(state, 1);
            }
        }
        Ok(())
    }

    /// The elements up to the first that is nil.
    unsafe fn write_list(&mut self, depth: usize) -> mlua::Result<()> {
        let list = self.out.deferred_array();
        let mut len = 0;
        // SAFETY: an element is on top of the stack while it is written.
        unsafe {
            while ffi::lua_rawgeti(self.state, -1, len as ffi::lua_Integer + 1) != ffi::LUA_TNIL {
                self.write(depth + 1)?;
                ffi::lua_pop(self.state, 1);
                len += 1;
            }
            ffi::lua_pop(self.state, 1);
        }
        self.out.finish_array(list, len);
        Ok(())
    }
}

/// Number of pairs in the table on top of the stack, if their order is deterministic.
unsafe fn ordered_len(state: *mut lua_State) -> Option<usize> {
    let (mut len, mut is_ordered) = (0, true);
    // SAFETY: as `Writer::write_pairs`.
    unsafe {
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, -2) != 0 {
            ffi::lua_pop(state, 1);
            is_ordered &= has_order(ffi::lua_type(state, -1));
            len += 1;
        }
    }
    is_ordered.then_some(len)
}

/// The three-letter format of a verbatim string.
fn format_name(given: &[u8]) -> String {
    let given = String::from_utf8_lossy(given);
    let letters = given.chars().filter(char::is_ascii_alphanumeric);
    letters.chain("   ".chars()).take(3).collect()
}

/// Converts a double to an integer as C does on the machines that Redis runs on.
pub(super) fn truncated(number: f64) -> i64 {
    if (-9_223_372_036_854_775_808.0..9_223_372_036_854_775_808.0).contains(&number) {
        number as i64
    } else {
        i64::MIN
    }
}

/// A text for a reply of one line.
fn one_line(text: &[u8]) -> Cow<'_, str> {
    if text == b"OK" {
        return "OK".into();
    }
    let text = String::from_utf8_lossy(text);
    match text.contains(['\r', '\n']) {
        true => text.replace(['\r', '\n'], " ").into(),
        false => text,
    }
}
