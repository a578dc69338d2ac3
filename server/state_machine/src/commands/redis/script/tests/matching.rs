//! Tests that functions with step accounting behave like the built-in ones, which scripts of the
//! released level still call, and can be aborted.

use std::time::Instant;

use bailiwick_ids::Level;
use proptest::prelude::*;
use proptest::sample::select;

use super::{call, eval, eval_new};
use crate::commands::testing::Fixture;

const ENDED: &str = "the script was ended after 600000000 steps";

fn released() -> Fixture {
    Fixture {
        level: Level::V5,
        ..Fixture::default()
    }
}

/// Pieces of patterns, valid and invalid.
#[rustfmt::skip]
const PIECES: &[&str] = &[
    "a", "b", "x", " ", ".", "%a", "%d", "%w", "%s", "%z", "%p", "%c", "%l", "%u", "%x", "%A",
    "%W", "%Z", "%.", "%B", "[ab]", "[^a]", "[a-c]", "[%a-]", "[]]", "[^]a]", "[%]]", "[a-%z]",
    "[^%s1-9]", "(", "(", ")", ")", "()", "(a*)", "(.-)", "%1", "%2", "%0", "*", "*", "+", "-",
    "-", "?", "^", "$", "%b()", "%bab", "%b", "%f[%w]", "%f[%z]", "%f[^a]", "%f", "%", "[", "]",
    "[^", "\0", "é", "[a\0b]", "[é]", "%é",
];
#[rustfmt::skip]
const BYTES: &[&str] = &[
    "a", "a", "a", "b", "b", "c", "(", ")", " ", "1", "\0", "é", "x", "]", "-", "^", "$", "%", "A",
    "\n",
];
const REPLACEMENTS: &[&str] = &["a", "-", "%", "%%", "%0", "%1", "%2", "%9", "%x", "\0", "é"];

fn text(pieces: &'static [&'static str], most: usize) -> impl Strategy<Value = String> {
    prop::collection::vec(select(pieces), 0..most).prop_map(|pieces| pieces.concat())
}

/// Calls all functions that match with a subject, a pattern, a replacement and a number, and tells
/// everything that they return or raise.
const MATCHING: &str = "local s, p, r, i = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4])
    local seen = {}
    local function add(...)
      for n = 1, select('#', ...) do seen[#seen + 1] = tostring((select(n, ...))) end
      seen[#seen + 1] = ';'
    end
    local function all(f, ...)
      local given = {...}
      add(pcall(f, ...))
      add(pcall(function() return f(unpack(given)) end))
    end
    all(string.find, s, p)
    all(string.find, s, p, i)
    all(string.find, s, p, i, true)
    all(string.match, s, p)
    all(string.match, s, p, i)
    all(string.gsub, s, p, r)
    all(string.gsub, s, p, r, i)
    all(string.gsub, s, p, i)
    all(string.gsub, s, p, {a = 'A', b = false, x = 7, ['1'] = {}, [1] = 'one', [''] = '-'})
    all(string.gsub, s, p, function(a, b, c)
      add(a, b, c)
      if a == 'a' then return nil elseif b then return b end
      return #seen
    end)
    add(pcall(function()
      for a, b, c in string.gmatch(s, p) do add(a, b, c) end
    end))
    return seen";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn matches_are_those_of_lua(
        subject in text(BYTES, 12),
        pattern in text(PIECES, 7),
        replacement in text(REPLACEMENTS, 4),
        number in -5i32..9,
    ) {
        let words = ["EVAL", MATCHING, "0", &subject, &pattern, &replacement, &number.to_string()];
        let expected = call(&mut released(), &words);
        prop_assert_eq!(call(&mut Fixture::default(), &words), expected);
    }
}

