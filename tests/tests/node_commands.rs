//! Node commands, asked of a real process: those that concern connections, time, the disk or the
//! process itself, which no unit test has.

use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::thread;
use std::time::{Duration, Instant};

use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{Launch, start, wait_until};

const DEBUG: &[&str] = &["--enable-debug-command", "yes"];

#[test]
fn a_client_knows_itself_and_is_listed() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    let id = client.call("CLIENT ID")[1..].to_owned();
    assert_eq!(client.call("CLIENT GETNAME"), "$-1");
    assert_eq!(client.call("CLIENT SETNAME me"), "+OK");
    assert_eq!(client.call("CLIENT SETINFO LIB-NAME lib"), "+OK");
    assert_eq!(client.call("CLIENT SETINFO lib-ver 1.2"), "+OK");
    let expected = "-ERR lib-ver cannot contain spaces, newlines or special characters.";
    assert_eq!(client.call("CLIENT SETINFO lib-ver \"1 2\""), expected);
    assert_eq!(client.call("CLIENT GETNAME"), "$2|me");
    client.call("SELECT 3");
    let info = client.call("CLIENT INFO");
    for part in [
        "id=",
        " name=me ",
        " db=3 ",
        " flags=N ",
        // The request itself.
        " multi=-1 watch=0 qbuf=26 ",
        " cmd=client|info ",
        " lib-name=lib ",
    ] {
        assert!(info.contains(part), "{part} in {info}");
    }
    let mut other = node.lines();
    other.call("GET k");
    let list = other.call("CLIENT LIST");
    assert!(
        list.contains(&format!("id={id} ")) && list.contains(" cmd=client|list "),
        "{list}"
    );
    let one = other.call(&format!("CLIENT LIST ID {id} 999999"));
    assert!(
        one.contains(" name=me ") && !one.contains("cmd=client|list"),
        "{one}"
    );
    assert_eq!(other.call("CLIENT LIST TYPE pubsub"), "$0");
}

#[test]
fn clients_are_listed_and_killed_by_valkeys_filters() {
    let node = start(&[]).unwrap();
    let (mut worker, mut admin) = (node.lines(), node.lines());
    for line in [
        "CLIENT SETNAME w",
        "CLIENT SETINFO lib-name py",
        "SELECT 2",
        "CLIENT NO-TOUCH ON",
    ] {
        assert_eq!(worker.call(line), "+OK");
    }
    assert_eq!(admin.call("CLIENT SETNAME a"), "+OK");
    for (filters, expected) in [
        ("NAME w", "w"),
        ("NOT-NAME w IP 127.0.0.1", "a"),
        ("DB 2 LIB-NAME py FLAGS T", "w"),
        ("DB 2 NOT-FLAGS T", ""),
        ("USER default NOT-ID 99998 99999 TYPE normal", "wa"),
        ("SKIPME yes", "w"),
        ("IDLE 999", ""),
    ] {
        let list = admin.call(&format!("CLIENT LIST {filters}"));
        let is_listed = |name: &char| list.contains(&format!(" name={name} "));
        assert_eq!(
            "wa".chars().filter(is_listed).collect::<String>(),
            expected,
            "{filters}"
        );
    }
    assert!(admin.call("CLIENT LIST NAME w").contains(" tot-cmds=4"));
    assert_eq!(admin.call("CLIENT KILL NOT-MAXAGE 1"), "-ERR syntax error");
    assert_eq!(admin.call("CLIENT KILL LIB-NAME py"), ":1");
    assert_eq!(worker.read_to_end(), "");
}

#[test]
fn the_last_command_of_a_client_is_listed_however_it_ran() {
    let node = start(&[]).unwrap();
    let (mut client, mut admin) = (node.lines(), node.lines());
    for (line, shown) in [
        ("WATCH a b a", " watch=2 "),
        ("WATCH b c", " watch=3 "),
        ("MULTI", " cmd=multi "),
        ("SET k v", " cmd=set "),
        ("EXEC", " cmd=exec "),
        ("SAVE", " cmd=save "),
    ] {
        client.call(line);
        let list = admin.call("CLIENT LIST SKIPME yes");
        assert!(list.contains(shown), "{line}: {list}");
    }
}

