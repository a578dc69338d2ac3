//! Keyspace events and shard channels for cluster clients, which subscribe at the masters.

use bailiwick_harness::slots::slot_of;

use super::{move_range, order, three_groups};

#[test]
fn each_event_comes_once_from_the_master_of_its_slot_and_a_move_makes_none() {
    let cluster = three_groups();
    order(&cluster, "PREFIX SET '' SPREAD GROUPS a b");
    let mut listeners = [1, 2, 3].map(|node| {
        let mut client = cluster.redirecting_lines(node);
        assert_eq!(client.call("CONFIG SET notify-keyspace-events KA"), "+OK");
        assert!(
            client
                .call("SUBSCRIBE __keyspace@0__:k end")
                .contains("subscribe")
        );
        client.read();
        client
    });
    for (group, master) in [("a", 1), ("b", 2), ("root", 0)] {
        move_range(&cluster, "", "k", group);
        order(&cluster, "SET k 1");
        assert_eq!(
            listeners[master].read(),
            "*3|$7|message|$16|__keyspace@0__:k|$3|set"
        );
        // It goes the way of the event to the other nodes, behind it.
        cluster.lines(master as u32 + 1).call("PUBLISH end .");
        for listener in &mut listeners {
            assert_eq!(listener.read(), "*3|$7|message|$3|end|$1|.", "in {group}");
        }
    }
}

#[test]
fn a_shard_channel_is_left_when_its_slot_moves_and_goes_on_at_the_new_master() {
    let cluster = three_groups();
    order(&cluster, "PREFIX SET '' SPREAD GROUPS a b");
    let (mut old, mut plain) = (cluster.redirecting_lines(1), cluster.lines(1));
    assert_eq!(
        old.call("SSUBSCRIBE stays"),
        "*3|$10|ssubscribe|$5|stays|:1"
    );
    assert_eq!(old.call("SSUBSCRIBE news"), "*3|$10|ssubscribe|$4|news|:2");
    assert_eq!(
        plain.call("SSUBSCRIBE news"),
        "*3|$10|ssubscribe|$4|news|:1"
    );
    move_range(&cluster, "", "news", "a");
    // The old master passes on no message, whether or not it has looked at its subscribers yet.
    for node in [1, 2] {
        assert!(
            cluster
                .lines(node)
                .call("SPUBLISH news late")
                .starts_with(':')
        );
        assert_eq!(plain.read(), "*3|$8|smessage|$4|news|$4|late");
    }
    assert_eq!(old.read(), "*3|$12|sunsubscribe|$4|news|:1");
    let moved = format!(
        "-MOVED {} {}",
        slot_of("news"),
        cluster.redirecting_address(2)
    );
    assert_eq!(old.call("SSUBSCRIBE news"), moved);
    assert_eq!(cluster.redirecting_lines(1).call("SPUBLISH news 0"), moved);

    let mut new = cluster.redirecting_lines(2);
    assert_eq!(new.call("SSUBSCRIBE news"), "*3|$10|ssubscribe|$4|news|:1");
    assert_eq!(cluster.redirecting_lines(2).call("SPUBLISH news 1"), ":1");
    for listener in [&mut new, &mut plain] {
        assert_eq!(listener.read(), "*3|$8|smessage|$4|news|$1|1");
        assert_eq!(listener.call("PING"), "*2|$4|pong|$0");
    }
    assert_eq!(cluster.redirecting_lines(1).call("SPUBLISH stays 2"), ":1");
    assert_eq!(old.read(), "*3|$8|smessage|$5|stays|$1|2");
    move_range(&cluster, "", "stays", "b");
    assert_eq!(old.read(), "*3|$12|sunsubscribe|$5|stays|:0");
    assert_eq!(old.call("PING"), "+PONG");
}
