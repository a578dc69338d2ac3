//! The `redis` table of scripts, and the functions from which the globals are built.
//!
//! `redis.log` writes to the process log of each replica; it is the only effect of a script outside
//! the state. Redis's functions for effects replication (`set_repl`, `replicate_commands`) are
//! accepted and ignored, since the scripts themselves are replicated.
//!
//! Since level 7 the table is also called `server` and has Valkey's constants, and `os.clock`
//! tells a time that is computed from the script's steps.

use std::ffi::c_int;

use bailiwick_frame::Protocol;
use bailiwick_ids::{Feature, Level};
use mlua::ffi::{self, lua_State};
use mlua::{Lua, MultiValue, Table, Value};
use sha1::{Digest as _, Sha1};

use super::current::{self, Halt};
use super::host::LogPermission;
use super::portable::{INVALID, settled};
use super::random::{LRAND_END, Lrand};
use super::value::{Arguments, Fail, Returns, bad_argument, function, one};
use super::{bits, bounds, call, engine, json, library, pack, structs};

/// Log lines are truncated to this length, as in Redis.
const MAX_LOG_BYTES: usize = 1024;

/// The levels of `redis.log`, indexed by their values.
const LEVELS: [&str; 4] = ["LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"];

/// The Redis version that scripts see, which is the one reported to clients.
const VERSION: (&str, i64) = ("8.4.0", 0x0008_0400);
/// The one that they see without `Feature::SCRIPT_API_7_2`.
const FIRST_VERSION: (&str, i64) = ("7.2.5", 0x0007_0205);

/// The Valkey version whose names scripts find.
const VALKEY_VERSION: (&str, i64) = ("9.0.0", 0x0009_0000);

/// Steps in a second of `os.clock`, which is about what a processor does.
const STEPS_PER_SECOND: f64 = 100_000_000.0;

type ApiFunction = fn(&Lua, &Arguments) -> Returns;

/// Adds the replacements of Lua's built-in functions that do not need its C interface.
pub(super) fn add_base(lua: &Lua, base: &Table) -> mlua::Result<()> {
    add(lua, base, &[("random", random), ("randomseed", randomseed)])
}

/// Builds the Lua libraries for scripts, and the two `redis` tables for function libraries.
pub(super) fn libraries(lua: &Lua, level: Level) -> mlua::Result<Table> {
    let unwrapped = lua.create_table()?;
    unwrapped.raw_set("redis", calling(lua, level, &[COMMON, SCRIPTS_ONLY])?)?;
    unwrapped.raw_set("cjson", json::library(lua, level)?)?;
    unwrapped.raw_set("cmsgpack", pack::library(lua)?)?;
    unwrapped.raw_set("bit", bits::library(lua)?)?;
    unwrapped.raw_set("struct", structs::library(lua)?)?;
    if level.has(Feature::SCRIPT_API_8) {
        // SAFETY: this is a function as Lua wants it.
        let clock = unsafe { lua.create_c_function(clock)? };
        unwrapped.raw_set("os", lua.create_table_from([("clock", clock)])?)?;
    }
    let all = lua.create_table()?;
    all.raw_set("unwrapped", unwrapped)?;
    all.raw_set("calling", calling(lua, level, &[COMMON])?)?;
    all.raw_set("loading", redis(lua, level, &[LOADING])?)?;
    Ok(all)
}

/// `os.clock`: the seconds that the script has run, the same on every replica.
unsafe extern "C-unwind" fn clock(state: *mut lua_State) -> c_int {
    let steps = current::with(|running| running.steps);
    // SAFETY: there is room for a value.
    unsafe { ffi::lua_pushnumber(state, steps as f64 / STEPS_PER_SECOND) };
    1
}

/// Puts functions into a table.
pub(super) fn add(lua: &Lua, table: &Table, functions: &[(&str, ApiFunction)]) -> mlua::Result<()> {
    for (name, run) in functions {
        table.raw_set(*name, function(lua, *run)?)?;
    }
    Ok(())
}

const COMMON: &[(&str, ApiFunction)] = &[
    ("log", log),
    ("sha1hex", sha1hex),
    ("error_reply", error_reply),
    ("status_reply", status_reply),
    ("setresp", setresp),
    ("set_repl", set_repl),
];

const SCRIPTS_ONLY: &[(&str, ApiFunction)] = &[
    ("replicate_commands", |lua, _| one(lua, true)),
    ("breakpoint", |lua, _| one(lua, false)),
    ("debug", |_, _| Ok(MultiValue::new())),
];

