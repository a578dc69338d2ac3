//! Tests of the names that scripts for Redis 8, Valkey and Upstash use, which come with level 7.

use bailiwick_ids::Level;

use super::{call, eval, eval_new};
use crate::commands::testing::{Fixture, run};

fn level_6() -> Fixture {
    Fixture {
        level: Level::V6,
        ..Fixture::default()
    }
}

#[test]
fn each_level_sees_its_own_names_on_one_thread() {
    for (script, now, before) in [
        ("return server.call('ping')", "+PONG", "variable 'server'"),
        ("return server == redis", "1", "variable 'server'"),
        ("return redis.SERVER_NAME", "\"bailiwick\"", "nil"),
        ("return redis.VALKEY_VERSION_NUM", "589824", "nil"),
        ("return type(os.clock())", "\"number\"", "variable 'os'"),
        (
            "return type(cjson.new().decode_array_with_array_mt)",
            "\"function\"",
            "nil",
        ),
        (
            "return cjson.encode(setmetatable({}, {__is_cjson_array = true}))",
            "\"[]\"",
            "{}",
        ),
        (
            "#!lua flags=allow-key-locking\nreturn redis.call('incr', 'n')",
            "1",
            "Unexpected flag",
        ),
    ] {
        assert_eq!(eval_new(script), now, "{script}");
        let reply = eval(&mut level_6(), script);
        assert!(reply.contains(before), "{script}: {reply}");
    }
}

#[test]
fn a_library_may_say_server_and_allow_key_locking() {
    for library in [
        "#!lua name=a\nserver.register_function('f', function() return server.call('ping') end)",
        "#!lua name=a\nredis.register_function{function_name = 'f', flags = {'allow-key-locking'},
            callback = function() return redis.call('ping') end}",
    ] {
        let (mut fixture, load) = (Fixture::default(), ["FUNCTION", "LOAD", library]);
        assert_eq!(call(&mut fixture, &load), Ok("\"a\"".to_owned()));
        assert_eq!(run(&mut fixture, "FCALL f 0"), "+PONG");
        assert!(call(&mut level_6(), &load).is_err());
    }
}

#[test]
fn the_clock_runs_with_the_steps_of_a_script() {
    let script = "local start, rounds = os.clock(), 0
        while os.clock() - start < 0.001 do rounds = rounds + 1 end
        return {start * 1e9, rounds}";
    let first = eval_new(script);
    assert!(first.starts_with("[0 1"), "{first}");
    assert_eq!(eval_new(script), first);
    assert!(eval_new("os.clock = nil").contains("readonly"));
    assert!(eval_new("return os.time()").contains("a nil value"));
}

#[test]
fn empty_arrays_survive_json_in_the_script_that_asks_for_it() {
    let mut fixture = Fixture::default();
    let asks = "cjson.decode_array_with_array_mt(true)";
    let round_trip = "return cjson.encode(cjson.decode('[[],{}]'))";
    let reply = eval(&mut fixture, &format!("{asks} {round_trip}"));
    assert_eq!(reply, "\"[[],{}]\"");
    assert_eq!(eval(&mut fixture, round_trip), "\"[{},{}]\"");
    let change = "getmetatable(cjson.decode('[]')).__is_cjson_array = false";
    assert!(eval(&mut fixture, &format!("{asks} {change}")).contains("readonly"));
}

#[test]
fn reads_of_streams_that_ask_to_wait_answer_at_once() {
    let read = "return redis.call('xread', 'block', 0, 'streams', 's', '$')";
    let take =
        "return redis.call('xreadgroup', 'group', 'g', 'c', 'block', 0, 'streams', 's', '>')";
    let mut fixture = Fixture::default();
    run(&mut fixture, "XADD s 1-1 a b");
    run(&mut fixture, "XGROUP CREATE s g 0");
    assert_eq!(eval(&mut fixture, read), "nil");
    assert!(eval(&mut fixture, take).contains("1-1"));
    assert_eq!(eval(&mut fixture, take), "nil");
    assert!(fixture.waiters.is_empty());
    for script in [read, take] {
        assert!(eval(&mut level_6(), script).contains("not allowed with BLOCK"));
    }
}