#[test]
fn touch_is_an_access_even_under_no_touch() {
    let node = start(&["--maxmemory-policy", "allkeys-lfu", "--lfu-log-factor", "0"]).unwrap();
    let mut client = node.lines();
    client.call("SET k v");
    client.call("CLIENT NO-TOUCH ON");
    let mut frequency_after = |line| {
        (0..20).for_each(|_| drop(client.call(line)));
        client.call("OBJECT FREQ k")[1..].parse::<u32>().unwrap()
    };
    assert!(frequency_after("GET k") < 10);
    assert!(frequency_after("TOUCH k") > 20);
}

#[test]
fn keys_are_counted_by_size_when_asked_and_in_the_background() {
    let node = start(DEBUG).unwrap();
    let mut client = node.lines();
    for line in [
        "SET e \"\"",
        "SETRANGE s 2047 x",
        "RPUSH l 1 2 3",
        "SELECT 1",
    ] {
        client.call(line);
    }
    assert_eq!(client.info("all", "db0_distrib_strings_sizes"), "0=1,2K=1");
    client.call("DEBUG POPULATE 3000 key 20");
    assert_eq!(client.info("keysizes", "db0_distrib_lists_items"), "2=1");
    assert_eq!(
        client.info("keysizes", "db1_distrib_strings_sizes"),
        "16=3000"
    );
    let is_counted = || {
        client
            .call("INFO all")
            .contains("db1_distrib_strings_sizes:16=3000")
    };
    wait_until("the keys are counted", is_counted).unwrap();
}

#[test]
fn info_tells_of_a_pause_and_of_slow_commands() {
    let node = start(&["--slowlog-log-slower-than", "0"]).unwrap();
    let mut client = node.lines();
    assert_eq!(client.info("clients", "paused_actions"), "none");
    client.call("CLIENT PAUSE 99999 WRITE");
    assert_eq!(client.info("clients", "paused_actions"), "write");
    assert_ne!(client.info("stats", "slowlog_commands_count"), "0");
    client.call("CONFIG SET slowlog-log-slower-than -1");
    client.call("CONFIG RESETSTAT");
    assert_eq!(client.info("stats", "slowlog_commands_count"), "0");
}

#[test]
fn replies_are_left_out_as_told() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    client.send("CLIENT REPLY SKIP\nPING skipped\nPING shown");
    assert_eq!(client.read(), "$5|shown");
    client.send("CLIENT REPLY SKIP\nCLIENT REPLY SKIP\nPING skipped\nPING shown");
    assert_eq!(client.read(), "$5|shown");
    client.send(
        "CLIENT REPLY OFF\nSET k v\nGET k\nNOSUCH\nCLIENT REPLY SKIP\nCLIENT REPLY ON\nGET k",
    );
    assert_eq!(client.read(), "+OK");
    assert_eq!(client.read(), "$1|v");
    client.send("CLIENT REPLY SKIP\nSET k w\nGET k");
    assert_eq!(client.read(), "$1|w");
    client.send("CLIENT REPLY SKIP\nSAVE\nPING");
    assert_eq!(client.read(), "+PONG");
    client.send("CLIENT REPLY OFF\nRESET\nPING");
    assert_eq!(client.read(), "+RESET");
    assert_eq!(client.read(), "+PONG");
}

