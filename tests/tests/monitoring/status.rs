//! `bailiwick status`.

use std::process::Command;

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::ports::free_address;
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::{Launch, bailiwick_program, directory, wait_until};
use serde_json::json;

use super::scrape::Scrape;

pub(super) const HEALTHY: i32 = 0;
const CANNOT_ASK: i32 = 1;
const DEGRADED: i32 = 3;
const OUTAGE: i32 = 4;

/// Runs the program, and returns its exit code and all that it prints, with single spaces.
fn status(from: impl ToString, flags: &str) -> (i32, String) {
    let mut command = Command::new(bailiwick_program().unwrap());
    command.args(["status", "--from", &from.to_string()]);
    command.args(flags.split_whitespace());
    if flags.contains("--user") {
        command.env("REDISCLI_AUTH", "secret");
    }
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let is_control = |char: char| char.is_control() && char != '\n';
    assert!(!text.contains(is_control), "{text:?}");
    let words = text.split(' ').filter(|word| !word.is_empty());
    let text = words.collect::<Vec<_>>().join(" ");
    (output.status.code().unwrap(), text)
}

/// Waits until the program exits with this code and prints all these parts, and returns its text.
#[track_caller]
pub(super) fn expect(from: impl ToString, flags: &str, code: i32, parts: &[&str]) -> String {
    let mut seen = (0, String::new());
    let waited = wait_until("the status", || {
        seen = status(from.to_string(), flags);
        seen.0 == code && parts.iter().all(|part| seen.1.contains(part))
    });
    let (found, text) = seen;
    assert!(waited.is_ok(), "{code} {parts:?}, but {found}:\n{text}");
    text
}

#[test]
fn a_node_alone_tells_its_limits_to_those_who_may_ask() {
    let server = Launch::unsynced().unwrap().start().unwrap();
    let (mut admin, port) = (server.lines(), server.port());
    admin.call("SETRANGE large 3000000 x");
    let parts = ["(all other keys) root 1 ", "Single node: healthy\n"];
    expect(port, "", HEALTHY, &parts);

    // Each run shows the present, not the reports that the one before it has got.
    admin.call("CONFIG SET maxmemory 2mb");
    let (code, text) = status(port, "--json");
    let full: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!((code, &full["health"]), (OUTAGE, &json!("outage")));
    let report = &full["nodes"][0]["report"];
    assert_eq!(report["memory"]["max_bytes"], 2 << 20);
    assert!(report["disk"]["size_bytes"].as_u64() > report["disk"]["free_bytes"].as_u64());
    expect(
        port,
        "",
        OUTAGE,
        &[" of 2.0 MiB ", "has reached its maxmemory"],
    );

    for line in [
        "CONFIG SET maxmemory 0",
        "ACL SETUSER watch on >secret +cluster|status",
        "ACL SETUSER app on >secret ~* +@all -@dangerous",
        "ACL SETUSER default off",
    ] {
        assert_eq!(admin.call(line), "+OK");
    }
    expect(port, "--user watch", HEALTHY, &["healthy"]);
    expect(
        port,
        "--user app",
        CANNOT_ASK,
        &["NOPERM", "+cluster|status"],
    );
    expect(port, "", CANNOT_ASK, &["NOAUTH", "--user"]);
    expect(free_address().unwrap(), "", CANNOT_ASK, &["refused"]);
    expect(port, "--bogus", 2, &["bailiwick status --help"]);
}

