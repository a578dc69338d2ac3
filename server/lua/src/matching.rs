//! `string.find`, `match`, `gmatch` and `gsub`, with a matcher whose steps are counted.
//!
//! Log entries below level 6 use Lua's built-in
//! functions. Each function here is a closure with the built-in one as upvalue 1, and passes such
//! calls to `stock.rs`.
//!
//! The rule of `raw.rs` applies: no value here has a destructor.

use std::ffi::c_int;
use std::mem::MaybeUninit;
use std::ops::Range;

use memchr::{memchr, memmem};
use mlua::ffi::{self, lua_State};

use super::counted::{count, is_counted, stop};
use super::patterns::{BYTES_PER_STEP, Captured, Matcher, Problem, is_literal};
use super::raw::text_at;
use super::stock;

/// Cost of getting a replacement from a function or table.
const ASKED_STEPS: usize = 10;
/// Bytes per step in a substring search. Most searches are cheaper, but some inputs have many near
/// matches.
const SEARCHED_PER_STEP: usize = 16;
/// Longer strings are added to a buffer as values, since the alternative copies byte by byte.
const SHORT_BYTES: usize = 256;

/// Unwraps a result, or raises its error.
unsafe fn checked<T>(state: *mut lua_State, result: Result<T, Problem>) -> T {
    match result {
        Ok(value) => value,
        // SAFETY: both only push, and neither returns.
        Err(problem) => unsafe {
            match problem {
                Problem::Wrong(text) => ffi::luaL_error(state, c"%s".as_ptr(), text.as_ptr()),
                Problem::Ended => stop(state),
            };
            unreachable!("an error was raised")
        },
    }
}

/// Returns a string argument, or raises an error.
unsafe fn text_argument<'t>(state: *mut lua_State, index: c_int) -> &'t [u8] {
    // SAFETY: a number is made a text in place, and an argument stays on the stack.
    unsafe {
        let mut len = 0;
        let bytes = ffi::luaL_checklstring(state, index, &raw mut len);
        std::slice::from_raw_parts(bytes.cast::<u8>(), len)
    }
}

pub(super) unsafe extern "C-unwind" fn find(state: *mut lua_State) -> c_int {
    // SAFETY: as Lua's own; upvalue 1 is the function that is replaced.
    unsafe {
        if !is_counted() {
            return stock::find(state);
        }
        let (subject, pattern) = (text_argument(state, 1), text_argument(state, 2));
        let start = start_of(state, subject.len());
        if ffi::lua_toboolean(state, 4) != 0 || is_literal(pattern) {
            return find_literal(state, subject, pattern, start);
        }
        stock::refuse_complex(state, pattern);
        let mut matcher = Matcher::new(subject, pattern, false);
        let Some(found) = checked(state, matcher.search(start)) else {
            ffi::lua_pushnil(state);
            return 1;
        };
        push_place(state, &found);
        2 + push_captures(state, &matcher, matcher.captures(), &found)
    }
}

pub(super) unsafe extern "C-unwind" fn matching(state: *mut lua_State) -> c_int {
    // SAFETY: as `find`.
    unsafe {
        if !is_counted() {
            return stock::matching(state);
        }
        let (subject, pattern) = (text_argument(state, 1), text_argument(state, 2));
        let start = start_of(state, subject.len());
        stock::refuse_complex(state, pattern);
        let mut matcher = Matcher::new(subject, pattern, false);
        let Some(found) = checked(state, matcher.search(start)) else {
            ffi::lua_pushnil(state);
            return 1;
        };
        push_captures(state, &matcher, matcher.captures().max(1), &found)
    }
}

/// The start offset given by argument 3, clamped to the end.
unsafe fn start_of(state: *mut lua_State, len: usize) -> usize {
    // SAFETY: as Lua's own.
    let given = unsafe { ffi::luaL_optinteger(state, 3, 1) };
    let len = len as ffi::lua_Integer;
    let start = match given < 0 {
        true => len.saturating_add(given),
        false => given - 1,
    };
    start.clamp(0, len) as usize
}