#[test]
fn clients_are_killed_by_what_is_known_of_them() {
    let node = start(&[]).unwrap();
    let (mut client, mut other, mut third) = (node.lines(), node.lines(), node.lines());
    let other_id = other.call("CLIENT ID")[1..].to_owned();
    third.call("PING");
    // The node may not have noticed yet that the connection which has waited for its start is closed.
    let has_three = || client.info("clients", "connected_clients") == "3";
    wait_until("three clients", has_three).unwrap();
    assert_eq!(
        client.call(&format!("CLIENT KILL ID {other_id} TYPE normal")),
        ":1"
    );
    assert_eq!(other.read_to_end(), "");
    assert_eq!(client.call(&format!("CLIENT KILL ID {other_id}")), ":0");
    assert_eq!(client.call("CLIENT KILL USER default"), ":1");
    assert_eq!(third.read_to_end(), "");
    let info = client.call("CLIENT INFO");
    let address = info
        .split(' ')
        .find_map(|field| field.strip_prefix("addr="))
        .unwrap();
    // Whoever kills itself gets the reply first.
    client.send(&format!("CLIENT KILL {address}\nPING"));
    assert_eq!(client.read_to_end(), "+OK\r\n");
}

#[test]
fn a_client_that_kills_itself_in_a_transaction_gets_the_transactions_reply() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    let id = client.call("CLIENT ID")[1..].to_owned();
    client.send(&format!(
        "MULTI\nSET k v\nCLIENT KILL ID {id} SKIPME no\nGET k\nEXEC\nPING"
    ));
    let replies = client.read_to_end();
    assert!(
        replies.ends_with("*3\r\n+OK\r\n:1\r\n$1\r\nv\r\n"),
        "{replies:?}"
    );
}

#[test]
fn a_pause_of_writes_holds_writes_only() {
    let node = start(&[]).unwrap();
    let (mut client, mut writer) = (node.lines(), node.lines());
    assert_eq!(client.call("CLIENT PAUSE 100000 WRITE"), "+OK");
    writer.send("GET k\nSET k v\nGET k");
    assert_eq!(writer.read(), "$-1");
    while client.info("clients", "blocked_clients") == "0" {
        thread::yield_now();
    }
    assert_eq!(client.call("GET k"), "$-1");
    assert!(client.call("SCRIPT LOAD \"return 1\"").starts_with("$40|"));
    assert_eq!(client.call("CLIENT UNPAUSE"), "+OK");
    assert_eq!(writer.read(), "+OK");
    assert_eq!(writer.read(), "$1|v");
}

#[test]
fn a_pause_ends_by_itself() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    let started = Instant::now();
    assert_eq!(client.call("CLIENT PAUSE 50 ALL"), "+OK");
    assert_eq!(client.call("PING"), "+PONG");
    assert!(started.elapsed() >= Duration::from_millis(50));
}

#[test]
fn monitors_see_what_runs_but_no_password() {
    let node = start(&[]).unwrap();
    let (mut monitor, mut client) = (node.lines(), node.lines());
    assert_eq!(monitor.call("MONITOR"), "+OK");
    client.send("AUTH user secret\nHELLO 2 AUTH default secret\nCONFIG GET port\nSELECT 2");
    client.send("MULTI\nSET k \"a\\x01\"\nEXEC\nPING end");
    let mut seen = Vec::new();
    while seen
        .last()
        .is_none_or(|last: &String| !last.contains("\"end\""))
    {
        let line = monitor.read();
        let (_, request) = line
            .split_once("] ")
            .expect("time, database and address come first");
        seen.push(request.to_owned());
    }
    let expected = [
        r#""AUTH" "(redacted)" "(redacted)""#,
        r#""HELLO" "2" "AUTH" "(redacted)" "(redacted)""#,
        r#""SELECT" "2""#,
        r#""MULTI""#,
        r#""SET" "k" "a\x01""#,
        r#""EXEC""#,
        r#""PING" "end""#,
    ];
    assert_eq!(seen, expected);
}

