//! Tests of features of the current level, and that logs of the released level replay unchanged.

use bailiwick_authority::authority::NotServed;
use bailiwick_frame::{Encoder, Protocol};
use bailiwick_ids::Level;

use super::{call, eval, eval_new};
use crate::commands::redis::script::answers::{Answers, Listening, Question};
use crate::commands::testing::{Fixture, check, run, show};
use crate::commands::{CommandError, Published};

fn released() -> Fixture {
    Fixture {
        level: Level::V5,
        ..Fixture::default()
    }
}

#[test]
fn blocking_commands_answer_at_once() {
    for script in [
        "return redis.call('blpop', 'l', 0)",
        "return redis.call('brpop', 'l', 0)",
        "return redis.call('blmove', 'l', 'm', 'left', 'right', 0)",
        "return redis.call('brpoplpush', 'l', 'm', 0)",
        "return redis.call('bzpopmin', 'z', 0)",
        "return redis.call('bzpopmax', 'z', 0)",
    ] {
        assert_eq!(eval_new(script), "nil", "{script}");
        let refused = eval(&mut released(), script);
        assert!(refused.contains("not allowed"), "{script}: {refused}");
    }
    let script = "redis.call('rpush', 'l', 'a') return redis.call('blpop', 'l', 0)";
    assert_eq!(eval_new(script), "[\"l\" \"a\"]");
}

#[test]
fn a_newer_subcommand_is_unknown_in_entries_of_level_6() {
    let mut fixture = Fixture {
        level: Level::V6,
        ..Fixture::default()
    };
    let script = |name| format!("return redis.pcall('cluster', '{name}')");
    let unknown = eval(&mut fixture, &script("nothing"));
    assert_eq!(eval(&mut fixture, &script("upgrade")), unknown);
    assert_ne!(eval_new(&script("upgrade")), unknown);
}

#[test]
fn a_log_of_the_released_level_is_run_as_it_was() {
    let mut fixture = released();
    let time = "return redis.call('time')";
    for _ in 0..2 {
        let told = eval(&mut fixture, time);
        assert_eq!(told, "[\"1700000000\" \"123000\"]");
    }
    for (script, expected) in [
        ("return redis.call('memory', 'usage', 'k')", "not allowed"),
        ("return redis.call('info')", "not allowed"),
        ("return redis.call('wait', 1, 0)", "Unknown Redis"),
        ("return redis.call('PREFIX', 'SET')", "Unknown Redis"),
        ("return redis.acl_check_cmd('psync')", "Invalid command"),
        (
            "return redis.call('prefix', 'move', 'p', 'open')",
            "Wrong number",
        ),
        (
            "return redis.call('migrate', 'h', 1, 'k', 0, 1)",
            "DUMP here",
        ),
        ("return cjson.new()", "nil"),
        ("return getfenv()", "nonexistent global variable"),
        ("return string.dump", "nil"),
        ("#!lua flags=\nreturn 1", "Unexpected flag"),
    ] {
        let reply = eval(&mut fixture, script);
        let is_refused = reply.contains(expected) || reply.contains("a nil value");
        assert!(is_refused, "{script}: {reply}");
    }
    check(&mut fixture, &[("SADD s b 10 a 9", "4")]);
    let kept = run(&mut fixture, "SORT s BY nosort");
    let sort = "return redis.call('sort', 's', 'by', 'nosort')";
    assert_eq!(eval(&mut fixture, sort), kept);
    fixture.level = Level::CURRENT;
    assert_eq!(eval(&mut fixture, sort), "[\"10\" \"9\" \"a\" \"b\"]");
    assert_eq!(eval(&mut fixture, "#!lua flags=\nreturn 1"), "1");
}

