//! The recovery from the loss of the root group, as the manual describes it.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;

use super::expect_tool;

const LIBRARY: &str = "#!lua name=it\nredis.register_function('seven', function() return 7 end)";

#[test]
fn the_other_groups_are_restored_into_a_new_cluster_without_the_root_group() {
    let options = Options {
        joined: true,
        group: vec![1],
        ..Options::direct(3)
    };
    let mut old = Cluster::start(&options).unwrap();
    let mut client = old.lines(2);
    let setup = [
        "GROUP CREATE a NODES 2",
        "GROUP CREATE b NODES 3",
        "PREFIX CREATE s: GROUP a",
        "PREFIX CREATE t: GROUP b",
        "PREFIX CREATE cart: OPEN COPIES 3 READ 2 WRITE 2",
        "PREFIX SET t: MAXMEMORY 10mb",
        "ACL SETUSER app on >secret ~* +@all",
        "SET in-root 1",
    ];
    client.run_all(&setup);
    let keys = Vec::from_iter((0..40).map(|n| format!("{}:{n}", ["s", "t"][n % 2])));
    for key in &keys {
        let owner = format!("PREFIX OWNER {key}");
        wait_until(&owner, || !client.call(&owner).contains("|group|$4|root")).unwrap();
        client.run_all(&[&format!("SET {key} {key}")]);
    }
    // Some ranges are still moving when the root group is lost.
    let spread = "PREFIX SET s: SPREAD GROUPS a b";
    client.await_reply(spread, "+OK");
    let is_open = || client.call("CLUSTER STATUS").contains(r#""stage":"open""#);
    wait_until("the prefix is open", is_open).unwrap();
    client.run_all(&["SET cart:1 shoes"]);
    let loaded = old.connect(2).unwrap().call(["FUNCTION", "LOAD", LIBRARY]);
    assert_eq!(loaded.unwrap().text(), "it");
    let fence = |reply: String| reply[1..].parse::<u64>().expect(&reply);

    old.kill(1).unwrap();
    let token = fence(client.call("SET t:lock me NX FENCE"));
    let path = |node| old.launch(node).data_path().to_str().unwrap().to_owned();
    let (second, third, carts) = (path(2), path(3), path(1) + "/carts.rdb");
    let from = old.address(2).to_string();
    let export = [
        "export", &carts, "--from", &from, "--scan", "--match", "cart:*",
    ];
    expect_tool(&export, 0, "1 keys exported");
    for node in [2, 3] {
        assert_eq!(old.terminate(node).unwrap(), 0);
    }

    let new = Cluster::start(&Options::direct(3)).unwrap();
    let to = new.address(1).to_string();
    let restore = [
        "restore",
        "--from-data",
        &second,
        "--from-data",
        &third,
        "--at",
        "latest",
        "--to",
        &to,
    ];
    expect_tool(&restore, 1, "Nothing was restored");
    let partial = [&restore[..], &["--partial"]].concat();
    expect_tool(&partial, 3, "the root group is lost");
    expect_tool(&["import", &carts, "--to", &to], 0, "");

    let mut client = new.lines(2);
    assert_eq!(client.call("AUTH app secret"), "+OK");
    for key in &keys {
        assert_eq!(
            client.call(&format!("GET {key}")),
            format!("${}|{key}", key.len())
        );
    }
    assert_eq!(client.call("GET cart:1"), "$5|shoes");
    assert_eq!(client.call("EXISTS in-root"), ":0");
    assert_eq!(client.call("FCALL seven 0"), ":7");
    assert!(fence(client.call("SET t:next me NX FENCE")) > token);
    let policies = client.call("PREFIX POLICIES t:");
    assert!(policies.contains("MAXMEMORY"), "{policies}");
}
