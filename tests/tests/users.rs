//! Users and what they may do, asked of a real process.

use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{Server, start};

/// A client that is this user.
fn client_of(node: &Server, user: &str) -> Lines {
    let mut client = node.lines();
    assert_eq!(client.call(&format!("AUTH {user} pw")), "+OK");
    client
}

fn set_user(node: &Server, rules: &str) {
    assert_eq!(node.lines().call(&format!("ACL SETUSER {rules}")), "+OK");
}

#[test]
fn a_user_does_what_it_may_and_changes_of_its_rules_count_at_once() {
    let node = start(&[]).unwrap();
    set_user(&node, "app on >pw ~app:* &app:* +@all -@dangerous");
    let mut app = client_of(&node, "app");
    assert_eq!(app.call("ACL WHOAMI"), "$3|app");
    assert_eq!(app.call("SET app:1 x"), "+OK");
    assert_eq!(
        app.call("GET other"),
        "-NOPERM No permissions to access a key"
    );
    let denied = "-NOPERM User app has no permissions to run the 'flushall' command";
    assert_eq!(app.call("FLUSHALL"), denied);
    let denied = "-NOPERM No permissions to access a channel";
    assert_eq!(app.call("PUBLISH other x"), denied);
    // In one pipeline, replies keep their order, and writes around a refusal are done.
    app.send("SET app:2 y\nSET other z\nGET app:2\nDBSIZE");
    let replies: Vec<String> = (0..4).map(|_| app.read()).collect();
    let denied = "-NOPERM No permissions to access a key";
    assert_eq!(replies, ["+OK", denied, "$1|y", ":2"]);
    set_user(&node, "app resetkeys ~new:* -get");
    assert_eq!(app.call("SET app:1 x"), denied);
    assert_eq!(app.call("SET new:1 x"), "+OK");
    assert!(app.call("GET new:1").starts_with("-NOPERM User app "));
    let mut admin = node.lines();
    let log = admin.call("ACL LOG 1");
    for part in ["command", "toplevel", "|get|", " user=app "] {
        assert!(log.contains(part), "{part} in {log}");
    }
    assert!(admin.call("CLIENT LIST").contains(" user=app "));
    assert_eq!(admin.call("ACL DELUSER app nobody"), ":1");
    assert_eq!(app.read_to_end(), "");
    assert!(node.lines().call("AUTH app pw").starts_with("-WRONGPASS"));
}

#[test]
fn a_transaction_has_nothing_that_its_user_may_not_do() {
    let node = start(&[]).unwrap();
    set_user(&node, "app on >pw ~a +@all");
    let mut app = client_of(&node, "app");
    app.send("MULTI\nSET a 1\nSET b 1\nEXEC");
    let replies: Vec<String> = (0..4).map(|_| app.read()).collect();
    assert!(replies[2].starts_with("-NOPERM"), "{replies:?}");
    assert!(replies[3].starts_with("-EXECABORT"), "{replies:?}");
    // What may not be done any more is not done.
    app.send("MULTI\nSET a 1");
    assert_eq!([app.read(), app.read()], ["+OK", "+QUEUED"]);
    set_user(&node, "app resetkeys");
    let reply = app.call("EXEC");
    assert!(
        reply.starts_with("-EXECABORT") && reply.contains("NOPERM"),
        "{reply}"
    );
    assert_eq!(node.lines().call("EXISTS a b"), ":0");
}

#[test]
fn scripts_may_do_what_their_user_may() {
    let node = start(&[]).unwrap();
    set_user(&node, "app on >pw ~a* +@all -del");
    let mut app = client_of(&node, "app");
    let eval = |body: &str, rest: &str| format!("EVAL \"return {body}\" {rest}");
    assert_eq!(
        app.call(&eval("redis.call('set', KEYS[1], 'x')", "1 a")),
        "+OK"
    );
    assert_eq!(app.call(&eval("redis.call('get', 'a')", "0")), "$1|x");
    let reply = app.call(&eval("redis.call('get', 'b')", "0"));
    assert!(
        reply.starts_with("-NOPERM No permissions to access a key"),
        "{reply}"
    );
    assert!(app.call(&eval("1", "1 b")).starts_with("-NOPERM"));
    let reply = app.call(&eval("redis.pcall('del', 'a')['err']", "0"));
    assert!(
        reply.contains("NOPERM User app has no permissions to run the 'del'"),
        "{reply}"
    );
    let allowed = "{redis.acl_check_cmd('get', 'a'), redis.acl_check_cmd('del', 'a')}";
    assert_eq!(app.call(&eval(allowed, "0")), "*2|:1|$-1");
    // Read-only scripts, scripts by their digest, functions, and all of them in transactions.
    let read = "EVAL_RO \"return redis.call('get', KEYS[1])\" 1 a";
    assert_eq!(app.call(read), "$1|x");
    let digest = app.call("SCRIPT LOAD \"return redis.call('get', 'b')\"");
    let evalsha = format!("EVALSHA {} 0", digest.trim_start_matches("$40|"));
    assert!(app.call(&evalsha).starts_with("-NOPERM"));
    app.send(&format!("MULTI\n{read}\n{evalsha}\nEXEC"));
    let replies: Vec<String> = (0..4).map(|_| app.read()).collect();
    assert!(replies[3].starts_with("*2|$1|x|-NOPERM"), "{replies:?}");
    // Who may do everything is asked for nothing.
    assert_eq!(node.lines().call(&evalsha), "$-1");
}