#[test]
fn what_is_counted_does_what_lua_does() {
    let long =
        "local s = string.rep('aB\\0é', 999) local t = {} for i = 1, 999 do t[i] = 999 - i end ";
    for script in [
        "return {#s:rep(3), #s:rep(0), #s:rep(-1), #('x'):rep(1e5), ('ab'):rep(2.9)}",
        "return {s:upper(), s:lower(), s:reverse(), s:sub(-500), s:sub(5, 900), s:sub(9, 2)}",
        "return {s:byte(1, -1)}",
        "return {string.char(s:byte(1, 3000))}",
        "return {string.format('%s%q%5.2s|%d', s, s, s, 7), ('%q'):format('a\\n\"\\0')}",
        "return string.format('%d', s)",
        "return string.format({}, s)",
        "return {table.concat(t), table.concat(t, ', '), table.concat(t, s, 997)}",
        "return {table.concat(t, '-', 5, 3), table.concat(t, 1, 2, 3), table.concat({}, 'x')}",
        "return table.concat(t, ',', 998, 1001)",
        "t[5] = {} return table.concat(t)",
        "t[5] = false return table.concat(t)",
        "return table.concat(t, {})",
        "return table.concat(7, {})",
        "return table.concat(t, '', 'x')",
        "return table.concat(t, '', 1, 'x')",
        "return table.concat(t, '', 1, nil)",
        "return table.concat(string)",
        "table.sort(t) return t",
        "table.sort(t, function(a, b) return a % 10 > b % 10 end) return t",
        "table.sort(t, function(a, b) return true end) return t",
        "t[5] = 'x' table.sort(t) return t",
        "table.sort(7)",
        "for i = 1, 999 do t[i] = s:sub(i * 7 % 64, i * 7 % 64 + i % 9) end table.sort(t) return t",
        "for i = 1, 999 do t[i] = i * 7919 % 1000 / 8 end table.sort(t, nil) return {unpack(t)}",
        "t[5] = 1/0 t[7] = -1/0 table.sort(t) return {tostring(t[1]), t[2], tostring(t[999])}",
        "for i = 1, 999 do t[i] = 'x' .. i end t[99] = 7 table.sort(t) return t",
        "for i = 1, 999 do t[i] = {i * 7 % 999} end
           local m = {__lt = function(a, b) return a[1] < b[1] end}
           for i = 1, 999 do setmetatable(t[i], m) end
           table.sort(t) for i = 1, 999 do t[i] = t[i][1] end return t",
        "table.sort(t, 7)",
        "table.insert(t, 1, 'a') table.insert(t, 1500, 'b') table.insert(t, 'c') return t",
        "table.insert(t, -5, 'a') return {#t, t[-5], t[0], t[1]}",
        "table.insert(t, 'x', 'a')",
        "table.insert(t, 1, 2, 3)",
        "return {table.remove(t, 1), table.remove(t), table.remove(t, 5000), #t, t}",
        "return {table.remove(t, 0), table.remove(t, -1), #t}",
        "table.remove(t, 'x')",
        "return {table.maxn(t), table.maxn({}), table.maxn({[2000.5] = 1, [-1] = 2, a = 3})}",
        "return table.maxn({[2000.5] = 1}) == 2000.5",
        "return table.maxn()",
        "local n = 0 table.foreachi(t, function(i, v) n = n + i * v end) return n",
        "return table.foreachi(t, function(i, v) if i == 7 then return v end end)",
        "return table.foreachi(t)",
        "return table.foreach(t, function(i, v) if i == 7 then return v end end)",
        "return {unpack(t)}",
        "return {unpack(t, 990, 1003)}",
        "return unpack(7)",
        "return loadstring('return ' .. ('1 + '):rep(99) .. '1')()",
        "return {loadstring('return +')}",
        "return loadstring({})",
        "return {tonumber(('1'):rep(99)), tonumber('ff', 16), tonumber('z'), tonumber(' 7 ')}",
        "return tonumber()",
        "return string.find('a', 'a', {})",
        "return string.find('a', {}, {})",
        "return string.find(nil, {}, {})",
        "return string.find('a', 'a', 1e300)",
        "return string.find(121, 2)",
        "return string.match('a')",
        "return string.match('a', 'a', 'x')",
        "return string.gmatch('a')",
        "return string.gmatch('a', {})",
        "return {string.gfind('ab', '.')()}",
        "return {string.gmatch(12, 2)()}",
        "return string.gsub('a', 'a')",
        "return string.gsub('a', 'a', nil, 'x')",
        "return string.gsub('a', 'a', true)",
        "return string.gsub('a', {}, true)",
        "return {string.gsub('aaa', 'a', 'b', 2^32 + 1)}",
        "return {string.gsub(('a'):rep(999), '^a', 'b')}",
        "return {string.gsub('a', 'a', function() error({err='E mine'}) end)}",
        "return {string.gsub(s, '(B)(%z)', '%2%1')}",
        "return {string.gsub(s, '.+', '%0%0')}",
        "return {string.find('a', ('(a?)'):rep(32))}",
        "return string.find('a', ('(a?)'):rep(33))",
        "return string.find('a', ('()'):rep(33))",
        "return string.find(('a'):rep(1000), ('a?'):rep(1000))",
        "return string.find(('a'):rep(1000), ('a?'):rep(1001))",
        "return {pcall(string.rep)}",
        "return {pcall(string.reverse)}",
        "return {pcall(string.sub, 'a')}",
    ] {
        let script = &format!("{long}{script}");
        assert_eq!(eval_new(script), eval(&mut released(), script), "{script}");
    }
}

