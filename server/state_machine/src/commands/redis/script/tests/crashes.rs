//! Tests that the defects of Lua 5.1.5, and the ends of its memory and stacks, give errors at every
//! level. A failure here ends the test program, or never returns.

use bailiwick_ids::Level;
use bailiwick_runtime::threads::SCRIPT_STACK_BYTES;

use super::{call, eval};
use crate::commands::testing::Fixture;

/// Runs `test` for each level, on a thread with the stack of a node's.
fn at_all_levels(test: impl Fn(&mut Fixture) + Send) {
    let all = move || {
        for level in [Level::V5, Level::V6, Level::V7] {
            test(&mut Fixture {
                level,
                ..Fixture::default()
            });
        }
    };
    std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().stack_size(SCRIPT_STACK_BYTES);
        builder.spawn_scoped(scope, all).unwrap().join().unwrap();
    });
}

/// The reply to a script's first attempt; `None` if that has too few steps or too little memory.
fn first_attempt(fixture: &mut Fixture, steps: u64, script: &str) -> Option<String> {
    fixture.within(steps, |it| eval(it, script))
}

/// Leaves about 300 KB of the memory of a first attempt.
const FILL: &str = "local held, piece = {}, ('x'):rep(32)
    for i = 1, 10 do piece = piece .. piece end
    for i = 1, 1010 do held[i] = piece .. i end ";

#[test]
fn a_range_that_overflows_is_not_unpacked() {
    at_all_levels(|fixture| {
        for range in ["0, 2^31 - 1", "-2^31, 2^31 - 1", "-2^31, 0", "-2, 2^31 - 1"] {
            let reply = eval(fixture, &format!("return {{unpack({{1}}, {range})}}"));
            assert!(reply.contains("too many results"), "{range}: {reply}");
        }
        let edges = "local t = {[2^31 - 1] = 1, [-2^31] = 2}
            return {unpack(t, 2^31 - 1, 2^31 - 1), unpack(t, -2^31, -2^31)}";
        assert_eq!(eval(fixture, edges), "[1 2]");
    });
}

#[test]
fn a_precision_that_is_no_number_is_an_error() {
    at_all_levels(|fixture| {
        let script = "cjson.encode_number_precision(0/0) return cjson.encode(1.5)";
        let reply = eval(fixture, script);
        assert!(
            reply.starts_with("-ERR") && reply.contains("precision"),
            "{reply}"
        );
    });
}

#[test]
fn protected_calls_pass_on_results_that_fill_the_stack() {
    at_all_levels(|fixture| {
        let script = "local function many() return unpack({}, 1, 7000) end
            return {select('#', pcall(many)), select('#', xpcall(many, error))}";
        assert_eq!(eval(fixture, script), "[7001 7001]");
    });
}

#[test]
fn memory_may_end_while_the_stack_of_another_coroutine_grows() {
    at_all_levels(|fixture| {
        for resume in [
            "coroutine.resume(coroutine.create(f), ...)",
            "coroutine.wrap(f)(...)",
        ] {
            let script = format!(
                "local function f() end
                local function resume(...) {FILL} while true do {resume} end end
                resume(unpack({{}}, 1, 7000))"
            );
            assert_eq!(first_attempt(fixture, 1 << 30, &script), None);
            assert_eq!(eval(fixture, "return cjson.encode({1})"), "\"[1]\"");
        }
    });
}

#[test]
fn memory_may_end_while_a_library_returns_many_values() {
    at_all_levels(|fixture| {
        let script = format!(
            "local text = ('\\1'):rep(7000) {FILL}
            while true do coroutine.wrap(function() cmsgpack.unpack(text) end)() end"
        );
        assert_eq!(first_attempt(fixture, 1 << 30, &script), None);
        assert_eq!(eval(fixture, "return cjson.encode({1})"), "\"[1]\"");
    });
}

#[test]
fn the_garbage_of_calls_into_libraries_counts_as_memory() {
    at_all_levels(|fixture| {
        for garbage in ["for i = 1, 20000 do bit.tohex(1) end", "cjson.decode(text)"] {
            // From level 7 on, decoding a number leaves no garbage.
            let value = if fixture.level < Level::V7 { "1" } else { "{}" };
            let text = format!("local text = '{{' .. ('\"a\":{value},'):rep(10000) .. '\"a\":1}}'");
            let script = format!("{text} {FILL} {garbage} return 1");
            assert_eq!(first_attempt(fixture, 1 << 30, &script), None, "{garbage}");
        }
    });
}

#[test]
fn no_error_handler_keeps_an_aborted_script_running() {
    at_all_levels(|fixture| {
        for script in [
            "xpcall(spin, spin)",
            "while true do xpcall(spin, function() end) end",
            "while true do xpcall(function() pcall(spin) end, function() end) end",
            "while true do xpcall(coroutine.wrap(spin), function() end) end",
            "xpcall(error, function() xpcall(spin, spin) end)",
        ] {
            let script = format!("local function spin() while true do end end {script}");
            assert_eq!(first_attempt(fixture, 50_000, &script), None, "{script}");
        }
    });
}

#[test]
fn a_text_is_compiled_within_the_memory_of_a_script() {
    let load = |functions: usize| {
        let part = format!("f = function() {} end ", "g = function() end ".repeat(1000));
        let text = format!("local f, g {}", part.repeat(functions / 1000));
        call(&mut Fixture::default(), &["SCRIPT", "LOAD", &text])
    };
    assert!(load(200_000).is_ok());
    let refused = load(3_000_000).unwrap_err().to_string();
    assert!(refused.contains("not enough memory"), "{refused}");
}

#[test]
fn texts_are_compiled_while_garbage_is_collected() {
    let script = "local piece = ('x'):rep(1024) for i = 1, 10 do piece = piece .. piece end
        for i = 1, 130 do local garbage = piece .. i end
        local sum = 0
        for i = 1, 20000 do
          local text = 'local a' .. i .. ' = {\"s' .. i .. '\"} error(#a' .. i .. ')'
          local _, problem = pcall(loadstring(text, '=n' .. i .. '\\0hidden'))
          sum = sum + (problem == 'n' .. i .. ':1: 1' and 1 or 0)
        end
        return sum";
    assert_eq!(eval(&mut Fixture::default(), script), "20000");
}

#[test]
fn bytecode_and_the_metatables_of_basic_types_are_out_of_reach() {
    at_all_levels(|fixture| {
        let script = "local once = '\\27Lua'
            local function reader() local piece = once once = nil return piece end
            return {select(2, loadstring('\\27Lua')), select(2, load(reader)),
              tostring(getmetatable('')), (pcall(setmetatable, '', {}))}";
        let refused = "\"attempt to load a binary chunk\"";
        let expected = format!("[{refused} {refused} \"nil\" nil]");
        assert_eq!(eval(fixture, script), expected);
        assert!(eval(fixture, "\x1bLua").contains("binary chunk"));
    });
}
