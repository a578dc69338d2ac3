//! Tests that no script can tell what its thread has kept: the coroutine, tables, and libraries.

use bailiwick_ids::Level;
use bailiwick_runtime::threads::SCRIPT_STACK_BYTES;

use super::{call, eval, eval_new};
use crate::commands::testing::Fixture;

const LUA_DEPTH: &str = "local d = 0 local function f() d = d + 1 f() end pcall(f) return d";
const C_DEPTH: &str = "local d = 0 local function f() d = d + 1 pcall(f) end f() return d";

/// Runs `f` on a thread that has no Lua state yet.
fn fresh<R: Send>(f: impl FnOnce() -> R + Send) -> R {
    std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().stack_size(SCRIPT_STACK_BYTES);
        builder.spawn_scoped(scope, f).unwrap().join().unwrap()
    })
}

/// Loads a library with a function `f`.
fn load(fixture: &mut Fixture, head: &str, body: &str) {
    let code =
        format!("#!lua name=a\n{head} redis.register_function('f', function(keys) {body} end)");
    call(fixture, &["FUNCTION", "LOAD", "REPLACE", &code]).expect("a library");
}

fn fcall(fixture: &mut Fixture) -> String {
    call(fixture, &["FCALL", "f", "0"]).unwrap_or_else(|error| format!("-{error}"))
}

#[test]
fn a_script_has_the_same_reply_and_steps_after_any_other() {
    let scripts = [
        LUA_DEPTH,
        C_DEPTH,
        "local function f(n) if n > 0 then f(n - 1) end end f(1000)",
        "for i = 1, 900 do end",
        "local a, b, c return {tostring(a), tostring(c), select('#', ...)}",
        "KEYS[#KEYS + 1] = 1 ARGV[#ARGV + 1] = 1 return {#KEYS, #ARGV}, 2, 3",
        "return {tostring({}), tostring(coroutine.running())}",
        "local had = type(redis) setfenv(1, {}) return had",
        "error()",
        "coroutine.yield()",
        "return #string.rep('x', 1e6)",
    ];
    fresh(|| {
        for script in scripts {
            let observe = || Fixture::default().counting(u64::MAX, |it| eval(it, script));
            let expected = fresh(observe);
            for before in scripts {
                eval_new(before);
                assert_eq!(observe(), expected, "{script} after {before}");
            }
            assert_eq!(
                Fixture::default().within(5000, |it| eval(it, "while true do end")),
                None
            );
            assert_eq!(observe(), expected, "{script} after one that was ended");
        }
    });
}

#[test]
fn a_script_is_ended_at_the_same_instruction_every_time() {
    let fits = |loops: &u32| {
        Fixture::default()
            .within(999, |it| eval(it, &format!("for i = 1, {loops} do end")))
            .is_some()
    };
    for _ in 0..2 {
        // Five instructions are ours, and six are around the loop.
        assert_eq!((980..1000).take_while(fits).last(), Some(999 - 11));
    }
}

#[test]
fn depths_and_lines_are_those_of_the_released_build() {
    fresh(|| {
        let fixture = &mut Fixture {
            level: Level::V5,
            ..Fixture::default()
        };
        for (script, of_script, of_function) in [
            (LUA_DEPTH, "16379", "16379"),
            (C_DEPTH, "196", "196"),
            (
                "return select(2, pcall(setmetatable, 1, {})):sub(1, 9)",
                "\"redis:47:\"",
                "\"redis:47:\"",
            ),
            (
                "return select(2, pcall(load, function() error('x', 2) end))",
                "\"redis:68: x\"",
                "\"redis:68: x\"",
            ),
            (
                "local s = '' for n = 3, 7 do s = s .. select(2, pcall(error, '.', n)) end return s",
                "\".redis:155: ....\"",
                "\"..redis:155: ...\"",
            ),
        ] {
            load(fixture, "", script);
            for _ in 0..2 {
                assert_eq!(eval(fixture, script), of_script);
                assert_eq!(fcall(fixture), of_function);
            }
        }
    });
}

#[test]
fn a_function_finds_its_library_as_it_was_loaded() {
    for (head, body, expected) in [
        (
            "local n = 0 for i = 1, 5000 do n = n + 1 end",
            "n = n + 1 return n",
            "5001",
        ),
        ("local t", "t = t or {} t[#t + 1] = 1 return #t", "1"),
        ("local t = {}", "t[#t + 1] = 1 return #t", "1"),
        (
            "local t = {} local function g() return t end",
            "table.insert(g(), 1) return #g()",
            "1",
        ),
        (
            "local n = 0 local function g() n = n + 1 return n < 3 and g() or n end",
            "return g()",
            "3",
        ),
        (
            "local function g() return 1 end",
            "local n = g() g = nil return n",
            "1",
        ),
        (
            "local function g() return math.abs(1) end",
            "local n = g() setfenv(g, {}) setfenv(1, {}) return n",
            "1",
        ),
        ("local g = ('12'):gmatch('.')", "return g() + 0", "1"),
        (
            "local n = 0",
            "n = n + 1 error({err = 'E' .. n})",
            "-E1 script: f, on @user_function:2.",
        ),
        (
            "local t = {a = 1} t.a = nil",
            "local a = t.a t.a = 2 return a",
            "nil",
        ),
        ("", "keys[#keys + 1] = 1 return #keys", "1"),
        ("", "return loadstring('return KEYS')()", "nil"),
    ] {
        let fixture = &mut Fixture::default();
        load(fixture, head, body);
        let first = fixture.counting(u64::MAX, fcall);
        assert_eq!(first.0, expected, "{body}");
        for between in ["return 1", "return #string.rep('x', 2e6)"] {
            eval(fixture, between);
            assert_eq!(fixture.counting(u64::MAX, fcall), first, "{body}");
        }
    }
}

