//! The planner on real nodes: rules, lost and drained nodes, and GROUP through any node. `large` has
//! the same at full size.

mod large;

use std::collections::BTreeMap;

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options, field};
use bailiwick_harness::regions::in_map;
use bailiwick_harness::server::wait_until;
use bailiwick_workloads::counting::Counting;

use super::{connect, expect, expect_error};

/// A row of GROUP LIST.
#[derive(Debug, PartialEq)]
struct Listed {
    members: Vec<u32>,
    leader: u32,
    configuration: i64,
    regions: String,
    rule: String,
}

fn groups(cluster: &Cluster, node: u32) -> BTreeMap<String, Listed> {
    let reply = connect(cluster, node).run("GROUP LIST").unwrap();
    let rows = reply.list().iter().map(|row| {
        let get = |name| in_map(row, name).unwrap();
        let number = |value: &Value| value.as_integer().unwrap() as u32;
        let listed = Listed {
            members: get("members").list().iter().map(number).collect(),
            leader: number(get("leader")),
            configuration: get("configuration").as_integer().unwrap(),
            regions: get("regions").text(),
            rule: get("rule").text(),
        };
        (get("group").text(), listed)
    });
    rows.collect()
}

fn plan(cluster: &Cluster, node: u32) -> Value {
    connect(cluster, node).run("CLUSTER PLAN").unwrap()
}

/// The texts of a field in the rows of a part of the plan.
fn column(plan: &Value, part: &str, name: &str) -> Vec<String> {
    let rows = in_map(plan, part).map_or(&[][..], Value::list).iter();
    let values = rows.map(|row| in_map(row, name).unwrap());
    values
        .map(|it| {
            it.as_integer()
                .map_or_else(|| it.text(), |it| it.to_string())
        })
        .collect()
}

#[track_caller]
fn await_plan(cluster: &Cluster, node: u32, what: &str, holds: impl FnMut() -> bool) {
    let waited = wait_until(what, holds);
    assert!(
        waited.is_ok(),
        "{what}\n{:?}\n{:?}",
        plan(cluster, node),
        groups(cluster, node)
    );
}

#[track_caller]
fn order(cluster: &Cluster, node: u32, line: &str) {
    expect(cluster, node, line, &Value::ok());
}

fn await_members(cluster: &Cluster, node: u32, group: &str, members: &[u32]) {
    await_plan(cluster, node, &format!("{group} has {members:?}"), || {
        groups(cluster, node)
            .get(group)
            .is_some_and(|it| it.members == members)
    });
}

/// Nodes 1 to 3 in eu, which are the root group, and then these.
fn eu_and(others: &[&str]) -> Options {
    let regions = ["eu"; 3].iter().chain(others).map(|it| (*it).to_owned());
    Options {
        group: vec![1, 2, 3],
        regions: (1..).zip(regions).collect(),
        ..Options::direct(3 + others.len() as u32)
    }
}

#[test]
fn group_commands_work_through_a_node_that_is_in_no_group() {
    let cluster = Cluster::start(&eu_and(&["us"])).unwrap();
    for (line, told) in [
        ("GROUP CREATE g REGIONS eu", "such as eu:3"),
        ("GROUP CREATE g REGIONS ap:1", "the cluster has eu, us"),
        ("GROUP SET root REGIONS eu:3 LEADER us", "has no member"),
        ("GROUP SET nobody MANUAL", "unknown group"),
        ("GROUP REPLACE root 1 WITH 2", "is a member already"),
        ("CLUSTER DRAIN 9", "Unknown node 9"),
    ] {
        let error = expect_error(&cluster, 4, line, "ERR");
        assert!(error.contains(told), "{line}: {error}");
    }
    // The planner moves leaders, and a group makes one change at a time.
    order(&cluster, 4, "CLUSTER PLAN PAUSE");
    order(&cluster, 4, "GROUP CREATE g NODES 1 2");
    order(&cluster, 4, "PREFIX CREATE g: GROUP g");
    order(&cluster, 4, "SET g:key kept");
    order(&cluster, 4, "GROUP TRANSFER g 1");
    order(&cluster, 4, "GROUP REPLACE g 1 WITH 3");
    await_members(&cluster, 4, "g", &[2, 3]);
    let info = connect(&cluster, 4).run("GROUP INFO g").unwrap().text();
    let fields = ["this_node", "is_member", "members"].map(|name| field(&info, name));
    assert_eq!(fields, [Some("4"), Some("0"), Some("2")], "{info}");
    assert!(expect_error(&cluster, 4, "GROUP RECOVER g", "ERR").contains("is there"));

    // Only a rule lets the planner at the members.
    order(&cluster, 4, "GROUP SET g REGIONS eu:2 us:1");
    await_plan(&cluster, 4, "the step is shown", || {
        column(&plan(&cluster, 4), "steps", "command") == ["GROUP ADD g 4"]
    });
    assert_eq!(column(&plan(&cluster, 4), "steps", "state"), ["waiting"]);
    order(&cluster, 4, "CLUSTER PLAN RESUME");
    await_members(&cluster, 1, "g", &[2, 3, 4]);
    await_plan(&cluster, 1, "the rule is listed as met", || {
        let listed = &groups(&cluster, 1)["g"];
        (&*listed.regions, &*listed.rule) == ("eu:2 us:1", "REGIONS eu:2 us:1")
    });
    expect(&cluster, 4, "GET g:key", &Value::bytes("kept"));

    for _ in 0..2 {
        order(&cluster, 4, "GROUP CREATE h REGIONS eu:1 us:1");
    }
    await_members(&cluster, 4, "h", &[1, 4]);
    expect_error(&cluster, 4, "GROUP CREATE h REGIONS eu:2", "EXISTS");
}

