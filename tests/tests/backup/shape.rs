//! One command gives empty nodes the shape of the cluster that was lost.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{self, wait_until};
use bailiwick_harness::wrong_clock::WrongClock;

use super::{expect_tool, path_in, s3, start_s3};

const SETUP: &[&str] = &[
    "GROUP CREATE eu REGIONS eu:1",
    "GROUP CREATE us NODES 2",
    "GROUP CREATE ap REGIONS ap:1",
    "PREFIX CREATE eu: GROUP eu WITHIN eu",
    "PREFIX CREATE us: GROUP us READERS ap",
    "PREFIX SET us: FEED us:feed MAXLEN 50",
    "PREFIX SET us: MAXMEMORY 1mb MAXMEMORY-POLICY allkeys-lru MAXOPS 5000",
    "PREFIX CREATE room: GROUP eu EACH : FOLLOW 3600 MAXMEMORY 1mb",
    "PREFIX CREATE cart: OPEN NODES 1 2:3 COPIES 2 READ 1 WRITE 2 CONFLICTS error",
    "PREFIX CREATE s: SPREAD GROUPS eu",
    "PREFIX MOVE s: SLOTS 0-63 GROUP ap",
    "PREFIX CREATE t: SPREAD REGION us",
    "CONFIG CLUSTER SET slowlog-max-len 77 maxmemory 1gb",
    "CONFIG SET hash-max-listpack-entries 7",
    "PREFIX SET cold: STORE DISK MAXDISK 1gb",
    "ACL SETUSER app on >secret ~* +@read",
    "MSET plain 1 eu:1 2 us:1 3 s:1 4 t:1 5 cold:1 6",
    "SET cart:1 7",
    "GROUP SET root REGIONS eu:1",
];

fn three_regions(arguments: &[&str]) -> Cluster {
    Cluster::start(&options_of(arguments)).unwrap()
}

fn options_of(arguments: &[&str]) -> Options {
    let mut options = Options::direct(3);
    options.group = vec![1];
    options
        .regions
        .extend((1..).zip(["eu", "us", "ap"].map(String::from)));
    options.arguments = Vec::from_iter(
        ["--threads", "1", "--fsync", "never"]
            .iter()
            .chain(arguments)
            .map(ToString::to_string),
    );
    let environment = Vec::from_iter(["env"].into_iter().chain(s3::ENVIRONMENT).map(String::from));
    options
        .through
        .extend((1..=3).map(|it| (it, environment.clone())));
    options
}

/// Repeats each line until it is accepted, since nodes may be starting and keys moving.
fn arrange(client: &mut Lines, lines: &[&str]) {
    for line in lines {
        client.await_accepted(line, |it| !it.starts_with('-'));
    }
}

/// Waits until the root group, which is the home of the prefix, has given away all slots.
fn await_spread(client: &mut Lines, prefix: &str) {
    wait_until("the slots", || {
        let info = client.call(&format!("PREFIX INFO '{prefix}'"));
        info.split_once("ranges")
            .is_some_and(|it| !it.1.contains("root"))
    })
    .unwrap();
}

/// The replies about the shape, without the numbers that depend on a cluster's history.
fn shape_of(client: &mut Lines) -> Vec<String> {
    let queries = [
        "GROUP LIST",
        "PREFIX LIST CURSOR 0",
        "PREFIX POLICIES",
        "PREFIX INFO s:",
        "PREFIX INFO t:",
        "PREFIX INFO cart:",
        "CONFIG CLUSTER GET max* slow*",
        "CONFIG GET hash-max-listpack-entries",
        "ACL LIST",
        "MGET plain eu:1 us:1 s:1 t:1 cold:1 room:1:a room:2:a room:3:a cart:1",
    ];
    let varying = [
        "epoch",
        "configuration",
        "leader",
        "bytes",
        "state",
        "hints",
        "differences",
    ];
    Vec::from_iter(queries.map(|query| {
        let reply = client.call(query);
        let words = Vec::from_iter(reply.split('|').filter(|it| !it.starts_with('$')));
        assert!(words.len() > 1, "{query}: {reply}");
        let kept = words.windows(2).filter(|it| !varying.contains(&it[0]));
        Vec::from_iter(kept.filter_map(|it| it[1].split(",reachable").next())).join(" ")
    }))
}