#[test]
fn monitors_see_what_scripts_call() {
    let node = start(&[]).unwrap();
    let (mut monitor, mut client) = (node.lines(), node.lines());
    let script = "redis.call('SELECT', 3) redis.call('SET', KEYS[1], 1) redis.pcall('NOSUCH')";
    let reading = "return redis.call('GET', KEYS[1])";
    assert_eq!(client.call(&format!("EVAL \"{script}\" 1 before")), "$-1");
    assert_eq!(monitor.call("MONITOR"), "+OK");
    client.send(&format!("EVAL \"{script}\" 1 k"));
    client.send(&format!("MULTI\nEVAL \"{reading}\" 1 k\nEXEC"));
    client.send(&format!("EVAL_RO \"{reading}\" 1 k\nPING end"));
    let mut seen = Vec::new();
    while seen
        .last()
        .is_none_or(|last: &String| !last.contains("\"end\""))
    {
        let line = monitor.read();
        let (place, request) = line.split_once("] ").expect("a place comes first");
        let (_, place) = place.split_once('[').expect("behind the time");
        if place.ends_with("lua") {
            seen.push(format!("{place} {request}"));
        } else {
            seen.push(request.split(' ').next().unwrap_or_default().to_owned());
        }
        if request == "\"PING\" \"end\"" {
            seen.push(request.to_owned());
        }
    }
    let expected = [
        r#""EVAL""#,
        r#"0 lua "SELECT" "3""#,
        r#"3 lua "SET" "k" "1""#,
        r#""MULTI""#,
        r#""EVAL""#,
        r#""EXEC""#,
        r#"0 lua "GET" "k""#,
        r#""EVAL_RO""#,
        r#"0 lua "GET" "k""#,
        r#""PING""#,
        r#""PING" "end""#,
    ];
    assert_eq!(seen, expected);
}

#[test]
fn what_scripts_call_is_counted_and_an_error_once() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    let counts = |client: &mut Lines, command: &str| {
        let line = client.info("commandstats", &format!("cmdstat_{command}"));
        let count = |name: &str| {
            let (_, rest) = line.split_once(name)?;
            rest.split(',').next()?.parse::<u64>().ok()
        };
        ["calls=", ",rejected_calls=", ",failed_calls="].map(count)
    };
    client.call("SET text x");
    client.call("EVAL \"redis.call('LPUSH', 'list', 1) redis.pcall('LPUSH', 'text', 1)\" 0");
    client.call("EVAL \"return redis.call('LPUSH', 'text', 1)\" 0");
    client.call("EVAL_RO \"redis.pcall('LPUSH', 'list', 1) return redis.call('GET', 'text')\" 0");
    client.call("EVAL \"redis.pcall('NOSUCH')\" 0");
    assert_eq!(counts(&mut client, "lpush"), [Some(3), Some(1), Some(2)]);
    assert_eq!(counts(&mut client, "get"), [Some(1), Some(0), Some(0)]);
    assert_eq!(counts(&mut client, "eval"), [Some(3), Some(0), Some(1)]);
    assert_eq!(client.info("errorstats", "errorstat_WRONGTYPE"), "count=2");
    assert_eq!(client.info("errorstats", "errorstat_ERR"), "count=2");
}

#[test]
fn counters_count_and_are_reset() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    client.send("SET k v\nGET k\nGET k\nGET none\nNOSUCH\nINCR k\nGET");
    (0..7).for_each(|_| drop(client.read()));
    let get = client.info("commandstats", "cmdstat_get");
    assert!(
        get.starts_with("calls=3,") && get.contains("rejected_calls=1,failed_calls=0"),
        "{get}"
    );
    let incr = client.info("commandstats", "cmdstat_incr");
    assert!(
        incr.starts_with("calls=1,") && incr.contains("failed_calls=1"),
        "{incr}"
    );
    assert_eq!(client.info("stats", "keyspace_hits"), "2");
    assert_eq!(client.info("stats", "keyspace_misses"), "1");
    assert_eq!(client.info("errorstats", "errorstat_ERR"), "count=3");
    assert_eq!(client.info("keyspace", "db0"), "keys=1,expires=0,avg_ttl=0");
    assert!(
        client
            .info("latencystats", "latency_percentiles_usec_get")
            .starts_with("p50=")
    );
    let histogram = client.call("LATENCY HISTOGRAM get nosuch");
    assert!(
        histogram.starts_with("*2|$3|get|*4|$5|calls|:3|"),
        "{histogram}"
    );
    assert_eq!(client.call("CONFIG RESETSTAT"), "+OK");
    assert_eq!(client.info("stats", "keyspace_hits"), "0");
    assert!(!client.call("INFO commandstats").contains("cmdstat_get:"));
    assert!(!client.call("INFO errorstats").contains("errorstat_ERR"));
}