#[test]
fn a_command_of_level_7_is_unknown_below_it() {
    let script = "return redis.call('hotkeys', 'get')";
    for (level, expected) in [
        (Level::V5, "Unknown Redis"),
        (Level::V6, "Unknown Redis"),
        (Level::V7, "not allowed"),
    ] {
        let refused = eval(
            &mut Fixture {
                level,
                ..Fixture::default()
            },
            script,
        );
        assert!(refused.contains(expected), "{refused}");
    }
}

#[test]
fn the_memory_of_a_key_follows_from_its_content() {
    let mut fixture = Fixture::default();
    let usage = "return redis.call('memory', 'usage', KEYS[1])";
    let mut used = |key: &str| {
        let reply = call(&mut fixture, &["EVAL", usage, "1", key]);
        reply.expect("a number").parse::<usize>().ok()
    };
    assert_eq!(used("none"), None);
    let mut fixture = Fixture::default();
    let fill = "for i = 1, 1000 do redis.call('rpush', 'grown', i) end
        local all = {} for i = 1, 1000 do all[i] = i end
        redis.call('rpush', 'whole', unpack(all))
        redis.call('set', 'text', string.rep('x', 5000))
        return {redis.call('memory', 'usage', 'grown'), redis.call('memory', 'usage', 'whole'),
          redis.call('memory', 'usage', 'text', 'samples', 0)}";
    let reply = eval(&mut fixture, fill);
    let numbers = reply.trim_matches(['[', ']']).split(' ');
    let numbers: Vec<usize> = numbers.map(|number| number.parse().unwrap()).collect();
    assert_eq!(numbers[0], numbers[1], "{reply}");
    assert!(numbers[0] > 8000 && numbers[2] > 5000, "{reply}");
}

/// Runs a script with these answers.
fn given(answers: &Answers, fixture: &mut Fixture, script: &str) -> Result<String, CommandError> {
    fixture.answers = Some(answers.clone());
    let outcome = call(fixture, &["EVAL", script, "0", "named"]);
    fixture.answers = None;
    outcome
}

#[test]
fn a_script_that_asks_is_undone_until_it_has_the_answer() {
    let script = "redis.call('incr', 'runs') return redis.call('info', 'server')";
    let mut fixture = Fixture::default();
    let asked = given(&Answers::default(), &mut fixture, script).unwrap_err();
    let CommandError::NotServed(not_served) = asked else {
        panic!("{asked}")
    };
    let NotServed::Asks { question } = *not_served else {
        panic!("{not_served:?}")
    };
    let question = Question::of_bytes(&question);
    let words = vec![&b"info"[..], b"server"];
    assert_eq!(
        question.read().expect("a question"),
        ((Protocol::Resp2, 0), words)
    );
    check(&mut fixture, &[("GET runs", "nil")]);

    let mut reply = Vec::new();
    Encoder::new(&mut reply, Protocol::Resp2).bulk(b"run_id:7");
    assert_eq!(show(&reply), "\"run_id:7\"");
    let answers = Answers::default().with_reply(question, reply);
    let outcome = given(&answers, &mut fixture, script);
    assert_eq!(outcome, Ok("\"run_id:7\"".to_owned()));
    check(&mut fixture, &[("GET runs", "\"1\"")]);
    let refused = eval(&mut fixture, script);
    assert!(
        refused.contains("answered by the client's node"),
        "{refused}"
    );
}

#[test]
fn a_message_tells_how_many_hear_it() {
    let news = vec![(Listening::Channel, b"news".as_slice().into(), 2)];
    let answers = Answers::of_listeners(news.clone(), false);
    let mut fixture = Fixture::default();
    let script = "return redis.call('publish', 'news', 'x') + redis.call('publish', 'other', 'y')";
    assert_eq!(given(&answers, &mut fixture, script), Ok("2".to_owned()));
    let sent = |channel: &str, payload: &str| Published {
        is_sharded: false,
        channel: channel.as_bytes().into(),
        payload: payload.as_bytes().into(),
    };
    let published = fixture.counters.published.take();
    assert_eq!(published, [sent("news", "x"), sent("other", "y")]);
    assert_eq!(eval(&mut fixture, script), "0", "nobody has said anything");
    // Partial answers still cover the names in the request.
    let answers = Answers::of_listeners(news, true);
    let named = "return redis.call('publish', ARGV[1], 'x')";
    assert_eq!(given(&answers, &mut fixture, named), Ok("0".to_owned()));
    assert!(given(&answers, &mut fixture, script).is_err());
}

