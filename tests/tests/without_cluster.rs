//! Replies of a node without a cluster to commands about groups, prefixes and clusters: it is a
//! group of one that owns everything.

use bailiwick_harness::server::start;

#[test]
fn a_node_without_a_cluster_is_a_group_of_one() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    assert_eq!(client.call("SET k v"), "+OK");
    let reply = client.call("GROUP INFO");
    let (_, lines) = reply.split_once('|').expect("a bulk string");
    let lines: Vec<_> = lines.split('|').collect();
    // The entry that creates the databases, and the SET.
    let member = &format!(
        "member1:role=leader,connected=1,decided=2,applied=2,durable=2,checkpoint=0,\
                  lag=0,last_contact_ms=0,full=0,version={},level={}",
        env!("CARGO_PKG_VERSION"),
        bailiwick_replication::Level::CURRENT
    );
    assert_eq!(
        lines,
        [
            "group:root",
            "configuration:0",
            "this_node:1",
            "is_member:1",
            "leader:1",
            "decided:2",
            "applied:2",
            "waiters:0",
            "members:1",
            member,
        ]
    );
    assert_eq!(client.call("GROUP INFO root"), reply);
    let list = "*1|*12|$5|group|$4|root|$13|configuration|:0|$6|leader|:1|$7|members|*1|:1|\
        $7|regions|$9|default:1|$4|rule|$0";
    assert_eq!(client.call("GROUP LIST"), list);
    let mut client = node.lines().resp3();
    assert!(client.call("group info").starts_with('='));
    assert!(client.call("group list").starts_with("*1|%6|"));
}

#[test]
fn its_group_cannot_be_changed() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    for order in ["ADD", "REMOVE", "REPLACE", "TRANSFER"] {
        let reply = client.call(&format!("GROUP {order} root 2"));
        assert!(
            reply.starts_with("-ERR this node runs without a cluster"),
            "{reply}"
        );
        let reply = client.call(&format!("GROUP {order} root"));
        let name = order.to_ascii_lowercase();
        let expected = format!("-ERR wrong number of arguments for 'group|{name}' command");
        assert_eq!(reply, expected);
    }
    assert_eq!(
        client.call("GROUP INFO other"),
        "-ERR unknown group 'other'; this node has root"
    );
    assert_eq!(
        client.call("CLUSTER LINKS"),
        "-ERR This instance has cluster support disabled"
    );
    client.send("MULTI\nGROUP ADD root 2\nGROUP INFO\nEXEC");
    assert_eq!(client.read(), "+OK");
    let refusal = "-ERR Command not allowed inside a transaction";
    assert_eq!(client.read(), refusal);
    assert_eq!(client.read(), "+QUEUED");
    assert!(client.read().starts_with("-EXECABORT"));
}

#[test]
fn it_is_a_master_without_slaves() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    assert_eq!(client.call("SET k v"), "+OK");
    assert_eq!(client.call("ROLE"), "*3|$6|master|:2|*0");
    for (field, value) in [
        ("role", "master"),
        ("connected_slaves", "0"),
        ("master_repl_offset", "2"),
        ("group", "root"),
        ("node_id", "1"),
        ("leader_id", "1"),
    ] {
        assert_eq!(client.info("replication", field), value, "{field}");
    }
    let all = client.call("INFO");
    assert!(!all.contains("|master_host:"), "{all}");
    assert!(!all.contains("|checkpoint_transfer"), "{all}");
    assert!(all.contains("||# Replication|role:master|"), "{all}");
    assert!(
        all.contains("|cluster_enabled:0||# Keyspace|db0:keys=1,"),
        "{all}"
    );
}

#[test]
fn both_containers_have_help_and_documentation() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    let help = client.call("GROUP HELP");
    for line in [
        "ADD group node-id",
        "INFO [group]",
        "LIST",
        "TRANSFER group node-id",
    ] {
        assert!(help.contains(&format!("|+{line}|")), "{line} in {help}");
    }
    assert!(client.call("CLUSTER HELP").contains("|+LINKS|"));
    let docs = client.call("COMMAND DOCS group|add cluster|links");
    assert!(docs.starts_with("*4|$9|group|add|"), "{docs}");
    // Group and node, in the words of the documentation.
    assert!(docs.contains("|$7|node-id|$4|type|$7|integer|"), "{docs}");
    assert_eq!(
        client.call("GROUP NOSUCH"),
        "-ERR unknown subcommand 'NOSUCH'. Try GROUP HELP."
    );
}

#[test]
fn a_single_node_owns_every_key() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    assert_eq!(client.call("SET k v"), "+OK");
    let row = "$6|prefix|$0||$5|epoch|:1|$5|group|$4|root";
    assert_eq!(client.call("PREFIX OWNER eu:1"), format!("*6|{row}"));
    assert_eq!(client.call("PREFIX LIST"), format!("*1|*6|{row}"));
    assert_eq!(client.call("PREFIX LIST eu:"), "*0");
    let info = client.call("PREFIX INFO \"\"");
    let head = format!(
        "*18|{row}|$6|parent|$-1|$12|parent-group|$-1|$8|children|*0|$4|keys|:1|$5|bytes|:"
    );
    assert!(info.starts_with(&head), "{info}");
    assert!(info.ends_with("|$7|handoff|$-1"), "{info}");
    assert_eq!(
        client.call("PREFIX INFO eu:"),
        "-ERR there is no prefix 'eu:'; see PREFIX LIST, or PREFIX OWNER for a key"
    );
    let mut client = node.lines().resp3();
    assert!(client.call("prefix owner k").starts_with("%3|"));
}