#[test]
fn info_shows_the_sections_asked_for() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    let some = client.call("INFO keyspace SERVER nosuch");
    let titles: Vec<_> = some
        .split('|')
        .filter(|line| line.starts_with('#'))
        .collect();
    assert_eq!(titles, ["# Server", "# Keyspace"]);
    assert!(!client.call("INFO").contains("# Commandstats"));
    assert!(client.call("INFO all").contains("# Commandstats"));
    assert_eq!(client.call("INFO nosuch"), "$0");
    assert_eq!(client.info("server", "redis_mode"), "standalone");
    assert_eq!(client.info("persistence", "loading"), "0");
    assert!(node.lines().resp3().call("INFO server").starts_with('='));
}

#[test]
fn settings_change_at_once() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    assert_eq!(
        client.call("CONFIG SET maxmemory 1 maxmemory-policy noeviction"),
        "+OK"
    );
    let refused = client.call("SET k v");
    assert!(refused.starts_with("-OOM "), "{refused}");
    // Of a script only what needs memory is.
    let refused = client.call("EVAL \"redis.call('set', KEYS[1], 1)\" 1 k");
    assert!(refused.starts_with("-OOM "), "{refused}");
    let released = client.call("EVAL \"return redis.call('del', KEYS[1])\" 1 k");
    assert_eq!(released, ":0");
    assert_eq!(client.call("CONFIG SET maxmemory 0"), "+OK");
    assert_eq!(client.call("SET k v"), "+OK");
    assert_eq!(
        client.call("CONFIG GET maxmemory*"),
        client.call("CONFIG GET MaxMemory*")
    );
    assert_eq!(client.call("CONFIG SET requirepass secret"), "+OK");
    let mut other = node.lines();
    assert_eq!(other.call("GET k"), "-NOAUTH Authentication required.");
    assert_eq!(client.call("CONFIG SET requirepass \"\""), "+OK");
    assert_eq!(other.call("GET k"), "$1|v");
    let refused = client.call("CONFIG REWRITE");
    assert_eq!(refused, "-ERR The server is running without a config file");
}

#[test]
fn slow_commands_are_kept_with_their_client_but_no_password() {
    let node = start(DEBUG).unwrap();
    let mut client = node.lines();
    client.call("CLIENT SETNAME me");
    client.call("CONFIG SET slowlog-log-slower-than 0 latency-monitor-threshold 1");
    client.call("DEBUG SLEEP 0.01");
    client.call("AUTH default secret");
    client.call("CONFIG SET slowlog-log-slower-than 1000000");
    let slow = client.call("SLOWLOG GET");
    assert!(
        slow.contains("|$5|DEBUG|$5|SLEEP|$4|0.01|") && slow.contains("|me|"),
        "{slow}"
    );
    assert!(
        slow.contains("(redacted)") && !slow.contains("secret"),
        "{slow}"
    );
    assert_eq!(client.call("SLOWLOG RESET"), "+OK");
    assert_eq!(client.call("SLOWLOG LEN"), ":0");
    let latest = client.call("LATENCY LATEST");
    // On a busy machine, any other command can take a millisecond too, and add another event.
    assert!(latest.contains("|*4|$7|command|:"), "{latest}");
    assert_eq!(client.call("CONFIG SET latency-monitor-threshold 0"), "+OK");
    let events = client.call("LATENCY LATEST").matches("|*4|").count();
    assert_eq!(client.call("LATENCY RESET"), format!(":{events}"));
}

