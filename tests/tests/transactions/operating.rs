//! What operators see of transactions, and how they end those of a lost group.

use std::time::{Duration, Instant};

use bailiwick_harness::client::Value;
use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::{World, in_map};
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::wait_until;

use super::{exec, expect_all, layout};
use crate::monitoring::scrape::Scrape;

fn world() -> World {
    let mut layout = layout();
    layout.http = true;
    World::start(&layout).unwrap()
}

/// Like [`world`], but this node gives up soon. Node 3 must not, since that would end its locks.
pub(super) fn impatient_world(node: u32) -> World {
    let mut world = world();
    world.cluster.terminate(node).unwrap();
    let impatient = ["--request-timeout", "1000"];
    world.cluster.restart_with(node, &impatient).unwrap();
    world
}

/// Waits until a node's groups have this figure.
#[track_caller]
fn await_figure(world: &World, node: u32, figure: &str) {
    let line = format!("|{figure}|");
    world
        .cluster
        .lines(node)
        .await_text("INFO transactions", &line);
}

/// Has node 3 begin a transaction that `ap` decides, and keeps the answers of these participants from
/// it.
pub(super) fn lock_for_ap(world: &World, participants: &[u32], lines: &str) -> Lines {
    reset_and_lock_for_ap(world, participants, "DEL eu:a us:a ap:a", lines)
}

/// Like [`lock_for_ap`]. `reset` runs before each attempt, because a failed one may have committed.
pub(super) fn reset_and_lock_for_ap(
    world: &World,
    participants: &[u32],
    reset: &str,
    lines: &str,
) -> Lines {
    let mut client = world.cluster.lines(3);
    let is_locked = |node: &u32| {
        world
            .cluster
            .lines(*node)
            .info("transactions", "transactions_prepared")
            == "1"
    };
    let locks = || {
        wait_until(reset, || !client.call(reset).starts_with('-')).unwrap();
        await_figure(world, 3, "transactions_unconfirmed:0");
        for node in participants {
            world.cluster.relay().hold_one_way(*node, 3);
        }
        client.send(lines);
        // After a stall, the silent links may have been closed before the request.
        let until = Instant::now() + Duration::from_secs(5);
        let is_over = || participants.iter().all(is_locked) || Instant::now() > until;
        wait_until("the keys are locked", is_over).unwrap();
        let has_locked = participants.iter().all(is_locked);
        if !has_locked {
            world.cluster.relay().heal();
            for _ in lines.lines() {
                client.read();
            }
        }
        has_locked
    };
    wait_until("a transaction has its locks", locks).unwrap();
    client
}