#[test]
fn it_hands_nothing_out() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    for order in [
        "PREFIX CREATE eu: GROUP eu",
        "PREFIX CREATE eu: NODES 1 2 3 AS eu",
        "PREFIX MOVE eu: GROUP eu",
        "PREFIX DROP eu:",
        "GROUP CREATE eu NODES 1 2 3",
    ] {
        let reply = client.call(order);
        assert!(
            reply.starts_with("-ERR this node runs without a cluster"),
            "{order}: {reply}"
        );
    }
    for nonsense in [
        "PREFIX CREATE eu: GROUPS eu",
        "PREFIX CREATE eu: GROUP eu AS x",
        "PREFIX MOVE eu: NODES 1",
        "GROUP CREATE eu NODE 1",
    ] {
        assert_eq!(client.call(nonsense), "-ERR syntax error", "{nonsense}");
    }
    assert_eq!(
        client.call("PREFIX CREATE eu:"),
        "-ERR wrong number of arguments for 'prefix|create' command"
    );
    assert!(
        client
            .call("PREFIX LIST a b")
            .starts_with("-ERR unknown subcommand or wrong")
    );
}

#[test]
fn internal_commands_are_unknown_to_clients() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    for name in ["_DELEGATE", "_OWNS", "_STATUS", "_COMMIT", "_FOUNDED"] {
        let reply = client.call(&format!("{name} a"));
        let expected = format!("-ERR unknown command '{name}', with args beginning with: 'a' ");
        assert_eq!(reply, expected);
    }
}

#[test]
fn prefix_has_help_and_documentation() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    let help = client.call("PREFIX HELP");
    for line in [
        "CREATE prefix <GROUP group | NODES node-id [node-id ...] | OPEN | \
         SPREAD <GROUPS group [group ...] | REGION region>> [AS group] \
         [NODES node-id [node-id ...] | REGIONS region [region ...]] \
         [COPIES copies] [READ quorum] [WRITE quorum] \
         [CONFLICTS rule] [WITHIN region [region ...]] \
         [READERS region [region ...] [FRESH]] [EACH delimiter [FOLLOW seconds]] \
         [FEED stream [MAXLEN count] [MAXBYTES size] [VALUES [bytes]]] [MAXMEMORY size] \
         [MAXMEMORY-POLICY policy] [MAXOPS rate] [STORE tier] [MAXDISK size] [LITERAL]",
        "DROP prefix [CONFLICTS rule]",
        "INFO prefix",
        "LIST [under] [CURSOR cursor] [COUNT count]",
        "MOVE prefix [SLOTS slots] <GROUP group | OPEN> [NODES node-id [node-id ...] | REGIONS region \
         [region ...]] [COPIES copies] [READ quorum] [WRITE quorum] [CONFLICTS rule]",
        "OWNER name",
    ] {
        assert!(help.contains(&format!("|+{line}|")), "{line} in {help}");
    }
    assert!(
        client
            .call("GROUP HELP")
            .contains("|+CREATE group <NODES node-id [node-id ...] | REGIONS")
    );
    let docs = client.call("COMMAND DOCS prefix|create");
    assert!(docs.starts_with("*2|$13|prefix|create|"), "{docs}");
}

#[test]
fn a_node_without_a_cluster_has_cluster_support_disabled() {
    let node = start(&[]).unwrap();
    let mut client = node.lines();
    let disabled = "-ERR This instance has cluster support disabled";
    for request in [
        "INFO",
        "MYID",
        "NODES",
        "SLOTS",
        "SHARDS",
        "KEYSLOT a",
        "COUNTKEYSINSLOT 1",
        "GETKEYSINSLOT 1 1",
        "COUNT-FAILURE-REPORTS x",
        "REPLICAS x",
        "RESET",
        "LINKS",
    ] {
        assert_eq!(
            client.call(&format!("CLUSTER {request}")),
            disabled,
            "{request}"
        );
    }
    assert_eq!(
        client.call("CLUSTER FOO"),
        "-ERR unknown subcommand 'FOO'. Try CLUSTER HELP."
    );
    assert_eq!(
        client.call("CLUSTER SLOTS x"),
        "-ERR wrong number of arguments for 'cluster|slots' command"
    );
    let explained = client.call("ROUTE EXPLAIN foo");
    assert!(
        explained.contains("|$4|hops|:0|$4|slot|:12182"),
        "{explained}"
    );
    for internal in ["_SCAN 0", "_COUNT", "_RANDOMKEY", "_FLUSH ALL"] {
        let reply = client.call(internal);
        assert!(reply.starts_with("-ERR unknown command '_"), "{reply}");
    }
}