#[test]
fn every_command_is_slow_at_a_threshold_of_zero() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    client.call("CONFIG SET slowlog-log-slower-than 0");
    client.send(
        "GET a\nGET b\nSTRLEN c\nKEYS *\nSET d 1\nGET d\nCONFIG SET slowlog-log-slower-than -1",
    );
    (0..7).for_each(|_| drop(client.read()));
    let slow = client.call("SLOWLOG GET -1");
    for request in [
        "GET|$1|a",
        "GET|$1|b",
        "STRLEN|$1|c",
        "KEYS|$1|*",
        "SET|$1|d|$1|1",
    ] {
        assert!(slow.contains(request), "{request} in {slow}");
    }
    let address = client.call("CLIENT INFO");
    let address = address
        .split(' ')
        .find_map(|field| field.strip_prefix("addr="))
        .unwrap();
    assert_eq!(
        slow.matches(address).count(),
        client.call("SLOWLOG LEN")[1..].parse::<usize>().unwrap()
    );
}

#[test]
fn a_save_is_seen_by_those_who_ask() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    client.call("SET k v");
    assert_eq!(
        client.info("persistence", "rdb_changes_since_last_save"),
        "1"
    );
    assert_eq!(client.call("SAVE"), "+OK");
    assert_eq!(
        client.info("persistence", "rdb_changes_since_last_save"),
        "0"
    );
    assert_eq!(client.info("persistence", "rdb_saves"), "1");
    let last = client.call("LASTSAVE");
    assert_eq!(client.info("persistence", "rdb_last_save_time"), last[1..]);
    assert_eq!(client.call("BGSAVE later"), "-ERR syntax error");
    assert!(
        client
            .call("BGREWRITEAOF")
            .starts_with("+Background append only file rewriting")
    );
    while client.info("persistence", "rdb_bgsave_in_progress") == "1" {
        thread::yield_now();
    }
    assert_eq!(client.call("BGSAVE"), "+Background saving started");
}

#[test]
fn data_loads_back_from_disk_as_it_was() {
    let node = start(DEBUG).unwrap();
    let mut client = node.lines();
    assert_eq!(client.call("DEBUG POPULATE 2500 p 20"), "+OK");
    assert_eq!(client.call("DBSIZE"), ":2500");
    client.send(
        "SET p:1 other EX 1000\nSELECT 5\nAPPEND raw abc\nSETBIT raw 100 1\nINCR n\nSELECT 0",
    );
    (0..6).for_each(|_| drop(client.read()));
    let digest = client.call("DEBUG DIGEST");
    assert_eq!(client.call("DEBUG RELOAD"), "+OK");
    assert_eq!(client.call("DEBUG DIGEST"), digest);
    client.call("INCR later");
    let later = client.call("DEBUG DIGEST");
    assert_ne!(later, digest);
    assert_eq!(client.call("DEBUG LOADAOF"), "+OK");
    assert_eq!(client.call("DEBUG RELOAD NOSAVE"), "+OK");
    assert_eq!(client.call("DEBUG DIGEST"), later);
    // What was populated is not written over.
    assert_eq!(client.call("DEBUG POPULATE 3 p"), "+OK");
    assert_eq!(client.call("DEBUG DIGEST"), later);
    assert_eq!(client.call("GET p:1"), "$5|other");
}

#[test]
fn who_wants_to_change_an_expired_key_removes_it() {
    let node = start(DEBUG).unwrap();
    let mut client = node.lines();
    client.call("DEBUG SET-ACTIVE-EXPIRE 0");
    for request in ["DEL key", "UNLINK key", "RPOP key", "EXPIRE key 10"] {
        client.call("SET key x PX 1");
        while client.call("EXISTS key") == ":1" {
            thread::yield_now();
        }
        assert_eq!(client.call("DBSIZE"), ":1");
        assert!(client.call("DEBUG OBJECT key").starts_with("+Value at:"));
        client.call(request);
        assert_eq!(client.call("DBSIZE"), ":0", "{request}");
    }
    assert_eq!(client.info("stats", "expired_keys"), "4");
}

#[test]
fn watched_keys_survive_a_reload() {
    let node = start(DEBUG).unwrap();
    let mut client = node.lines();
    client.send("SET k v\nWATCH k none\nDEBUG RELOAD\nMULTI\nGET k\nEXEC");
    (0..5).for_each(|_| drop(client.read()));
    assert_eq!(client.read(), "*1|$1|v");
}