#[test]
fn three_regions_return_from_s3_with_their_groups_rules_homes_users_and_settings() {
    let s3 = start_s3();
    let target = s3::target(s3.address);
    let targets = format!("{target},eu={}", target.replace("shop", "europe"));
    let old = three_regions(&["--backup-interval", "100ms"]);
    let client = &mut old.lines(1);
    arrange(client, SETUP);
    for (room, group) in [(1, "eu"), (2, "us"), (3, "ap")] {
        arrange(
            client,
            &[
                &format!("SET room:{room}:a 1"),
                &format!("PREFIX MOVE room:{room}: GROUP {group}"),
            ],
        );
        wait_until("the move", || {
            client
                .call(&format!("PREFIX OWNER room:{room}:"))
                .ends_with(group)
        })
        .unwrap();
    }
    await_spread(client, "s:");
    await_spread(client, "t:");
    arrange(
        client,
        &[&format!("CONFIG CLUSTER SET backup-to '{targets}'")],
    );
    for (node, stream) in [(1, "open prefix"), (2, "open prefix"), (3, "group")] {
        let client = &mut old.lines(node);
        client.await_text("INFO backup", stream);
        super::await_status(client, "ok");
    }
    let (before, at) = (shape_of(client), super::moment(client));
    super::await_moment(&[&targets], &at);
    drop(old);

    let new = three_regions(&[]);
    let (client, to) = (&mut new.lines(1), new.address(1).to_string());
    for node in 1..=3 {
        arrange(&mut new.lines(node), &["DBSIZE"]);
    }
    let restore = ["restore", &targets, "--at", &at, "--to", &to];
    let said = expect_tool(&restore, 0, "left out CONFIG CLUSTER SET backup-to");
    assert_eq!(said.matches("left out").count(), 1, "{said}");
    assert_eq!(shape_of(client), before, "{said}");
    assert_eq!(client.call("CONFIG CLUSTER GET backup-to"), "*0");

    // Now it has keys.
    client.run_all(&[
        "GROUP SET ap MANUAL",
        "CONFIG CLUSTER UNSET slowlog-max-len",
        "PREFIX MOVE room:2: GROUP eu",
    ]);
    wait_until("the changes", || {
        client.call("PREFIX OWNER room:2:").ends_with("eu")
            && !client.call("GROUP LIST").contains("REGIONS ap")
    })
    .unwrap();
    let changed = shape_of(client);
    let said = expect_tool(&restore, 0, "left out GROUP SET ap");
    assert_eq!(shape_of(client), changed, "{said}");
}

#[test]
fn spread_keys_that_fit_into_no_single_node_return_with_a_rule_each_below_them() {
    let directory = server::directory().unwrap();
    let (target, limit) = (path_in(&directory, "backup"), ["--maxmemory", "20mb"]);
    let old = three_regions(&limit);
    let client = &mut old.lines(1);
    arrange(
        client,
        &[
            "GROUP CREATE a NODES 2",
            "GROUP CREATE b NODES 3",
            "PREFIX SET '' SPREAD GROUPS a b",
        ],
    );
    await_spread(client, "");
    let reply = client.call("PREFIX SET room: EACH :");
    assert!(!reply.starts_with("-ERR"), "{reply}");
    arrange(client, &["PREFIX SET room: EACH :"]);
    for key in 0..400 {
        arrange(client, &[&format!("SET k{key} {}", "x".repeat(56_000))]);
    }
    let from = old.address(1).to_string();
    expect_tool(&["backup", "now", &target, "--from", &from], 0, "written");
    drop(old);

    let new = three_regions(&limit);
    for node in 1..=3 {
        arrange(&mut new.lines(node), &["DBSIZE"]);
    }
    let to = new.address(1).to_string();
    expect_tool(
        &["restore", &target, "--at", "latest", "--to", &to],
        0,
        "400 keys",
    );
    assert!(new.lines(1).call("PREFIX POLICIES").contains("EACH"));
}

