//! `redis.call`, `redis.pcall` and `redis.acl_check_cmd`, which pass a command to the host.
//!
//! Lua calls these functions without a wrapper, since they dominate most scripts: arguments are
//! copied from its stack into the request, and the reply is converted directly onto the stack.

use std::ffi::c_int;

use bailiwick_frame::{Args, Encoder, Protocol};
use mlua::ffi::{self, lua_State};
use mlua::{Lua, Table};

use super::convert::{push_ok, push_reply, truncated};
use super::current::{self, Halt, Running};
use super::raw::text_at;
use super::{engine, stock};

const NO_ARGUMENT: &str = "ERR Please specify at least one argument for this redis lib call";
const BAD_ARGUMENT: &str = "ERR Lua redis lib command arguments must be strings or integers";
const INVALID: &str = "ERR Invalid command passed to redis.acl_check_cmd()";
/// The error for a request that exceeds [`LuaMemory::text_bytes`](crate::LuaMemory::text_bytes).
pub const ARGUMENTS_TOO_LONG: &str =
    "ERR The arguments of a command called from script are too long";

/// Reason why a function has written no reply.
enum NoReply {
    /// The script receives this error.
    Error(&'static str),
    /// The script is aborted.
    End,
}

/// Adds `call`, `pcall` and `acl_check_cmd` to a table.
pub(super) fn add(lua: &Lua, table: &Table) -> mlua::Result<()> {
    // Made once, since mlua adds a costly traceback to an error that a function returns.
    let end = mlua::Value::Error(Box::new(engine::ended()));
    let functions: [(&str, ffi::lua_CFunction); 3] = [
        ("call", call),
        ("pcall", pcall),
        ("acl_check_cmd", acl_check_cmd),
    ];
    for (name, function) in functions {
        table.raw_set(name, stock::closure_of_two(lua, &end, false, function)?)?;
    }
    Ok(())
}

unsafe extern "C-unwind" fn call(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this with its arguments on the stack, and `add` has given it upvalues.
    unsafe { answer(state, run, true) }
}

unsafe extern "C-unwind" fn pcall(state: *mut lua_State) -> c_int {
    // SAFETY: as above.
    unsafe { answer(state, run, false) }
}

unsafe extern "C-unwind" fn acl_check_cmd(state: *mut lua_State) -> c_int {
    // SAFETY: as above.
    unsafe { answer(state, check_known, true) }
}

/// Makes a request of the arguments, gives it to `run`, and returns the reply that it has written.
/// An error is raised, or else returned. Upvalue 1 is the error that ends a script, upvalue 2
/// the spare table for `OK`.
unsafe fn answer(
    state: *mut lua_State,
    run: fn(&mut Running<'_>) -> Result<(), NoReply>,
    raises: bool,
) -> c_int {
    // SAFETY: the reply stays where it is until the script calls the next command, and nothing is
    // owned here when Lua is called.
    unsafe {
        let reply = current::with(|running| {
            let outcome = put_request(state, &mut running.request, running.memory.text_bytes());
            match outcome.map_err(NoReply::Error).and_then(|()| run(running)) {
                Ok(()) => {}
                Err(NoReply::Error(error)) => {
                    Encoder::new(&mut running.request.reply, running.protocol).error(error)
                }
                Err(NoReply::End) => return None,
            }
            Some(&raw const running.request.reply[..])
        });
        // The arguments may fill Lua's stack, so make room for the reply.
        ffi::lua_settop(state, 0);
        let Some(reply) = reply else {
            ffi::lua_pushvalue(state, ffi::lua_upvalueindex(1));
            ffi::lua_error(state);
        };
        if &*reply == b"+OK\r\n"
            && current::with(|running| std::mem::take(&mut running.has_spare_ok))
        {
            push_ok(state, ffi::lua_upvalueindex(2));
            return 1;
        }
        push_reply(state, &*reply);
        if raises && (*reply).first() == Some(&b'-') {
            ffi::lua_error(state);
        }
        1
    }
}

/// Writes the arguments of a function as a request.
unsafe fn put_request(
    state: *mut lua_State,
    request: &mut current::ScriptRequest,
    max_bytes: usize,
) -> Result<(), &'static str> {
    request.clear();
    // SAFETY: the arguments stay on the stack, and to look at them raises no errors.
    unsafe {
        let len = ffi::lua_gettop(state);
        if len == 0 {
            return Err(NO_ARGUMENT);
        }
        for at in 1..=len {
            let start = request.bytes.len();
            match ffi::lua_type(state, at) {
                ffi::LUA_TSTRING => {
                    let text = text_at(state, at);
                    // A string may be passed many times, so the total can exceed Lua's memory
                    // limit.
                    if start + text.len() > max_bytes {
                        return Err(ARGUMENTS_TOO_LONG);
                    }
                    request.bytes.extend_from_slice(text);
                }
                ffi::LUA_TNUMBER => put_number(ffi::lua_tonumber(state, at), &mut request.bytes),
                _ => return Err(BAD_ARGUMENT),
            }
            request.end_argument(start);
        }
    }
    Ok(())
}

fn put_number(number: f64, out: &mut Vec<u8>) {
    let integer = truncated(number);
    if (integer as f64).to_bits() == number.to_bits() {
        out.extend_from_slice(itoa::Buffer::new().format(integer).as_bytes());
    } else {
        bailiwick_frame::format_double(number, out);
    }
}

/// Says whether the script's user may run a command.
fn check_known(running: &mut Running<'_>) -> Result<(), NoReply> {
    let args = Args::new(&running.request.bytes, &running.request.ranges);
    let is_allowed = running.host.permits(args).ok_or(NoReply::Error(INVALID))?;
    Encoder::new(&mut running.request.reply, Protocol::Resp3).boolean(is_allowed);
    Ok(())
}

fn run(running: &mut Running<'_>) -> Result<(), NoReply> {
    let request = &mut running.request;
    let args = Args::new(&request.bytes, &request.ranges);
    let work = running
        .host
        .call(args, running.protocol, &mut request.reply);
    let bytes = request.bytes.len() + request.reply.len();
    if running.host.has_aborted() {
        running.ended = Some(Halt::ByHost);
    }
    match work.is_some_and(|work| running.charge_call(bytes, work)) {
        true => Ok(()),
        false => Err(NoReply::End),
    }
}