#[test]
fn a_drained_node_hands_over_everything_and_clients_notice_nothing() {
    let mut options = eu_and(&["eu"]);
    options.tables = "regions = [\"eu:3\"]\n[[group]]\nname = \"one\"\nregions = { eu = 1 }\n\
                      [[prefix]]\nprefix = \"one:\"\ngroup = \"one\"\n"
        .to_owned();
    let cluster = Cluster::start(&options).unwrap();
    await_members(&cluster, 1, "one", &[4]);
    order(&cluster, 1, "PREFIX CREATE open: OPEN NODES 3 4 COPIES 1");
    (0..40).for_each(|number| order(&cluster, 1, &format!("SET open:{number} kept")));
    let clients = ["root", "one"].map(|name| Counting::start(&cluster, name, [1, 2], 1).unwrap());
    let await_drained = || {
        await_plan(&cluster, 1, "the node is empty", || {
            column(&plan(&cluster, 1), "draining", "remaining") == ["0"]
        });
    };
    order(&cluster, 1, "CLUSTER DRAIN 4");
    await_drained();
    // The planner would give the empty node a place in the root group at once, and a group makes one
    // change at a time. A step that has begun goes on in the pause.
    order(&cluster, 1, "CLUSTER PLAN PAUSE");
    order(&cluster, 1, "CLUSTER DRAIN 4 CANCEL");
    await_plan(&cluster, 1, "node 3 takes the lead", || {
        connect(&cluster, 1).run("GROUP TRANSFER root 3").unwrap() == Value::ok()
    });
    order(&cluster, 1, "CLUSTER DRAIN 3");
    order(&cluster, 1, "CLUSTER PLAN RESUME");
    await_drained();
    order(&cluster, 1, "CLUSTER FORGET 3");
    await_members(&cluster, 1, "root", &[1, 2, 4]);
    assert_eq!(column(&plan(&cluster, 1), "draining", "node"), [""; 0]);
    for clients in clients {
        clients.wait_for(10).unwrap();
        clients.stop().unwrap();
    }
    for number in 0..40 {
        expect(
            &cluster,
            2,
            &format!("GET open:{number}"),
            &Value::bytes("kept"),
        );
    }
}

#[test]
fn an_emptied_node_is_taken_in_again_and_a_dead_one_is_replaced() {
    let mut cluster = Cluster::start(&eu_and(&["eu"]).with("--replace-after", "5")).unwrap();
    let clients = Counting::start(&cluster, "count", [1, 4], 1).unwrap();
    cluster.kill(3).unwrap();
    cluster.wipe(3).unwrap();
    cluster.spawn(3).unwrap();
    await_plan(&cluster, 1, "the loss is reported", || {
        let reasons = column(&plan(&cluster, 1), "unmet", "reason").concat();
        reasons.starts_with("node 3 has lost its data directory, but the group has no rule")
    });
    order(&cluster, 4, "GROUP SET root REGIONS eu:3");
    await_plan(&cluster, 1, "node 3 is a member again", || {
        groups(&cluster, 4)["root"].configuration == 2
            && cluster.group_info(3, "is_member") == Some(1)
    });
    cluster.wait_until_ready(3).unwrap();
    cluster.kill(2).unwrap();
    await_members(&cluster, 1, "root", &[1, 3, 4]);
    clients.wait_for(10).unwrap();
    clients.stop().unwrap();
}

#[test]
fn no_group_is_put_on_a_node_without_room_for_it() {
    let cluster = Cluster::start(&eu_and(&["eu"])).unwrap();
    connect(&cluster, 1)
        .run("SETRANGE large 8000000 x")
        .unwrap();
    order(&cluster, 4, "CONFIG SET maxmemory 4mb");
    order(&cluster, 1, "GROUP SET root REGIONS eu:4");
    await_plan(&cluster, 1, "the lack of memory is reported", || {
        let reasons = column(&plan(&cluster, 1), "unmet", "reason").concat();
        reasons.contains("node 4 has no room below maxmemory")
    });
    assert_eq!(groups(&cluster, 1)["root"].members, [1, 2, 3]);
}