fn back_up(cluster: &Cluster, target: &str) {
    let from = cluster.address(1).to_string();
    expect_tool(&["backup", "now", target, "--from", &from], 0, "written");
}

fn expect_restore(cluster: &Cluster, target: &str, code: i32, text: &str) {
    arrange(&mut cluster.lines(1), &["DBSIZE"]);
    let to = cluster.address(1).to_string();
    expect_tool(
        &["restore", target, "--at", "latest", "--to", &to],
        code,
        text,
    );
}

/// Writes 80 keys of 4 MB in all, with each of the prefixes `a:` and `b:`.
fn fill(client: &mut Lines) {
    let value = "x".repeat(50_000);
    for key in 0..80 {
        arrange(
            client,
            &[
                &format!("SET a:{key} {value}"),
                &format!("SET b:{key} {value}"),
            ],
        );
    }
}

#[test]
fn a_limit_that_would_evict_restored_keys_is_left_out() {
    let directory = server::directory().unwrap();
    let (target, old) = (path_in(&directory, "backup"), three_regions(&[]));
    let client = &mut old.lines(1);
    arrange(
        client,
        &["GROUP CREATE b NODES 2", "PREFIX CREATE b: GROUP b"],
    );
    wait_until("the move", || {
        client.call("PREFIX OWNER b:").ends_with("|b")
    })
    .unwrap();
    fill(client);
    arrange(
        client,
        &["CONFIG CLUSTER SET maxmemory 6mb maxmemory-policy allkeys-lru"],
    );
    back_up(&old, &target);
    drop(old);

    let new = three_regions(&[]);
    arrange(&mut new.lines(1), &["GROUP CREATE b NODES 1"]);
    expect_restore(&new, &target, 0, "left out CONFIG CLUSTER SET maxmemory ");
    assert_eq!(new.lines(1).call("DBSIZE"), ":160");
}

#[test]
fn keys_that_a_small_new_cluster_evicts_are_reported() {
    let directory = server::directory().unwrap();
    let (target, old) = (path_in(&directory, "backup"), three_regions(&[]));
    let client = &mut old.lines(1);
    arrange(client, &["PREFIX CREATE b: OPEN NODES 1 COPIES 1"]);
    fill(client);
    back_up(&old, &target);
    drop(old);

    let new = three_regions(&["--maxmemory", "7mb", "--maxmemory-policy", "allkeys-lru"]);
    arrange(&mut new.lines(1), &["DBSIZE"]);
    let to = new.address(1).to_string();
    let (code, said) = super::tool(&["restore", &target, "--at", "latest", "--to", &to]);
    // Writes to the open prefix are refused if they outrun the evictions of the group.
    assert!(
        code == 3 && said.contains("restored keys could be evicted")
            || code == 1 && said.contains("OOM"),
        "{code}: {said}"
    );
}