#[test]
fn debug_is_refused_unless_allowed() {
    let node = start(&[]).unwrap();
    let refused = node.lines().call("DEBUG SLEEP 0");
    assert!(
        refused.starts_with("-ERR DEBUG command not allowed. If the"),
        "{refused}"
    );
    let local = start(&["--enable-debug-command", "local"]).unwrap();
    assert_eq!(local.lines().call("DEBUG SLEEP 0"), "+OK");
}

#[test]
fn scripts_may_call_debug_where_that_was_allowed() {
    let node = start(DEBUG).unwrap();
    let mut client = node.lines();
    let ask = "EVAL \"return redis.call('DEBUG', 'PROTOCOL', 'integer')\" 0";
    let refused = "-ERR This Redis command is not allowed from script";
    assert!(client.call(ask).starts_with(refused));
    client.call("DEBUG SET-DISABLE-DENY-SCRIPTS 1");
    assert_eq!(client.call(ask), ":12345");
    let attributed = "EVAL \"redis.setresp(3) return redis.call('DEBUG', 'PROTOCOL', 'ATTRIB')\" 0";
    assert_eq!(
        client.call(attributed),
        "$39|Some real reply following the attribute"
    );
    // Time stands still for the script meanwhile.
    let sleep = "redis.call('SET', 'key', 1, 'PX', 1) redis.call('DEBUG', 'SLEEP', 0.01) \
                 return redis.call('EXISTS', 'key')";
    assert_eq!(client.call(&format!("EVAL \"{sleep}\" 0")), ":1");
    client.call("DEBUG SET-DISABLE-DENY-SCRIPTS 0");
    assert!(client.call(ask).starts_with(refused));
}

#[test]
fn scripts_do_not_wait() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    let wait = "EVAL \"return redis.call('WAIT', 1, 0)\" 0";
    assert_eq!(client.call(wait), ":0");
    let read =
        client.call("EVAL \"return redis.call('XREAD', 'BLOCK', 0, 'STREAMS', 's', '$')\" 0");
    assert_eq!(read, "$-1");
}

#[test]
fn a_sleeping_client_holds_up_nobody_else() {
    let node = start(&["--enable-debug-command", "yes", "--threads", "1"]).unwrap();
    let (mut sleeper, mut other) = (node.lines(), node.lines());
    sleeper.send("DEBUG SLEEP 3600");
    while other.info("clients", "blocked_clients") == "0" {
        thread::yield_now();
    }
    assert_eq!(other.call("SET k v"), "+OK");
}

#[test]
fn shutdown_closes_without_a_reply_and_loses_nothing() {
    for order in ["SHUTDOWN", "SHUTDOWN NOSAVE", "SHUTDOWN SAVE NOW FORCE"] {
        let launch = Launch::bailiwick().unwrap();
        let mut node = launch.start().unwrap();
        let (mut client, mut idle) = (node.lines(), node.lines());
        idle.call("PING");
        client.send(&format!("SET k v\n{order}\nPING"));
        assert_eq!(client.read_to_end(), "+OK\r\n", "{order}");
        assert_eq!(idle.read_to_end(), "", "{order}");
        assert_eq!(node.wait_for_end().unwrap(), 0, "{order}");
        let node = launch.start().unwrap();
        assert_eq!(node.lines().call("GET k"), "$1|v", "{order}");
    }
}

#[test]
fn a_unix_socket_serves_as_the_port_does_and_outlives_no_process() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("node.sock");
    let shown = path.to_str().unwrap();
    let flags = ["--unixsocket", shown, "--unixsocketperm", "700"];
    let ask = |request: &str, expected: &str| {
        let mut stream = UnixStream::connect(&path).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).unwrap();
        assert!(reply.contains(expected), "{reply}");
    };
    let launch = Launch::bailiwick().unwrap().args(flags);
    let mut node = launch.start().unwrap();
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o700);
    ask("SET k v\r\nGET k\r\nQUIT\r\n", "+OK\r\n$1\r\nv\r\n+OK\r\n");
    ask("CLIENT INFO\r\nQUIT\r\n", &format!(" addr={shown}:0 "));
    ask("CLIENT INFO\r\nQUIT\r\n", " flags=U ");
    let mut client = node.lines();
    client.send("SHUTDOWN NOSAVE");
    client.read_to_end();
    assert_eq!(node.wait_for_end().unwrap(), 0);
    assert!(!path.exists());
    // A killed process leaves its socket to the next one.
    drop(UnixListener::bind(&path).unwrap());
    let node = launch.start().unwrap();
    ask("GET k\r\nQUIT\r\n", "$1\r\nv\r\n");
    drop(node);
}