unsafe fn find_literal(state: *mut lua_State, subject: &[u8], text: &[u8], start: usize) -> c_int {
    let rest = &subject[start..];
    let found = match text {
        [byte] => memchr(*byte, rest),
        text => memmem::find(rest, text),
    };
    // SAFETY: as Lua's own.
    unsafe {
        let seen = text.len() + found.unwrap_or(rest.len());
        count(state, seen / SEARCHED_PER_STEP);
        match found {
            Some(at) => push_place(state, &(start + at..start + at + text.len())),
            None => ffi::lua_pushnil(state),
        }
    }
    1 + c_int::from(found.is_some())
}

/// Pushes the positions of the first byte and the last one, counted from 1.
unsafe fn push_place(state: *mut lua_State, found: &Range<usize>) {
    // SAFETY: there is room for some values.
    unsafe {
        ffi::lua_pushinteger(state, found.start as ffi::lua_Integer + 1);
        ffi::lua_pushinteger(state, found.end as ffi::lua_Integer);
    }
}

/// Pushes captures, and returns their number.
unsafe fn push_captures(
    state: *mut lua_State,
    matcher: &Matcher<'_>,
    captures: usize,
    found: &Range<usize>,
) -> c_int {
    // SAFETY: there is room once it is asked for.
    unsafe {
        ffi::luaL_checkstack(state, captures as c_int, c"too many captures".as_ptr());
        for index in 0..captures {
            push_capture(state, matcher, index, found);
        }
    }
    captures as c_int
}

unsafe fn push_capture(
    state: *mut lua_State,
    matcher: &Matcher<'_>,
    index: usize,
    found: &Range<usize>,
) {
    // SAFETY: there is room for a value.
    unsafe {
        match checked(state, matcher.capture(index, found)) {
            Captured::Text(text) => push_text(state, text),
            Captured::Position(at) => ffi::lua_pushinteger(state, at as ffi::lua_Integer),
        }
    }
}

unsafe fn push_text(state: *mut lua_State, text: &[u8]) {
    // SAFETY: there is room for a value.
    unsafe { ffi::lua_pushlstring(state, text.as_ptr().cast(), text.len()) };
}

pub(super) unsafe extern "C-unwind" fn gmatch(state: *mut lua_State) -> c_int {
    // SAFETY: as `find`; the closure takes subject, pattern and the place to begin at.
    unsafe {
        if !is_counted() {
            return stock::matching(state);
        }
        text_argument(state, 1);
        let pattern = text_argument(state, 2);
        stock::refuse_complex(state, pattern);
        ffi::lua_settop(state, 2);
        ffi::lua_pushinteger(state, 0);
        ffi::lua_pushcclosure(state, next_match, 3);
        1
    }
}

/// The iterator that `gmatch` returns.
unsafe extern "C-unwind" fn next_match(state: *mut lua_State) -> c_int {
    // SAFETY: the upvalues are those that `gmatch` has given.
    unsafe {
        let subject = text_at(state, ffi::lua_upvalueindex(1));
        let pattern = text_at(state, ffi::lua_upvalueindex(2));
        let place = ffi::lua_upvalueindex(3);
        let start = ffi::lua_tonumber(state, place) as usize;
        let mut matcher = Matcher::new(subject, pattern, true);
        let Some(found) = checked(state, matcher.search(start)) else {
            return 0;
        };
        ffi::lua_pushinteger(state, behind(&found) as ffi::lua_Integer);
        ffi::lua_replace(state, place);
        push_captures(state, &matcher, matcher.captures().max(1), &found)
    }
}

/// The earliest start of the next match, which may be past the end of the subject.
fn behind(found: &Range<usize>) -> usize {
    found.end + usize::from(found.is_empty())
}

