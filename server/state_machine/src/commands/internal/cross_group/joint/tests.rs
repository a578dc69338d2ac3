use bailiwick_authority::policy::PolicyChange;
use bailiwick_authority::transactions::TransactionId;
use bailiwick_frame::ReplyRef;

use super::*;
use crate::commands::lookup_logged;
use crate::commands::testing::{Fixture, check, execute, run, run_raw, with_args};

fn filled() -> Fixture {
    let mut fixture = Fixture::default();
    for line in [
        "SET text 1",
        "SET old 1 PX 1",
        "RPUSH list a b c",
        "SADD set a b c d e f",
        "XADD stream 1 f v",
    ] {
        run(&mut fixture, line);
    }
    fixture.now_ms += 2;
    fixture
}

fn set_rule(fixture: &mut Fixture, prefix: &str, options: &str) {
    let words = Vec::from_iter(options.split(' ').map(str::as_bytes));
    let rule = PolicyChange::parse(&words, &|_| true).unwrap();
    let policies = fixture.authority.policies().with(prefix.as_bytes(), &rule);
    fixture.authority.set_policies(policies.unwrap());
}

/// Loads a script, and returns the request that runs it.
fn loaded(fixture: &mut Fixture, script: &str) -> String {
    let text = format!("\"local r = redis.call {script}\"");
    run(fixture, &format!("SCRIPT LOAD {text}"));
    format!("EVAL {text} 0")
}

fn run_jointly(fixture: &Fixture, lines: &[&str], counters: &Counters) -> Option<JointResult> {
    let mut steps = JointSteps {
        protocol: fixture.protocol,
        requests: RequestBuf::default(),
        steps: Vec::new(),
        needs_items: true,
        itemizes_calls: false,
        lists_reads: false,
    };
    for line in lines {
        let index = with_args(line, |args| steps.requests.push(args.iter()));
        steps.steps.push(JointStep {
            command: lookup_logged(steps.requests.get(index)).unwrap(),
            database: 0,
            has_successor: false,
            ends_item: Some(TransactionId::default()),
            answers: None,
        });
    }
    let shard = WaitingShard {
        view: GroupView {
            keyspace: &fixture.keyspace,
            authority: &fixture.authority,
            scripts: &fixture.scripts,
            now_ms: fixture.now_ms,
        },
        level: Level::CURRENT,
        waiters: &fixture.waiters,
        clock: AccessClock::default(),
    };
    steps.run(&[shard], &ScriptInput::NONE, counters)
}

/// Runs the lines jointly, applies their calls, and returns the replies.
fn commit(fixture: &mut Fixture, lines: &[&str]) -> Vec<Vec<u8>> {
    let result = run_jointly(fixture, lines, &Counters::default()).unwrap();
    let (args, mut reply) = (result.shares[0].request.get(0), Vec::new());
    let out = &mut Encoder::new(&mut reply, Protocol::Resp2);
    execute(fixture, &lookup_logged(args).unwrap(), args, out).unwrap();
    assert_eq!(ReplyRef::integer(&reply), Some(result.shares[0].digest));
    result.replies().map(<[u8]>::to_vec).collect()
}

#[test]
fn steps_and_their_calls_do_what_the_commands_do() {
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let [joint, reference] = &mut [filled(), filled()];
        (joint.protocol, reference.protocol) = (protocol, protocol);
        let scripts = [
            "return {r('incr', 'text'), r('get', 'old'), r('append', 'old', 'x'), r('pttl', 'old')}",
            "r('rpush', 'list', 'd') r('incr', 'list')",
            "return {r('lmove', 'list', 'other', 'left', 'left'), r('rename', 'other', 'new')}",
            "r('move', 'text', 3) r('select', 3) return {r('pexpire', 'text', 50), r('pttl', 'text')}",
            "redis.setresp(3) return {r('xadd', 'stream', '*', 'f', 1), r('hgetall', 'none')}",
        ];
        let mut lines = Vec::from(scripts.map(|it| loaded(joint, it)));
        lines.extend(["LPOP new", "INCR list", "MGET text old"].map(String::from));
        let replies = commit(joint, &Vec::from_iter(lines.iter().map(String::as_str)));
        for (line, reply) in lines.iter().zip(replies) {
            assert_eq!(reply, run_raw(reference, line), "{line}");
        }
        for database in [0, 3] {
            (joint.database, reference.database) = (database, database);
            for key in ["text", "old", "list", "new", "other", "stream"] {
                for line in [format!("DUMP {key}"), format!("PTTL {key}")] {
                    assert_eq!(run_raw(joint, &line), run_raw(reference, &line), "{line}");
                }
            }
        }
    }
}