const LOADING: &[(&str, ApiFunction)] = &[("register_function", library::register), ("log", log)];

/// Builds the `redis` table for code that may call commands.
fn calling(lua: &Lua, level: Level, functions: &[&[(&str, ApiFunction)]]) -> mlua::Result<Table> {
    let table = redis(lua, level, functions)?;
    call::add(lua, &table)?;
    Ok(table)
}

fn redis(lua: &Lua, level: Level, functions: &[&[(&str, ApiFunction)]]) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    for functions in functions {
        add(lua, &table, functions)?;
    }
    for (level, name) in LEVELS.into_iter().enumerate() {
        table.raw_set(name, level)?;
    }
    for (name, bits) in [
        ("REPL_NONE", 0),
        ("REPL_AOF", 1),
        ("REPL_REPLICA", 2),
        ("REPL_SLAVE", 2),
        ("REPL_ALL", 3),
    ] {
        table.raw_set(name, bits)?;
    }
    let (text, number) = if level.has(Feature::SCRIPT_API_7_2) {
        VERSION
    } else {
        FIRST_VERSION
    };
    table.raw_set("REDIS_VERSION", text)?;
    table.raw_set("REDIS_VERSION_NUM", number)?;
    if level.has(Feature::SCRIPT_API_8) {
        table.raw_set("SERVER_NAME", "bailiwick")?;
        table.raw_set("VALKEY_VERSION", VALKEY_VERSION.0)?;
        table.raw_set("VALKEY_VERSION_NUM", VALKEY_VERSION.1)?;
    }
    Ok(table)
}

/// An error as `redis.call` raises it, without a source location.
fn refusal(lua: &Lua, text: &str) -> Fail {
    let table = lua.create_table().and_then(|table| {
        table.raw_set("err", format!("ERR {text}"))?;
        Ok(table)
    });
    table.map_or_else(Fail::Lua, |table| Fail::Value(Value::Table(table)))
}

fn log(lua: &Lua, arguments: &Arguments) -> Returns {
    if arguments.len() < 2 {
        return Err(refusal(lua, "redis.log() requires two arguments or more."));
    }
    let level = match arguments.get(0) {
        Some(Value::Integer(level)) => *level,
        Some(Value::Number(level)) => *level as i64,
        _ => {
            let text = "First argument must be a number (log level).";
            return Err(refusal(lua, text));
        }
    };
    let mut is_muted = false;
    if current::with(|running| {
        match running.host.permit_log() {
            LogPermission::Muted => is_muted = true,
            LogPermission::Aborted => running.ended = Some(Halt::ByHost),
            LogPermission::WithoutBudget if running.budget < u64::MAX => {
                running.charge(running.budget + 1);
            }
            LogPermission::WithoutBudget | LogPermission::Granted => running.has_logged = true,
        }
        !running.has_logged && !is_muted
    }) {
        return Err(Fail::Lua(engine::ended()));
    }
    let text = line_of(arguments);
    match level {
        0..=3 if is_muted => {}
        0 => tracing::debug!(target: "script", "{text}"),
        1 | 2 => tracing::info!(target: "script", "{text}"),
        3 => tracing::warn!(target: "script", "{text}"),
        _ => return Err(refusal(lua, "Invalid debug level.")),
    }
    Ok(MultiValue::new())
}

/// Joins the arguments into a log line.
fn line_of(arguments: &Arguments) -> String {
    let mut line: Vec<u8> = Vec::new();
    for value in arguments.iter().skip(1) {
        if line.len() >= MAX_LOG_BYTES {
            break;
        }
        let start = line.len();
        match value {
            Value::String(string) => {
                let bytes = string.as_bytes();
                line.extend_from_slice(&bytes[..bytes.len().min(MAX_LOG_BYTES)]);
            }
            Value::Integer(number) => line.extend_from_slice(number.to_string().as_bytes()),
            Value::Number(number) => line.extend_from_slice(number.to_string().as_bytes()),
            _ => continue,
        }
        if start > 0 {
            line.insert(start, b' ');
        }
    }
    line.truncate(MAX_LOG_BYTES);
    String::from_utf8_lossy(&line).into_owned()
}