/// A library with tables of all shapes, and `look`, which shows all that can be seen of them.
const TABLES: &str = "local rows, map, empty, list, n = {}, {a = 1, b = 2, c = 3}, {}, {3, 1, 2}, 0
    for i = 1, 300 do rows[i] = {id = i} end
    local function helper() return type(n) end
    local function look()
      local s = helper() .. n
      for _, t in ipairs({map, empty, list, rows[7], rows[300]}) do
        for i, key in ipairs({8, 'x', 4, 'y', 2.5}) do
          s = s .. type(getmetatable(t)) .. #t
          for k, v in pairs(t) do s = s .. k .. tostring(v) end t[key] = i
        end
      end
      return s .. #rows
    end
    redis.register_function('look', look)";

#[test]
fn no_function_can_tell_what_another_has_done_to_their_library() {
    let look = |fixture: &mut Fixture| call(fixture, &["FCALL", "look", "0"]).expect("a reply");
    for change in [
        "n = n + 1 map, rows = 1, nil",
        "rows[7].id = 0 rows[300] = nil map.a = nil",
        "for i = 1, 99 do map['k' .. i], empty[i], list[i + 3], empty['k' .. i] = 1, 1, 1, {} end",
        "map.a, map.b, map.c = nil for i = 1, 9 do map[i] = 1 end",
        "table.insert(empty, 1) table.insert(list, 1, 0)",
        "table.remove(list)",
        "table.sort(list)",
        "table.sort(rows, function(a, b) return a.id > b.id end)",
        "rawset(rows[7], 'id', 0)",
        "setmetatable(map, {__mode = 'k'})",
        "local t = setmetatable({}, {__newindex = map}) t.z = 1",
        "setfenv(1, map) z = 1",
        "setfenv(helper, {})",
        "loadstring('(...).z = 1')(map)",
        "coroutine.wrap(function(t) t.z = 1 end)(map)",
        "error(map)",
        "map.z = 1 local s = ('x'):rep(4e7)",
    ] {
        let mut fixture = Fixture::default();
        load(&mut fixture, TABLES, change);
        let expected = fresh(|| {
            let fixture = &mut Fixture::default();
            load(fixture, TABLES, "");
            look(fixture)
        });
        for between in ["return 1", "return #string.rep('x', 2e6)"] {
            fcall(&mut fixture);
            eval(&mut fixture, between);
            assert_eq!(look(&mut fixture), expected, "{change}");
        }
    }
}

#[test]
fn a_large_library_is_loaded_once_and_costs_its_functions_nothing() {
    let large = "local t = {} for i = 1, 5000 do t[i] = {id = i, name = 'n' .. i} end";
    let fixture = &mut Fixture::default();
    load(fixture, "local t = {{name = 'n1'}}", "return t[1].name");
    let small = fixture.counting(u64::MAX, fcall);
    load(fixture, large, "return t[1].name");
    // Only the first load may exceed a budget, so the other calls cannot have loaded it.
    for _ in 0..3 {
        assert_eq!(fixture.counting(2000, fcall), small);
    }
}

#[test]
fn older_entries_pay_for_their_library_whether_it_is_kept_or_not() {
    let fixture = &mut Fixture {
        level: Level::V6,
        ..Fixture::default()
    };
    load(
        fixture,
        "local t = {} for i = 1, 5000 do t[i] = {} end",
        "t[1].x = 1",
    );
    let first = fixture.counting(u64::MAX, fcall);
    assert!(first.1 > 15_000, "{first:?}");
    assert_eq!(fixture.counting(u64::MAX, fcall), first);
}

#[test]
fn a_library_that_logs_while_it_is_loaded_does_so_for_each_call() {
    let fixture = &mut Fixture::default();
    load(fixture, "redis.log(0, 'loaded')", "return 1");
    assert_eq!(fcall(fixture), "1");
    // A log line ends an attempt that has a budget.
    assert_eq!(fixture.within(10_000, fcall), None);
}

#[test]
fn iteration_does_not_reveal_the_table_behind_a_read_only_one() {
    let reply = eval_new("local _, shown = pairs(math) shown.pi = 3");
    assert!(reply.contains("readonly table"), "{reply}");
    let walk = "for name, value in pairs(math) do if name == 'pi' then return value * 100 end end";
    assert_eq!(eval_new(walk), "314");
}

#[test]
fn tables_that_an_earlier_script_has_changed_are_like_new_ones() {
    let run = |body: &str| {
        let script = format!(
            "local s = '' for _, t in ipairs({{KEYS, ARGV, redis.call('set', 'k', 1), \
             redis.call('set', 'k', 1)}}) do {body} end return s"
        );
        let words = ["EVAL", &script, "3", "a", "b", "c", "d", "e", "f"];
        call(&mut Fixture::default(), &words).expect("a reply")
    };
    let look = "s = s .. tostring(t) .. type(getmetatable(t)) t[2] = nil s = s .. #t
        for _, key in ipairs({8, 'x', 5, 'y', 4}) do
          for k, v in pairs(t) do s = s .. k .. v end t[key] = 1 s = s .. #t end";
    let expected = fresh(|| run(look));
    assert!(expected.contains("table: 0x000000000004"), "{expected}");
    for change in [
        "",
        "t[next(t)] = 'other'",
        "t[next(t)] = nil",
        "t.ok = nil t.x = 'OK'",
        "t[9] = nil",
        "setmetatable(t, {})",
        "for i = 4, 16 do t[i] = 1 end for i = 4, 16 do t[i] = nil end",
        "for i = 1, 9 do t['k' .. i] = 1 end for i = 1, 9 do t['k' .. i] = nil end",
    ] {
        run(change);
        assert_eq!(run(look), expected, "after {change}");
    }
}