#[test]
fn random_choices_are_those_of_the_run_and_time_keeps_increasing() {
    let fixture = &mut filled();
    let pop = loaded(fixture, "r('set', 'popped', r('spop', 'set'))");
    let is_member = loaded(fixture, "return r('sismember', 'set', r('get', 'popped'))");
    let time = loaded(fixture, "local t = r('time') return t[1] * 1e6 + t[2]");
    let mut last_us = 0;
    for _ in 0..5 {
        let now_us = ReplyRef::integer(&commit(fixture, &[&pop, &time])[1]).unwrap();
        assert!(now_us > std::mem::replace(&mut last_us, now_us));
        check(fixture, &[(&is_member, "0")]);
    }
    check(fixture, &[("SCARD set", "1")]);
}

#[test]
fn reads_are_counted_and_logged_only_for_their_events() {
    let fixture = &mut filled();
    let read = loaded(
        fixture,
        "r('get', 'text') r('llen', 'list') r('get', 'none')",
    );
    for (has_events, misses, logged) in [(false, 1, 0), (true, 0, 1)] {
        let counters = Counters::default();
        if has_events {
            counters.key_changes.switch_on();
        }
        let result = run_jointly(fixture, &[&read], &counters).unwrap();
        assert_eq!((counters.hits.get(), counters.misses.get()), (2, misses));
        assert_eq!(result.shares[0].keys.len(), logged);
    }
}

#[test]
fn keys_with_rules_are_written_jointly() {
    let fixture = &mut filled();
    set_rule(fixture, "eu:", "WITHIN eu");
    set_rule(fixture, "small:", "MAXMEMORY 1kb MAXOPS 5");
    let script = "return r('incr', 'eu:a') + r('setrange', 'small:a', 3e6, 'x')";
    let script = loaded(fixture, script);
    assert_eq!(commit(fixture, &[&script]), [b":3000002\r\n"]);
    check(
        fixture,
        &[("INCR eu:a", "2"), ("STRLEN small:a", "3000001")],
    );
}

#[test]
fn other_steps_are_left_to_two_phase_commit() {
    let fixture = &mut filled();
    set_rule(fixture, "fed:", "FEED log");
    set_rule(fixture, "small:", "MAXMEMORY 1kb");
    let scripts = [
        "r('set', 'text', 2) while true do end",
        "return r('keys', '*')",
        "return r('sort', 'list', 'by', 'weight:*')",
        "return r('setrange', 'text', 1e8, 'x')",
        "return r('xlen', 'log')",
        "return r('setrange', 'small:a', 5e6, 'x')",
        "local v = string.rep('x', 1e5) for i = 1, 50 do r('set', 'small:' .. i, v) end",
        "local v = string.rep('x', 1e5) for i = 1, 100 do r('set', 'text', v) end",
        "redis.log(redis.LOG_WARNING, 'only once')",
    ];
    let mut lines = Vec::from(scripts.map(|it| loaded(fixture, it)));
    lines.push("EVAL \"return 'not stored yet'\" 0".to_owned());
    lines.push("FUNCTION LIST".to_owned());
    for line in &lines {
        let result = run_jointly(fixture, &["INCR text", line], &Counters::default());
        assert!(result.is_none(), "{line}");
    }
    check(fixture, &[("INCR text", "2")]);
}