/// Each would take hours if it was not ended.
#[test]
fn hard_work_is_ended_at_the_same_steps_as_any() {
    for script in [
        "local s = string.rep('a', 100000) for i = 1, 100000 do string.find(s, '.-b') end",
        "local s = string.rep('a', 100000) while true do pcall(string.gsub, s, '.-b', '') end",
        "local t = {} while true do table.insert(t, -2e9, 1) end",
    ] {
        let reply = eval_new(script);
        assert!(reply.contains(ENDED), "{script}: {reply}");
    }
}

/// The script finds the hardest order for the built-in function: it sorts with one that decides
/// what the values are as late as it can. Then it has them sorted by what they are.
#[test]
fn no_order_takes_long_to_sort() {
    let script = "local n, solid, last, values, places = 1000, 0, 1, {}, {}
        for i = 1, n do values[i], places[i] = n, i end
        table.sort(places, function(a, b)
          if values[a] == n and values[b] == n and a ~= b then
            local one = a == last and a or b
            values[one], solid = solid, solid + 1
          end
          if values[a] == n then last = a elseif values[b] == n then last = b end
          return values[a] < values[b]
        end)
        local begin = {} for i = 1, n do begin[i] = values[i] end
        for round = 1, 150 do
          for i = 1, n do values[i] = begin[i] end
          table.sort(values)
        end
        for i = 2, n do assert(values[i - 1] <= values[i]) end return 'done'";
    let took = |mut fixture: Fixture| {
        let begin = Instant::now();
        assert_eq!(eval(&mut fixture, script), "\"done\"");
        begin.elapsed()
    };
    let (ours, lua_s) = (took(Fixture::default()), took(released()));
    assert!(ours < lua_s, "{ours:?} and {lua_s:?}");
}

/// Upper bound of the other work of the scripts below.
const FEW_STEPS: u64 = 300_000;

/// Runs a script that may make few steps; false if it would make more.
fn makes_few_steps(mut fixture: Fixture, script: &str) -> bool {
    let run =
        |it: &mut Fixture| call(it, &["EVAL_RO", script, "0"]).map_err(|error| error.to_string());
    fixture.within(FEW_STEPS, run).is_some_and(|reply| {
        assert_eq!(reply, Ok("\"done\"".to_owned()), "{script}");
        true
    })
}

/// Built-in functions charge no steps, which reveals when they are used.
#[test]
fn entries_of_the_released_level_call_lua_s_own_functions() {
    let prepare = "local s, t = string.rep('a', 1e4), {} for i = 1, 1000 do t[i] = i % 100 end ";
    for script in [
        "s:sub(1, 8000):find('.-b')",
        "s:sub(1, 4000):match('a*b')",
        "s:sub(1, 100):gsub('a*a*a*b', '')",
        "for _ in s:sub(1, 4000):gmatch('(%l*)%1b') do end",
        "('a'):rep(1000):find('[' .. ('b'):rep(4000) .. ']')",
        "for i = 1, 2000 do s:find('b', 1, true) end",
        "for i = 1, 2000 do s:upper() end",
        "for i = 1, 2000 do s:sub(2) end",
        "for i = 1, 2000 do s:byte(1, 1000) end",
        "for i = 1, 2000 do string.char(unpack(t)) end",
        "for i = 1, 2000 do pcall(string.format, '%q%d', s, 'x') end",
        "for i = 1, 2000 do string.format('%s', s .. i) end",
        "for i = 1, 2000 do string.rep('a', 1e4) end",
        "for i = 1, 1000 do table.concat(t) end",
        "for i = 1, 100 do table.sort(t) end",
        "for i = 1, 1000 do table.maxn(t) end",
        "for i = 1, 100 do table.foreachi(t, getmetatable) end",
        "for i = 1, 100 do table.foreach(t, getmetatable) end",
        "for i = 1, 1000 do table.insert(t, 1, 1) table.remove(t, 1) end",
        "for i = 1, 100 do loadstring(s) end",
        "for i = 1, 1000 do tonumber(s) end",
    ] {
        let script = &format!("{prepare}{script} return 'done'");
        assert!(makes_few_steps(released(), script), "{script}");
        assert!(!makes_few_steps(Fixture::default(), script), "{script}");
    }
}