#[test]
fn copies_of_what_such_a_script_has_read_are_given_up() {
    let node = start(&[]).unwrap();
    set_user(&node, "app on >pw ~a +@all");
    let mut app = client_of(&node, "app").resp3();
    assert_eq!(app.call("CLIENT TRACKING ON"), "+OK");
    assert_eq!(app.call("EVAL \"return redis.call('get', 'a')\" 0"), "_");
    assert_eq!(node.lines().call("SET a 1"), "+OK");
    assert_eq!(app.read(), ">2|$10|invalidate|*1|$1|a");
}

#[test]
fn users_are_read_from_their_file_and_written_there() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("users.acl");
    let shown = path.to_str().unwrap();
    let text = "user default on nopass ~* &* +@all -flushall\nuser app on >pw ~* +get\n";
    std::fs::write(&path, text).unwrap();
    let node = start(&["--aclfile", shown]).unwrap();
    let mut client = node.lines();
    assert!(client.call("FLUSHALL").starts_with("-NOPERM"));
    assert_eq!(client_of(&node, "app").call("GET k"), "$-1");
    assert_eq!(client.call("ACL SETUSER new on >pw"), "+OK");
    assert_eq!(client.call("ACL SAVE"), "+OK");
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(text.contains("user new on sanitize-payload #"), "{text}");
    std::fs::write(&path, text.replace("+get", "+set")).unwrap();
    assert_eq!(client.call("ACL LOAD"), "+OK");
    assert_eq!(client.call("ACL DRYRUN app SET k v"), "+OK");
    assert!(
        client
            .call("ACL DRYRUN app GET k")
            .contains("no permissions to run the 'get'")
    );
}

#[test]
fn pipelined_scripts_share_a_commit_and_each_has_the_rights_of_its_user() {
    let node = start(&["--slowlog-log-slower-than", "0"]).unwrap();
    set_user(&node, "one on >pw ~one:* +@all");
    set_user(&node, "two on >pw ~two:* +@all");
    let (mut admin, mut client) = (node.lines(), client_of(&node, "one"));
    let script = r#""return redis.call('incr', ARGV[1])""#;
    let digest = admin.call(&format!("SCRIPT LOAD {script}"));
    let digest = digest.trim_start_matches("$40|");
    admin.run_all(&["CONFIG RESETSTAT"]);
    let entries = |admin: &mut Lines| -> u64 {
        let count = admin.info("everything", "log_entries_appended");
        count.parse().unwrap()
    };
    let before = entries(&mut admin);

    let calls = format!("EVAL {script} 0 one:n\nEVALSHA {digest} 0 two:n\n").repeat(20);
    client.send(&format!("{calls}AUTH two pw\n{}", calls.trim_end()));
    for allowed in [0, 1] {
        for call in 0..40 {
            let reply = client.read();
            match call % 2 == allowed {
                true => assert_eq!(reply, format!(":{}", call / 2 + 1)),
                false => assert!(reply.contains("No permissions to access a key"), "{reply}"),
            }
        }
        assert!(allowed == 1 || client.read() == "+OK");
    }
    // AUTH divides the pipeline, and so may the network.
    assert!(entries(&mut admin) - before <= 4);

    let log = admin.call("ACL LOG");
    assert_eq!(log.matches("count|:20|").count(), 2, "{log}");
    let (of_two, of_one) = log.split_once("two:n").unwrap();
    assert!(
        of_two.contains("one:n") && of_two.contains(" cmd=eval "),
        "{log}"
    );
    assert!(of_one.contains(" cmd=evalsha "), "{log}");
    for command in ["cmdstat_eval", "cmdstat_evalsha"] {
        let counts = admin.info("commandstats", command);
        assert!(
            counts.starts_with("calls=40,") && counts.ends_with("failed_calls=20"),
            "{counts}"
        );
    }
    let slow = admin.call("SLOWLOG GET 200");
    assert!(slow.contains("EVALSHA") && !slow.contains("_AS"), "{slow}");
}

#[test]
fn a_script_that_only_reads_has_the_rights_of_its_user() {
    let node = start(&[]).unwrap();
    set_user(&node, "one on >pw ~one:* +@all");
    let (mut admin, mut client) = (node.lines(), client_of(&node, "one"));
    admin.run_all(&["SET one:k a", "SET secret b"]);
    let read = |key| format!(r#"EVAL_RO "return redis.call('get', ARGV[1])" 0 {key}"#);
    let (own, secret) = (read("one:k"), read("secret"));
    client.send(&format!("{own}\n{secret}\nMULTI\n{secret}\nEXEC"));
    client.send(&format!("MULTI\nDEL one:other\n{secret}\nEXEC"));
    let replies = [(); 9].map(|()| client.read());
    assert_eq!(replies[0], "$1|a");
    for denied in [1, 4, 8].map(|at| &replies[at]) {
        assert!(
            denied.contains("No permissions to access a key"),
            "{denied}"
        );
    }
    assert!(admin.call("ACL LOG").contains("count|:3|"));
}