#[test]
fn a_lost_region_is_named_with_what_it_has_served() {
    let mut layout = Layout::three(1).with("--fsync", "never");
    for number in 0..20 {
        layout = layout.owning(&format!("app{number:02}:"), "eu");
    }
    let world = World::start(&layout).unwrap();
    let (mut client, eu) = (world.connect("eu").unwrap(), world.cluster.address(1));
    let odd = "\x1b[2J\u{9b}\u{202e}";
    let created = client.call(["PREFIX", "CREATE", odd, "GROUP", "us"]);
    assert_eq!(created.unwrap(), Value::ok());
    assert_eq!(client.run("SET us:k v").unwrap(), Value::ok());
    let name = r"\x1b[2J\xc2\x9b\xe2\x80\xae us 0 ";
    let parts = [name, "\nus 2 in us 2 1 ", "and 13 more, which --all shows"];
    let short = expect(eu, "", HEALTHY, &parts);
    assert!(!short.contains("\nus: us"), "{short}");
    expect(eu, "--all", HEALTHY, &["\nus: us 1 "]);

    // No connection is closed, so the node has to notice the silence.
    world.set_around("us", Rule::HELD);
    let parts = [
        "\nus none 2(down) ",
        "\nus: us - - unavailable\n",
        "outage Group us has no leader within reach. Requests wait or fail for \\x1b[2J",
        "warning Region us is unreachable.",
    ];
    expect(eu, "", OUTAGE, &parts);
    expect(eu, "--json", OUTAGE, &[r#""health":"outage""#]);
}

#[test]
fn a_single_copy_is_a_notice_until_its_remedy_is_applied() {
    let options = Options {
        joined: true,
        group: vec![1],
        ..Options::direct(3)
    };
    let cluster = Cluster::start(&options).unwrap();
    let remedy = "GROUP ADD root 2; GROUP ADD root 3";
    let parts = ["notice Group root has only one member", remedy];
    expect(cluster.address(2), "", HEALTHY, &parts);
    expect(cluster.address(2), "--strict", DEGRADED, &parts);
    for command in remedy.split("; ") {
        assert_eq!(cluster.lines(1).call(command), "+OK", "{command}");
    }
    let parts = [" 1 2 3 ", "healthy\n notice There is no backup"];
    expect(cluster.address(2), "--strict", DEGRADED, &parts);
    let backup = directory().unwrap();
    let order = format!("CONFIG CLUSTER SET backup-to {}", backup.path().display());
    assert_eq!(cluster.lines(1).call(&order), "+OK");
    expect(cluster.address(2), "--strict", HEALTHY, &[" 1 2 3 "]);
}

#[test]
fn rules_drains_and_lost_members_are_shown() {
    let mut cluster = Cluster::start(&Options::direct(3).with("--fsync", "never")).unwrap();
    expect(cluster.address(1), "", HEALTHY, &[" 1 2 3 "]);
    let mut client = cluster.connect(1).unwrap();
    let mut order = |line: &str| assert_eq!(client.run(line).unwrap(), Value::ok(), "{line}");
    let (_, json) = status(cluster.address(1), "--json");
    let healthy: serde_json::Value = serde_json::from_str(&json).unwrap();
    let region = healthy["nodes"][0]["region"].as_str().unwrap();
    order(&format!("GROUP SET root REGIONS {region}:3"));
    order("CLUSTER PLAN PAUSE");
    let rule = format!(" 1 2 3 {region}:3 ");
    let parts = [
        rule.as_str(),
        "Plan: paused",
        "notice The planner is paused",
    ];
    expect(cluster.address(2), "", HEALTHY, &parts);
    // No node can take its place.
    order("CLUSTER DRAIN 2");
    order("CLUSTER PLAN RESUME");
    let parts = ["up, draining", "warning Unmet for root: "];
    expect(cluster.address(3), "", DEGRADED, &parts);
    order("CLUSTER DRAIN 2 CANCEL");
    expect(cluster.address(3), "", HEALTHY, &["Plan: idle"]);

    cluster.kill(3).unwrap();
    let parts = [" 1 2 3(down) ", "seen from node 2: degraded", "Node 3 in "];
    expect(cluster.address(2), "", DEGRADED, &parts);
}

#[test]
#[ignore = "needs the released build, which `tests/run --long upgrade` makes"]
fn released_nodes_are_shown_and_can_be_asked() {
    let released = std::env::var_os("BAILIWICK_RELEASED_BIN").expect("BAILIWICK_RELEASED_BIN");
    let launch = Launch::unsynced().unwrap();
    let alone = launch
        .program(Some(released.clone().into()))
        .start()
        .unwrap();
    let version = alone.lines().info("server", "bailiwick_version");
    let parts = ["Single node: healthy", &version];
    expect(alone.port(), "", HEALTHY, &parts);

    let mut cluster = Cluster::start(&Options {
        program: Some(released.into()),
        ..Options::direct(3)
    })
    .unwrap();
    assert_eq!(cluster.terminate(1).unwrap(), 0);
    let parts = [" 1(down) 2 3", "seen from node 2", &version];
    expect(cluster.address(2), "", DEGRADED, &parts);
    cluster.restart_as(1, None).unwrap();
    let parts = [
        "held at level",
        &format!(" up {version} "),
        &format!("different versions: {version} on 2, 3; "),
    ];
    expect(cluster.address(1), "", HEALTHY, &parts);
}

#[test]
fn a_task_that_keeps_failing_is_shown_until_it_succeeds() {
    let cluster = Cluster::start(&Options {
        http: true,
        ..Options::direct(3)
    })
    .unwrap();
    let obstacle = cluster.launch(2).data_path().join("USERS");
    std::fs::create_dir(&obstacle).unwrap();
    let mut admin = cluster.lines(1);
    wait_until("the user exists", || {
        admin.call("ACL SETUSER app on >secret") == "+OK"
    })
    .unwrap();
    let metric = |node, name: &str| {
        Scrape::of(cluster.http_address(node))
            .sum(&format!("bailiwick_task_{name} task=users-file"))
    };

    let notice = "notice Task users-file of node 2 has been failing for";
    expect(cluster.address(1), "", HEALTHY, &[notice, "Is a directory"]);
    assert_eq!([metric(1, "failing"), metric(2, "failing")], [0.0, 1.0]);

    std::fs::remove_dir(&obstacle).unwrap();
    wait_until("the task succeeds", || metric(2, "failing") == 0.0).unwrap();
    assert!(obstacle.is_file());
    assert!(metric(2, "failures_total") >= 3.0);
    assert!(!expect(cluster.address(1), "", HEALTHY, &[]).contains(notice));
}

#[test]
fn a_replica_that_cannot_start_is_shown_and_retried() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let obstacle = cluster.launch(2).data_path().join("checkpoint/group-1");
    std::fs::write(&obstacle, "").unwrap();
    let mut admin = cluster.lines(1);
    for group in ["blocked", "other"] {
        assert_eq!(admin.call(&format!("GROUP CREATE {group} NODES 2")), "+OK");
    }
    let is_shown = || {
        status(cluster.address(1), "")
            .1
            .contains("Task group-start of node 2")
    };
    wait_until("the failure is shown", is_shown).unwrap();

    std::fs::remove_file(&obstacle).unwrap();
    wait_until("the replica starts", || !is_shown()).unwrap();
    expect(cluster.address(1), "", HEALTHY, &["blocked"]);
}

#[test]
fn the_notice_of_a_task_ends_when_its_feature_is_turned_off() {
    let launch = Launch::unsynced().unwrap();
    let server = launch.start().unwrap();
    std::fs::create_dir(launch.data_path().join("dump.rdb")).unwrap();
    let (mut admin, port) = (server.lines(), server.port());
    for line in ["SET key value", "CONFIG SET rdb yes"] {
        assert_eq!(admin.call(line), "+OK");
    }
    assert_eq!(
        server
            .connect()
            .unwrap()
            .call(["CONFIG", "SET", "save", "1 1"])
            .unwrap(),
        Value::ok()
    );
    let master = free_address().unwrap();
    assert_eq!(
        admin.call(&format!(
            "REPLICAOF {} {} FORCE",
            master.ip(),
            master.port()
        )),
        "+OK"
    );
    expect(
        port,
        "",
        HEALTHY,
        &["Task save of node 1", "Task master-link of node 1"],
    );

    for line in ["CONFIG SET rdb no", "REPLICAOF NO ONE FORCE"] {
        assert_eq!(admin.call(line), "+OK");
    }
    wait_until("the notices end", || !status(port, "").1.contains("Task ")).unwrap();
}