#[test]
fn the_functions_of_lua_s_that_reach_behind_the_globals_are_there_and_harmless() {
    for (script, expected) in [
        ("setfenv(1, {x=5}) return x", "5"),
        (
            "local f = function() return y end setfenv(f, {y=6}) return f()",
            "6",
        ),
        ("return getfenv() == _G", "1"),
        ("return getfenv(redis.call) == _G", "1"),
        ("return getfenv(setmetatable) == _G", "1"),
        ("return getfenv(0) == _G", "1"),
        (
            "return type(string.dump(function() return 1 end))",
            "\"string\"",
        ),
        ("return type(newproxy())", "\"userdata\""),
        (
            "local p = newproxy(true) getmetatable(p).__len = function() return 7 end return #p",
            "7",
        ),
        (
            "local p = newproxy(true) getmetatable(p).__index = {a=8} return newproxy(p).a",
            "8",
        ),
        ("return {pcall(error, newproxy())}", "[nil nil]"),
        ("return pcall(error, newproxy(true)) == false", "1"),
        (
            "return {pcall(newproxy, 5)}",
            "[nil \"bad argument #1 to \\'newproxy\\' (boolean or proxy expected)\"]",
        ),
    ] {
        let reply = eval_new(script);
        assert_eq!(reply, expected, "{script}");
    }
    for (script, expected) in [
        ("setfenv(0, {})", "cannot change environment"),
        ("setfenv(loadstring, {})", "cannot change environment"),
        ("setfenv(redis.call, {})", "cannot change environment"),
        (
            "for level = 2, 9 do setfenv(level, {}) end",
            "cannot change environment",
        ),
        ("string.dump(loadstring)", "unable to dump given function"),
        ("error(newproxy())", "ERR userdata"),
    ] {
        let reply = eval_new(script);
        assert!(reply.contains(expected), "{script}: {reply}");
    }
    let mut fixture = Fixture::default();
    let script = "local x = ARGV x = nil setfenv(1, {}) return 1";
    assert_eq!(eval(&mut fixture, script), "1");
    assert_eq!(
        eval(&mut fixture, script),
        "1",
        "the next run has its globals"
    );
    // A finalizer would run when no script does.
    let script = "local p = newproxy(true)
        getmetatable(p).__gc = function() redis.call('set', 'a', 1) end
        p = nil for i = 1, 100000 do local t = {i} end return getmetatable('')";
    for _ in 0..20 {
        assert_eq!(eval(&mut fixture, script), "nil");
    }
    check(&mut fixture, &[("EXISTS a", "0")]);
}

#[test]
fn each_cjson_has_settings_of_its_own() {
    let script = "local a, b = cjson.new(), cjson.new()
        a.encode_number_precision(3) b.encode_number_precision(5)
        return {a.encode(math.pi), b.encode(math.pi), cjson.encode(math.pi), type(a.new)}";
    let expected = "[\"3.14\" \"3.1416\" \"3.1415926535898\" \"function\"]";
    assert_eq!(eval_new(script), expected);
}

#[test]
fn force_is_a_word_too_many_in_a_log_of_level_6() {
    let script = "return redis.call('replicaof', 'no', 'one', 'force')";
    for (level, expected) in [(Level::V6, "Wrong number"), (Level::V7, "not allowed")] {
        let mut fixture = Fixture {
            level,
            ..Fixture::default()
        };
        let reply = eval(&mut fixture, script);
        assert!(reply.contains(expected), "{reply}");
    }
}