#[test]
fn an_operator_sees_what_is_in_doubt_and_reclaim_ends_it() {
    let mut world = impatient_world(1);
    let large = "v".repeat(30_000);
    let _client = lock_for_ap(&world, &[1, 2], &format!("MSET eu:a {large} us:a 1 ap:a 1"));
    world.cluster.kill(3).unwrap();
    world.cluster.relay().heal();
    let operator = &mut world.cluster.lines(1);
    for (section, field) in [
        ("transactions", "transaction_memory"),
        ("memory", "used_memory"),
    ] {
        assert!(operator.info(section, field).parse::<usize>().unwrap() >= large.len());
    }
    assert!(operator.call("GET eu:a").starts_with("-TRYAGAIN"));
    assert_ne!(operator.info("transactions", "lock_waits"), "0");
    // A transaction that needs the lost group leaves nothing in doubt.
    assert!(
        operator
            .call("MSET us:b 1 ap:b 1")
            .starts_with("-CLUSTERDOWN")
    );
    for node in [1, 2] {
        await_figure(&world, node, "transactions_in_doubt:1");
    }
    let problem = "Group us has 1 transaction in doubt, whose keys stay locked until there is an answer \
                   from ap; see CLUSTER TRANSACTIONS.";
    operator.await_text("CLUSTER STATUS", problem);
    let scrape = Scrape::of(world.cluster.http_address(2));
    assert_eq!(
        scrape.sum("bailiwick_group_transactions_in_doubt group=us"),
        1.0
    );

    let mut limited = world.cluster.connect(1).unwrap();
    let rules = "ACL SETUSER limited on >secret +cluster|transactions %R~us:* %W~eu:*";
    operator.await_text(rules, "+OK");
    assert_eq!(limited.run("AUTH limited secret").unwrap(), Value::ok());
    limited.hello(bailiwick_frame::Protocol::Resp3).unwrap();
    let mut shown = Vec::new();
    let answered = wait_until("only ap is unreachable", || {
        let reply = limited.run("CLUSTER TRANSACTIONS").unwrap();
        let texts = |of: &Value, name| {
            Vec::from_iter(in_map(of, name).unwrap().list().iter().map(Value::text))
        };
        let describe = |it: &Value| {
            let fields = ["group", "decider", "state"].map(|name| in_map(it, name).unwrap().text());
            let count = in_map(it, "key-count").unwrap().as_integer().unwrap();
            format!("{} {count} {:?}", fields.join(" "), texts(it, "keys"))
        };
        shown = Vec::from_iter(
            in_map(&reply, "transactions")
                .unwrap()
                .list()
                .iter()
                .map(describe),
        );
        texts(&reply, "unreachable") == ["ap"]
    });
    answered.unwrap();
    shown.sort();
    assert_eq!(
        shown,
        ["eu ap in-doubt 1 []", r#"us ap in-doubt 1 ["us:a"]"#]
    );

    let plan = "locked keys of group 'us' and wait for group 'ap': 1";
    operator.await_text("PREFIX RECLAIM ap:", plan);
    assert_eq!(operator.info("transactions", "locked_keys"), "1");
    operator.await_text("PREFIX RECLAIM ap: FORCE", "+OK");
    operator.await_text("MGET eu:a us:a ap:a", "*3|$-1|$-1|$-1");
    operator.await_text("MSET eu:a 2 us:a 2 ap:a 2", "+OK");
    operator.await_text("CLUSTER TRANSACTIONS", "|count|:0|");
    await_figure(&world, 1, "transaction_memory:0");
    world.cluster.restart(3).unwrap();
    let returned = &mut world.cluster.lines(3);
    returned.await_text("MGET eu:a us:a ap:a", "*3|$1|2|$1|2|$1|2");
}

#[test]
fn a_group_is_not_dropped_while_locks_wait_for_it() {
    let mut world = impatient_world(1);
    let _client = lock_for_ap(&world, &[2], "MSET us:a 1 ap:a 1");
    let operator = &mut world.cluster.lines(1);
    operator.await_text("PREFIX MOVE ap: GROUP eu", "+OK");
    world.wait_until_settled(1, "ap:").unwrap();
    operator.await_text("PREFIX OWNER ap:", "|eu");
    world.cluster.kill(3).unwrap();
    operator.await_text("GROUP DROP ap", "-TRYAGAIN Transactions wait for");
    operator.await_text("PREFIX RECLAIM us: FORCE", "+OK");
    operator.await_text("MGET us:a ap:a", "*2|$-1|$-1");
    operator.await_text("GROUP DROP ap", "+OK");
}

#[test]
fn a_commit_that_one_participant_has_reaches_the_other_without_the_decider() {
    let mut world = world();
    let script = "for _, key in ipairs(KEYS) do redis.call('set', key, 'new') end return 1";
    let line = format!("EVAL \"{script}\" 3 eu:a us:a ap:a");
    let relay = world.cluster.relay();
    // If the machine stalls, `us` has the attempt aborted before `eu` is heard.
    let is_committed = || {
        relay.heal();
        let (mut client, mut us) = (lock_for_ap(&world, &[1], &line), world.cluster.lines(2));
        let (mut is_locked, began) = (false, Instant::now());
        let has_prepared = || {
            is_locked = us.info("transactions", "locked_keys") == "1";
            is_locked || began.elapsed() > Duration::from_secs(5)
        };
        wait_until("us has locked its key", has_prepared).unwrap();
        relay.hold_one_way(3, 2);
        relay.set_both(1, 3, Rule::OPEN);
        client.read() == ":1" && is_locked && world.cluster.lines(1).call("GET eu:a") == "$3|new"
    };
    wait_until("only eu hears of the commit", is_committed).unwrap();
    world.cluster.kill(3).unwrap();
    world.cluster.lines(2).await_text("GET us:a", "$3|new");
    await_figure(&world, 1, "transactions_unconfirmed:0");
}

#[test]
fn a_prefix_is_opened_when_its_locks_have_ended() {
    let world = world();
    let _client = lock_for_ap(&world, &[2], "MSET us:a 1 ap:a 1");
    let entries =
        || Scrape::of(world.cluster.http_address(2)).sum("bailiwick_log_entries_total group=us");
    let (before, mut operator) = (entries(), world.cluster.lines(2));
    operator.send("PREFIX MOVE us: OPEN COPIES 1 READ 1 WRITE 1 NODES 2");
    wait_until("the order is repeated", || entries() >= before + 3.0).unwrap();
    world.cluster.relay().heal();
    assert_eq!(operator.read(), "+OK");
}

#[test]
fn figures_and_logs_have_the_commands_of_clients_and_their_prefixes() {
    let mut layout = layout()
        .owning("a,b=", "us")
        .with("--slowlog-log-slower-than", "0");
    layout.http = true;
    let world = World::start(&layout).unwrap();
    let (client, mut monitor) = (&mut world.cluster.lines(1), world.cluster.lines(1));
    assert_eq!(monitor.call("MONITOR"), "+OK");
    let script =
        "redis.call('incr', KEYS[1]) redis.call('incr', 'us:n') return redis.call('incr', 'ap:n')";
    expect_all(
        client,
        &[
            ("CLIENT SETNAME shop", "+OK"),
            ("CONFIG RESETSTAT", "+OK"),
            ("MGET eu:a us:a", "*2|$-1|$-1"),
            ("MSET us:a 1 eu:a 1", "+OK"),
            ("RENAME eu:a a,b=c", "+OK"),
            (&format!("EVAL \"{script}\" 1 eu:n"), ":1"),
        ],
    );
    assert_eq!(exec(client, &["INCR eu:b", "INCR us:b"]), "*2|:1|:1");
    let info = client.call("INFO transactions commandstats");
    for part in [
        "|total_transactions:5|transaction_snapshots:1|transaction_failures:0|",
        "|transaction_reruns:1|",
        "|prefix_pair0:count=4,first=eu:,second=us:|",
        r":count=1,first=a\x2cb\x3d,second=eu:",
        ":count=1,first=ap:,second=us:",
        "|cmdstat_mget:calls=1,",
        "|cmdstat_rename:calls=1,",
        "|cmdstat_eval:calls=1,",
    ] {
        assert!(info.contains(part), "{part}: {info}");
    }
    let scrape = Scrape::of(world.cluster.http_address(1));
    assert_eq!(scrape.sum("bailiwick_transactions_total"), 5.0);
    let pair = "bailiwick_prefix_pair_transactions_total first=eu: second=us:";
    assert_eq!(scrape.sum(pair), 4.0);

    let log = client.call("SLOWLOG GET 20");
    for command in ["MGET", "MSET", "RENAME", "EVAL", "INCR"] {
        let (_, rest) = log.split_once(&format!("|{command}|")).expect(&log);
        let name = rest.split('|').find(|it| it.starts_with("shop"));
        assert!(
            name.is_some_and(|it| it.starts_with("shop across ")),
            "{command}: {log}"
        );
    }
    assert!(log.contains("|shop across eu,us|"), "{log}");
    for node in [1, 2] {
        for (line, internal) in [("INFO commandstats", "cmdstat__"), ("SLOWLOG GET -1", "|_")] {
            let reply = world.cluster.lines(node).call(line);
            assert!(!reply.contains(internal), "{reply}");
        }
    }
    let lines = std::iter::repeat_with(|| monitor.read());
    let seen = String::from_iter(lines.take_while(|it| !it.contains("INFO")));
    assert!(
        seen.matches("\"RENAME\"").count() == 1 && !seen.contains("\"_"),
        "{seen}"
    );
}