pub(super) unsafe extern "C-unwind" fn gsub(state: *mut lua_State) -> c_int {
    // SAFETY: as `find`. What is on the stack above the arguments is the buffer's.
    unsafe {
        if !is_counted() {
            return stock::matching(state);
        }
        let (subject, pattern) = (text_argument(state, 1), text_argument(state, 2));
        let kind = ffi::lua_type(state, 3);
        // Lua truncates it to 32 bits.
        let most = ffi::luaL_optinteger(state, 4, subject.len() as ffi::lua_Integer + 1) as i32;
        if !matches!(
            kind,
            ffi::LUA_TNUMBER | ffi::LUA_TSTRING | ffi::LUA_TTABLE | ffi::LUA_TFUNCTION
        ) {
            return ffi::luaL_argerror(state, 3, c"string/function/table expected".as_ptr());
        }
        stock::refuse_complex(state, pattern);
        let mut matcher = Matcher::new(subject, pattern, false);
        let mut buffer = MaybeUninit::<ffi::luaL_Buffer>::uninit();
        let buffer = buffer.as_mut_ptr();
        ffi::luaL_buffinit(state, buffer);
        let (mut replaced, mut copied, mut start) = (0, 0, 0);
        while replaced < most && start <= subject.len() {
            let Some(found) = checked(state, matcher.search(start)) else {
                break;
            };
            replaced += 1;
            add_text(state, buffer, &subject[copied..found.start]);
            match kind {
                ffi::LUA_TTABLE | ffi::LUA_TFUNCTION => {
                    add_answer(state, buffer, &mut matcher, &found);
                }
                _ => add_template(state, buffer, &mut matcher, &found),
            }
            copied = found.end;
            start = behind(&found);
            if matcher.is_anchored {
                break;
            }
        }
        add_text(state, buffer, &subject[copied..]);
        ffi::luaL_pushresult(buffer);
        ffi::lua_pushinteger(state, replaced.into());
        2
    }
}

unsafe fn add_text(state: *mut lua_State, buffer: *mut ffi::luaL_Buffer, text: &[u8]) {
    // SAFETY: a buffer takes the value on top of the stack.
    unsafe {
        if text.len() <= SHORT_BYTES {
            ffi::luaL_addlstring(buffer, text.as_ptr().cast(), text.len());
        } else {
            push_text(state, text);
            ffi::luaL_addvalue(buffer);
        }
    }
}

/// Appends the replacement that argument 3, a table or function, gives for a match.
unsafe fn add_answer(
    state: *mut lua_State,
    buffer: *mut ffi::luaL_Buffer,
    matcher: &mut Matcher<'_>,
    found: &Range<usize>,
) {
    // SAFETY: one value is left on the stack, and taken off.
    unsafe {
        checked(state, matcher.count(ASKED_STEPS));
        if ffi::lua_type(state, 3) == ffi::LUA_TTABLE {
            push_capture(state, matcher, 0, found);
            ffi::lua_gettable(state, 3);
        } else {
            ffi::lua_pushvalue(state, 3);
            let captures = push_captures(state, matcher, matcher.captures().max(1), found);
            ffi::lua_call(state, captures, 1);
        }
        if ffi::lua_toboolean(state, -1) == 0 {
            ffi::lua_pop(state, 1);
            add_text(state, buffer, matcher.text(found));
        } else if ffi::lua_isstring(state, -1) != 0 {
            ffi::luaL_addvalue(buffer);
        } else {
            let text = c"invalid replacement value (a %s)";
            ffi::luaL_error(state, text.as_ptr(), ffi::luaL_typename(state, -1));
        }
    }
}

/// Adds argument 3, a text in which `%` and a digit stand for a capture.
unsafe fn add_template(
    state: *mut lua_State,
    buffer: *mut ffi::luaL_Buffer,
    matcher: &mut Matcher<'_>,
    found: &Range<usize>,
) {
    // SAFETY: the text stays on the stack; a number has become one.
    unsafe {
        let mut rest = text_at(state, 3);
        checked(state, matcher.count(1 + rest.len() / BYTES_PER_STEP));
        while let Some(at) = memchr(b'%', rest) {
            add_text(state, buffer, &rest[..at]);
            // A trailing `%` escapes the string's terminating zero.
            let escaped = rest.get(at + 1).copied().unwrap_or(0);
            rest = rest.get(at + 2..).unwrap_or_default();
            let captured = match escaped {
                b'0' => Captured::Text(matcher.text(found)),
                b'1'..=b'9' => {
                    let index = usize::from(escaped - b'1');
                    checked(state, matcher.capture(index, found))
                }
                _ => {
                    add_text(state, buffer, &[escaped]);
                    continue;
                }
            };
            match captured {
                Captured::Text(text) => {
                    checked(state, matcher.count(text.len() / BYTES_PER_STEP));
                    add_text(state, buffer, text);
                }
                Captured::Position(at) => {
                    ffi::lua_pushinteger(state, at as ffi::lua_Integer);
                    ffi::luaL_addvalue(buffer);
                }
            }
        }
        add_text(state, buffer, rest);
    }
}