fn sha1hex(lua: &Lua, arguments: &Arguments) -> Returns {
    if arguments.len() != 1 {
        return Err(refusal(lua, "wrong number of arguments"));
    }
    let text = match arguments.get(0) {
        Some(Value::String(_) | Value::Integer(_) | Value::Number(_)) => {
            let text = arguments.string(lua, 0, "sha1hex")?;
            bounds::reading(text.as_bytes().len())?;
            text.as_bytes().to_vec()
        }
        _ => Vec::new(),
    };
    one(lua, hex(&Sha1::digest(text)))
}

/// Bytes in hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The only argument, as a string.
fn single(arguments: &Arguments) -> Option<Vec<u8>> {
    match (arguments.len(), arguments.get(0)) {
        (1, Some(Value::String(text))) => Some(text.as_bytes().to_vec()),
        _ => None,
    }
}

/// A table with one field, which says what kind of reply it is.
fn reply(lua: &Lua, field: &str, text: &[u8]) -> Returns {
    let table = lua.create_table()?;
    table.raw_set(field, lua.create_string(text)?)?;
    one(lua, table)
}

const NOT_SINGLE: &[u8] = b"ERR wrong number or type of arguments";

/// A table that a script returns for an error. A text of one word gets a code.
fn error_reply(lua: &Lua, arguments: &Arguments) -> Returns {
    let Some(text) = single(arguments) else {
        return reply(lua, "err", NOT_SINGLE);
    };
    let text = text.strip_prefix(b"-").unwrap_or(&text);
    let text = match text.iter().position(|byte| *byte == b' ') {
        Some(at) => {
            let (code, message) = text.split_at(at);
            [code, b" ", trim_line_ends(&message[1..])].concat()
        }
        None => [b"ERR ", trim_line_ends(text)].concat(),
    };
    reply(lua, "err", &text)
}

fn trim_line_ends(text: &[u8]) -> &[u8] {
    let is_end = |byte: &u8| matches!(byte, b'\r' | b'\n');
    let Some(from) = text.iter().position(|byte| !is_end(byte)) else {
        return b"";
    };
    let to = text.iter().rposition(|byte| !is_end(byte));
    &text[from..=to.unwrap_or(from)]
}

fn status_reply(lua: &Lua, arguments: &Arguments) -> Returns {
    match single(arguments) {
        Some(text) => reply(lua, "ok", &text),
        None => reply(lua, "err", NOT_SINGLE),
    }
}

fn setresp(lua: &Lua, arguments: &Arguments) -> Returns {
    if arguments.len() != 1 {
        return Err(refusal(lua, "redis.setresp() requires one argument."));
    }
    let protocol = match arguments.number(lua, 0, "setresp") {
        Ok(2.0) => Protocol::Resp2,
        Ok(3.0) => Protocol::Resp3,
        _ => return Err(refusal(lua, "RESP version must be 2 or 3.")),
    };
    current::with(|running| running.protocol = protocol);
    Ok(MultiValue::new())
}

fn set_repl(lua: &Lua, arguments: &Arguments) -> Returns {
    if arguments.len() != 1 {
        return Err(refusal(lua, "redis.set_repl() requires one argument."));
    }
    match arguments.number(lua, 0, "set_repl") {
        Ok(flags) if (0.0..=3.0).contains(&flags) => Ok(MultiValue::new()),
        _ => Err(refusal(
            lua,
            "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        )),
    }
}

fn random(lua: &Lua, arguments: &Arguments) -> Returns {
    let drawn = current::with(|running| running.lrand.next());
    let drawn = f64::from(drawn % (i32::MAX as u32)) / (LRAND_END - 1.0);
    let integer = |at| arguments.number(lua, at, "random").map(f64::trunc);
    match arguments.len() {
        0 => one(lua, drawn),
        1 => {
            let end = integer(0)?;
            if end < 1.0 {
                return Err(bad_argument(0, "random", "interval is empty"));
            }
            one(lua, settled((drawn * end).floor() + 1.0, &[end], INVALID))
        }
        2 => {
            let (start, end) = (integer(0)?, integer(1)?);
            if start > end {
                return Err(bad_argument(1, "random", "interval is empty"));
            }
            let number = (drawn * (end - start + 1.0)).floor() + start;
            one(lua, settled(number, &[start, end], INVALID))
        }
        _ => Err(Fail::from("wrong number of arguments")),
    }
}

fn randomseed(lua: &Lua, arguments: &Arguments) -> Returns {
    let seed = arguments.number(lua, 0, "randomseed")?;
    let seed = super::convert::truncated(seed) as i32;
    current::with(|running| running.lrand = Lrand::seeded(seed));
    Ok(MultiValue::new())
}