#[test]
fn the_root_group_skips_a_node_that_is_down_and_grows_on_after_an_interruption() {
    let directory = server::directory().unwrap();
    let (target, old) = (path_in(&directory, "backup"), three_regions(&[]));
    arrange(
        &mut old.lines(1),
        &["GROUP ADD root 2", "GROUP ADD root 3", "SET a 1"],
    );
    back_up(&old, &target);
    drop(old);

    let mut new = three_regions(&[]);
    let client = &mut new.lines(1);
    let await_down = |client: &mut Lines, count: usize| {
        let mut down = || {
            client
                .call("CLUSTER STATUS")
                .matches(r#""connected":false"#)
                .count()
        };
        wait_until("the links", || down() == count).unwrap();
    };
    await_down(client, 0);
    new.kill(3).unwrap();
    await_down(client, 1);
    expect_restore(&new, &target, 0, "or they are down");

    new.restart(3).unwrap();
    arrange(client, &["DEL a", "GROUP ADD root 2"]);
    await_down(client, 0);
    expect_restore(&new, &target, 0, "GROUP ADD root 3\n");
}

#[test]
fn a_second_run_finishes_one_that_ended_after_its_commit_and_groups_keep_their_regions() {
    let directory = server::directory().unwrap();
    let (target, old) = (path_in(&directory, "backup"), three_regions(&[]));
    arrange(
        &mut old.lines(1),
        &[
            "GROUP CREATE us NODES 2",
            "CONFIG CLUSTER SET slowlog-max-len 77",
            "ACL SETUSER app on",
            "SET a old",
        ],
    );
    back_up(&old, &target);
    drop(old);

    let mut options = options_of(&[]);
    options.regions = (1..).zip(["eu", "ap", "us"].map(String::from)).collect();
    let new = Cluster::start(&options).unwrap();
    let client = &mut new.lines(1);
    client.await_accepted("CLUSTER STATUS", |it| {
        it.matches(r#""connected":true"#).count() >= 3
    });
    arrange(client, &["ACL SETUSER default -function"]);
    expect_restore(&new, &target, 1, "GROUP CREATE us NODES 3\n");
    arrange(client, &["ACL SETUSER default +@all", "SET a new"]);
    expect_restore(&new, &target, 0, "finishing an earlier run");
    assert!(client.call("CONFIG CLUSTER GET slow*").ends_with("77"));
    assert!(client.call("ACL USERS").contains("app"));
    assert!(client.call("GET a").ends_with("new"));
    for _ in 0..2 {
        expect_restore(&new, &target, 0, "to undo this");
    }
    assert!(client.call("GET a").ends_with("old"));
}

#[test]
fn lifetimes_of_an_open_prefix_with_an_offset_return_once_all_clocks_are_right() {
    const DAY: i64 = 86_400;
    let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let directory = server::directory().unwrap();
    let (target, mut options) = (path_in(&directory, "backup"), options_of(&[]));
    options.through = (1..=3).map(|it| (it, clock.settable())).collect();
    clock.set_ahead(-DAY).unwrap();
    let old = Cluster::start(&options).unwrap();
    let client = &mut old.lines(1);
    let number = |reply: &str| reply[1..].parse::<i64>().unwrap_or(0);
    arrange(client, &["PREFIX CREATE o: OPEN NODES 1 COPIES 1"]);
    client.await_accepted("PREFIX INFO o:", |it| it.contains("balanced"));
    arrange(client, &["SET o:k v EX 3600", "SET k v EX 3600"]);
    let deadline = number(&client.call("EXPIRETIME k"));
    clock.set_ahead(0).unwrap();
    for line in ["EXPIRETIME k", "EXPIRETIME o:k"] {
        client.await_accepted(line, |it| number(it) > deadline + DAY / 2);
    }
    back_up(&old, &target);
    drop(old);

    options.through = [(2, clock.settable())].into_iter().collect();
    let new = Cluster::start(&options).unwrap();
    let client = &mut new.lines(1);
    arrange(
        client,
        &[
            "GROUP CREATE us NODES 2",
            "PREFIX CREATE k GROUP us LITERAL",
        ],
    );
    client.await_accepted("PREFIX OWNER k", |it| it.ends_with("us"));
    for (error, code, text) in [(DAY, 1, "the clock of group us"), (0, 0, "2 keys")] {
        clock.set_ahead(error).unwrap();
        client.await_accepted("CLUSTER STATUS", |it| {
            it.contains("clock_offset_ms") == (error != 0)
        });
        expect_restore(&new, &target, code, text);
    }
    for line in ["TTL k", "TTL o:k"] {
        let reply = client.call(line);
        assert!((3000..=3601).contains(&number(&reply)), "{line}: {reply}");
    }
}

#[test]
fn a_time_before_the_backup_gets_no_advice_to_take_a_part() {
    let directory = server::directory().unwrap();
    let [target, file] = ["backup", "keys.rdb"].map(|it| path_in(&directory, it));
    let node = server::Launch::unsynced().unwrap().start().unwrap();
    node.lines().run_all(&["SET a 1"]);
    let from = node.port().to_string();
    expect_tool(&["backup", "now", &target, "--from", &from], 0, "written");
    let said = expect_tool(
        &["restore", &target, "--at", "-10m", "--rdb", &file],
        1,
        "The first good moment",
    );
    assert!(!said.contains("--partial"), "{said}");
}