/// As many clients do with a pipeline. A Unix socket holds little that nobody has read.
#[test]
fn a_client_may_send_everything_before_it_reads_anything() {
    const REQUESTS: usize = 40_000;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("node.sock");
    let _node = start(&["--unixsocket", path.to_str().unwrap()]).unwrap();
    let mut stream = UnixStream::connect(&path).unwrap();
    let value = "v".repeat(200);
    let requests = format!("SET k {value}\r\n{}QUIT\r\n", "GET k\r\n".repeat(REQUESTS));
    stream.write_all(requests.as_bytes()).unwrap();
    let mut replies = String::new();
    stream.read_to_string(&mut replies).unwrap();
    let each = format!("$200\r\n{value}\r\n");
    assert_eq!(replies, format!("+OK\r\n{}+OK\r\n", each.repeat(REQUESTS)));
}

#[test]
fn who_is_not_authenticated_cannot_fill_the_memory() {
    const ENOUGH: usize = 8 << 20;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("node.sock");
    let node = start(&["--unixsocket", path.to_str().unwrap()]).unwrap();
    assert_eq!(node.lines().call("CONFIG SET requirepass secret"), "+OK");
    let mut stream = UnixStream::connect(&path).unwrap();
    // A write that takes longer waits for a node that does not read.
    let timeout = Some(Duration::from_millis(500));
    stream.set_write_timeout(timeout).unwrap();
    let requests = "GET k\r\n".repeat(1000);
    let mut sent = 0;
    while sent < ENOUGH && stream.write_all(requests.as_bytes()).is_ok() {
        sent += requests.len();
    }
    assert!(sent < ENOUGH, "the node took it all");
}

#[test]
fn a_crash_on_order_is_a_crash_and_loses_nothing() {
    let launch = Launch::bailiwick().unwrap().args(DEBUG);
    let mut node = launch.start().unwrap();
    let mut client = node.lines();
    assert_eq!(client.call("SET k v"), "+OK");
    client.send("DEBUG SEGFAULT");
    client.read_to_end();
    assert_ne!(node.wait_for_end().unwrap(), 0);
    let node = launch.start().unwrap();
    assert_eq!(node.lines().call("GET k"), "$1|v");
}

#[test]
fn help_and_documentation_are_there() {
    let node = start(DEBUG).unwrap();
    let mut client = node.lines();
    for container in [
        "CLIENT", "CONFIG", "COMMAND", "MEMORY", "SLOWLOG", "LATENCY", "HOTKEYS", "DEBUG",
    ] {
        let help = client.call(&format!("{container} HELP"));
        assert!(
            help.contains(&format!("+{container} <subcommand>")),
            "{help}"
        );
        assert!(help.ends_with("+HELP|+    Print this help."), "{help}");
    }
    assert!(client.call("COMMAND DOCS get").contains("|summary|"));
    assert_eq!(client.call("COMMAND GETKEYS MSET a 1 b 2"), "*2|$1|a|$1|b");
    assert!(client.call("LOLWUT").contains("Redis ver. "));
    assert!(client.call("ROLE").starts_with("*3|$6|master|:"));
    assert_eq!(client.call("SCRIPT FLUSH"), "+OK");
    assert_eq!(client.call("FUNCTION FLUSH SYNC"), "+OK");
    let unknown = client.call("SCRIPT NOSUCH x");
    assert_eq!(
        unknown,
        "-ERR unknown subcommand 'NOSUCH'. Try SCRIPT HELP."
    );
}
