//! Messages from any node to subscribers on every node.

use bailiwick_harness::client::{Client, Value, request};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::wait_until;

fn listen(world: &World, node: u32, line: &str) -> Client {
    let mut client = world.cluster.connect(node).unwrap();
    client.send(&request(line.split(' '))).unwrap();
    for _ in line.split(' ').skip(1) {
        client.read().unwrap();
    }
    client
}

fn payload(message: &Value) -> String {
    message.list().last().map(Value::text).unwrap_or_default()
}

#[test]
fn a_message_from_any_node_reaches_the_listeners_on_every_node_in_order() {
    const MESSAGES: usize = 200;
    let world = World::start(&Layout::three(1)).unwrap();
    world.set_around("us", Rule::slow(3, 5));
    let nodes: Vec<u32> = world.cluster.nodes().collect();
    let mut listeners: Vec<Client> = nodes
        .iter()
        .flat_map(|node| {
            ["SUBSCRIBE news", "PSUBSCRIBE n*s", "SSUBSCRIBE shard"].map(|line| (node, line))
        })
        .map(|(node, line)| listen(&world, *node, line))
        .collect();
    // The subscription is acknowledged, and so known to all nodes: messages that are published from
    // now on arrive.
    for publisher in &nodes {
        let mut client = world.cluster.connect(*publisher).unwrap();
        let mut bytes = Vec::new();
        for n in 0..MESSAGES {
            let text = format!("{publisher}:{n}");
            bytes.extend(request(["PUBLISH", "news", &text]));
            bytes.extend(request(["SPUBLISH", "shard", &text]));
        }
        client.send(&bytes).unwrap();
        for _ in 0..MESSAGES {
            // As in Redis, only the receivers on the publisher's node are counted.
            assert_eq!(client.read().unwrap(), Value::Integer(2));
            assert_eq!(client.read().unwrap(), Value::Integer(1));
        }
        for listener in &mut listeners {
            for n in 0..MESSAGES {
                let message = listener.read().unwrap();
                assert_eq!(payload(&message), format!("{publisher}:{n}"));
            }
        }
    }
}

#[test]
fn nobody_is_sent_what_nobody_there_listens_to() {
    let world = World::start(&Layout::three(1)).unwrap();
    let mut listener = listen(&world, 2, "SUBSCRIBE here");
    let mut publisher = world.cluster.connect(1).unwrap();
    for line in [
        "PUBLISH elsewhere 1",
        "PUBLISH here 2",
        "SPUBLISH here 3",
        "PUBLISH here 4",
    ] {
        assert_eq!(publisher.run(line).unwrap(), Value::Integer(0));
    }
    assert_eq!(payload(&listener.read().unwrap()), "2");
    assert_eq!(payload(&listener.read().unwrap()), "4");
    listener.run("UNSUBSCRIBE").unwrap();
    let mut again = listen(&world, 2, "SUBSCRIBE other");
    publisher.run("PUBLISH here 5").unwrap();
    publisher.run("PUBLISH other 6").unwrap();
    assert_eq!(payload(&again.read().unwrap()), "6");
    assert_eq!(
        listener.run("PING").unwrap(),
        Value::Status("PONG".to_owned())
    );
}

#[test]
fn the_others_go_on_when_a_node_is_killed_and_it_listens_again_when_it_is_back() {
    let mut world = World::start(&Layout::three(1)).unwrap();
    let mut survivor = listen(&world, 2, "SUBSCRIBE news");
    drop(listen(&world, 3, "SUBSCRIBE news"));
    world.cluster.kill(3).unwrap();
    let mut publisher = world.cluster.connect(1).unwrap();
    for n in 0..50 {
        publisher.call(["PUBLISH", "news", &n.to_string()]).unwrap();
        assert_eq!(payload(&survivor.read().unwrap()), n.to_string());
    }
    world.cluster.restart(3).unwrap();
    let mut back = listen(&world, 3, "SUBSCRIBE news");
    // The link may come up after the subscription; messages sent before then are lost.
    let mut n = 0;
    back.set_timeout(std::time::Duration::from_millis(20))
        .unwrap();
    let first = loop {
        publisher
            .call(["PUBLISH", "news", &format!("again {n}")])
            .unwrap();
        n += 1;
        assert!(n < 3000, "nothing arrives");
        if let Ok(message) = back.read() {
            break payload(&message);
        }
    };
    assert!(first.starts_with("again "), "{first}");
}

#[test]
fn what_a_script_publishes_reaches_the_listeners_on_every_node_once() {
    let world = World::start(&Layout::three(1)).unwrap();
    let nodes: Vec<u32> = world.cluster.nodes().collect();
    let listeners = nodes
        .iter()
        .map(|&node| listen(&world, node, "SUBSCRIBE news"));
    let mut listeners: Vec<Client> = listeners.collect();
    let script =
        "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('PUBLISH', 'news', ARGV[1])";
    let mut published = Vec::new();
    for node in &nodes {
        let mut client = world.cluster.connect(*node).unwrap();
        for key in ["eu:key", "us:key", "ap:key", "key"] {
            let text = format!("{node} {key}");
            let reply = client.call(["EVAL", script, "1", key, &text]).unwrap();
            // The node has one listener, which it counts if it is a member of the group.
            assert!(matches!(reply, Value::Integer(0 | 1)), "{text}: {reply:?}");
            published.push(text);
        }
    }
    published.sort();
    let mut publisher = world.cluster.connect(nodes[0]).unwrap();
    for listener in &mut listeners {
        let messages = published.iter().map(|_| payload(&listener.read().unwrap()));
        let mut messages: Vec<String> = messages.collect();
        messages.sort();
        assert_eq!(messages, published);
    }
    publisher.run("PUBLISH news end").unwrap();
    for listener in &mut listeners {
        assert_eq!(payload(&listener.read().unwrap()), "end");
    }
}

#[test]
fn short_subscriptions_of_one_stem_get_messages_from_a_node_that_has_not_heard_of_them() {
    let cluster = crate::cluster::distance::far_apart(&Options::relayed(3), 60);
    let (mut listener, mut publisher) = (cluster.connect(1).unwrap(), cluster.connect(2).unwrap());
    for n in 0..20 {
        let channel = format!("reply:{n}");
        listener.call(["SUBSCRIBE", &channel]).unwrap();
        publisher.call(["PUBLISH", &channel, "done"]).unwrap();
        assert_eq!(payload(&listener.read().unwrap()), "done");
        listener.call(["UNSUBSCRIBE", &channel]).unwrap();
        if n == 10 {
            listener.run("PSUBSCRIBE reply:*").unwrap();
            listener.run("PUNSUBSCRIBE reply:*").unwrap();
        }
    }
    assert_eq!(listener.run("PUBSUB NUMPAT").unwrap(), Value::Integer(0));
    // Only a stem makes node 2 send a message whose subscription cannot have reached it.
    cluster.relay().hold_one_way(1, 2);
    listener.run("SUBSCRIBE reply:99").unwrap();
    publisher.run("PUBLISH reply:99 unheard").unwrap();
    cluster.relay().heal();
    assert_eq!(payload(&listener.read().unwrap()), "unheard");
}

#[test]
fn a_burst_beyond_the_window_arrives_once_and_in_order_although_the_link_breaks() {
    let world = World::start(&Layout::three(1)).unwrap();
    let (cluster, mut listener) = (&world.cluster, listen(&world, 2, "SUBSCRIBE news"));
    let mut publisher = cluster.connect(1).unwrap();
    let text = |n: usize| format!("{n}{}", "x".repeat(100_000));
    cluster.relay().hold_one_way(2, 1);
    for n in 0..150 {
        publisher.call(["PUBLISH", "news", &text(n)]).unwrap();
        if n == 120 {
            cluster.relay().set_both(1, 2, Rule::CUT);
            wait_until("the end of the link", || {
                cluster.link(1, 2, "state").unwrap() != "up"
            })
            .unwrap();
        }
    }
    let backlog = || {
        cluster
            .lines(1)
            .info("stats", "pubsub_backlog_bytes")
            .parse::<u64>()
            .unwrap()
    };
    assert!((15_000_000..16_000_000).contains(&backlog()));
    cluster.relay().heal();
    for n in 0..150 {
        assert!(payload(&listener.read().unwrap()) == text(n), "message {n}");
    }
    wait_until("an empty outbox", || backlog() == 0).unwrap();
    assert_eq!(
        cluster.lines(1).info("stats", "pubsub_dropped_messages"),
        "0"
    );
}

#[test]
fn only_the_subscribers_whose_messages_exceed_their_limit_on_another_node_are_disconnected() {
    let world =
        World::start(&Layout::three(1).with("--client-output-buffer-limit", "pubsub 1mb 0 0"))
            .unwrap();
    let cluster = &world.cluster;
    let [mut flooded, mut quiet] =
        ["PSUBSCRIBE fl*", "SUBSCRIBE quiet"].map(|it| listen(&world, 2, it));
    cluster.relay().set_both(1, 2, Rule::CUT);
    wait_until("the end of the link", || {
        cluster.link(1, 2, "state").unwrap() != "up"
    })
    .unwrap();
    let mut publisher = cluster.connect(1).unwrap();
    publisher.run("PUBLISH quiet kept").unwrap();
    for _ in 0..12 {
        publisher
            .call(["PUBLISH", "flood", &"x".repeat(100_000)])
            .unwrap();
    }
    cluster.relay().heal();
    assert_eq!(payload(&quiet.read().unwrap()), "kept");
    assert!(flooded.read_to_end().unwrap().is_empty());
}

#[test]
fn pipelined_subscriptions_are_all_in_effect_before_the_first_is_confirmed() {
    let cluster = crate::cluster::distance::far_apart(&Options::relayed(3), 60);
    let (mut listener, mut publisher) = (cluster.lines(1), cluster.lines(2));
    let lines = Vec::from_iter((0..100).map(|n| format!("SUBSCRIBE user{n}\nPING")));
    listener.call(&lines.join("\n"));
    publisher.call("PUBLISH user99 hello");
    let last = (0..200).map(|_| listener.read()).last();
    assert_eq!(last.unwrap(), "*3|$7|message|$6|user99|$5|hello");
}

#[test]
fn the_standalone_view_counts_the_subscribers_of_all_nodes() {
    for mesh_nodes in ["16", "0"] {
        let layout = Layout::three(1).with("--client-view", "standalone");
        let world = World::start(&layout.with("--mesh-nodes", mesh_nodes)).unwrap();
        let mut listeners =
            Vec::from([1, 2, 2, 3].map(|node| listen(&world, node, "SUBSCRIBE news")));
        listeners.extend([2, 3].map(|node| listen(&world, node, "PSUBSCRIBE n*")));
        listeners.push(listen(&world, 3, "SSUBSCRIBE news"));
        let mut client = world.cluster.lines(1);
        let mut expect =
            |line: &str, reply: &str| wait_until(line, || client.call(line) == reply).unwrap();
        expect(
            "PUBSUB NUMSUB news none news",
            "*6|$4|news|:4|$4|none|:0|$4|news|:4",
        );
        expect("PUBSUB NUMPAT", ":1");
        expect("PUBSUB SHARDCHANNELS n*", "*1|$4|news");
        expect("PUBLISH news x", ":6");
        expect("SPUBLISH news x", ":1");
        expect(
            "EVAL \"return redis.call('publish', 'news', 'x')\" 1 eu:k",
            ":6",
        );
        expect(
            "EVAL \"return redis.call('publish', 'news', 'x')\" 1 us:k",
            ":6",
        );
        listeners.remove(1);
        expect("PUBLISH news x", ":5");
        // A node with this much text in its names does not announce them.
        let mut greedy = listen(&world, 3, "SUBSCRIBE news");
        for n in 0..17 {
            greedy
                .call(["SUBSCRIBE", &format!("{n}{}", "x".repeat(1 << 20))])
                .unwrap();
        }
        assert_eq!(client.call("PUBSUB NUMSUB news"), "*2|$4|news|:4");
    }
}

#[test]
fn a_node_that_is_cut_off_refuses_to_count_subscribers() {
    let mut options = Options::relayed(4).with("--client-view", "standalone");
    options.group = vec![1, 2, 3];
    let cluster = Cluster::start(&options).unwrap();
    let mut holder = cluster.lines(1);
    holder.call("SUBSCRIBE lock");
    let (count, held) = ("PUBSUB NUMSUB lock", "*2|$4|lock|:1");
    // A member, and a node without a group.
    for node in [3, 4] {
        let mut client = cluster.lines(node);
        cluster.wait_for_links().unwrap();
        wait_until("the holder counts", || client.call(count) == held).unwrap();
        // The link to the holder ends at once, and the others only when they have been silent.
        cluster.relay().set_all_of(node, Rule::HELD);
        cluster.relay().set_both(node, 1, Rule::CUT);
        wait_until("the refusal", || {
            let reply = client.call(count);
            assert!(reply == held || reply.starts_with('-'), "{reply}");
            reply.starts_with("-CLUSTERDOWN")
        })
        .unwrap();
        for question in ["CHANNELS", "NUMPAT", "SHARDCHANNELS", "SHARDNUMSUB lock"] {
            let reply = client.call(&format!("PUBSUB {question}"));
            assert!(reply.starts_with("-CLUSTERDOWN"), "{question}: {reply}");
        }
        // The reply of PUBLISH is the number of receivers, which stays true.
        let mut listener = cluster.lines(node);
        listener.call("SUBSCRIBE lock");
        assert_eq!(client.call("PUBLISH lock x"), ":1");
        assert_eq!(listener.read(), "*3|$7|message|$4|lock|$1|x");
        listener.call("UNSUBSCRIBE");
        let mut other = cluster.lines(2);
        wait_until("the majority counts", || other.call(count) == held).unwrap();
        cluster.relay().heal();
        wait_until("the holder counts again", || client.call(count) == held).unwrap();
    }
}

#[test]
fn messages_overtake_the_confirmation_of_another_subscription() {
    let cluster = crate::cluster::distance::far_apart(&Options::relayed(3), 200);
    let mut publisher = cluster.lines(1);
    let mut round = 0;
    // On a busy machine, the confirmation can come before the message is published.
    wait_until("a message before the confirmation", || {
        round += 1;
        let (mut listener, new) = (cluster.lines(1), format!("__new{round}"));
        listener.call("SUBSCRIBE old");
        listener.send(&format!("SUBSCRIBE {new}"));
        wait_until("the subscription", || {
            publisher
                .call(&format!("PUBSUB NUMSUB {new}"))
                .ends_with(":1")
        })
        .unwrap();
        publisher.call("PUBLISH old first");
        publisher.call(&format!("PUBLISH {new} second"));
        let received = [(); 3].map(|()| listener.read());
        assert!(received[2].ends_with("second"), "{received:?}");
        received[0].ends_with("first")
    })
    .unwrap();
}

/// Starts four nodes, of which the last is no member, and the first leads.
fn with_outsider() -> Cluster {
    let mut options = Options::relayed(4).with("--notify-keyspace-events", "K$");
    options.group = vec![1, 2, 3];
    let cluster = Cluster::start(&options).unwrap();
    for node in 1..=3 {
        cluster.wait_for_link(4, node, "state", "up").unwrap();
    }
    lead(&cluster, 1);
    cluster
}

fn lead(cluster: &Cluster, node: u32) {
    let line = format!("GROUP TRANSFER root {node}");
    cluster.lines(node).await_reply(&line, "+OK");
}

fn set_and_publish(cluster: &Cluster, number: u32, repeats: usize) {
    let script =
        "redis.call('SET', KEYS[1], 1) redis.call('PUBLISH', 'news', KEYS[1]:rep(ARGV[1]))";
    assert_eq!(
        cluster
            .lines(2)
            .call(&format!("EVAL \"{script}\" 1 k{number} {repeats}")),
        "$-1"
    );
}

#[test]
fn events_and_messages_of_scripts_arrive_once_across_changes_of_leader() {
    let mut cluster = with_outsider();
    set_and_publish(&cluster, 0, 1);
    cluster.wait_for_agreement().unwrap();
    let mut listeners = Vec::new();
    for node in 2..=4 {
        for line in ["SUBSCRIBE news", "PSUBSCRIBE __keyspace@0__:*"] {
            let mut listener = cluster.lines(node);
            listener.call(line);
            listeners.push(listener);
        }
    }
    let mut expect = |number: u32| {
        for listener in &mut listeners {
            let message = listener.read();
            assert!(
                message.contains(&format!("k{number}")),
                "{number}: {message}"
            );
        }
    };
    for (number, leader) in [(1, 2), (2, 3), (3, 1)] {
        set_and_publish(&cluster, number, 1);
        lead(&cluster, leader);
        expect(number);
    }
    cluster.relay().set_both(1, 4, Rule::CUT);
    set_and_publish(&cluster, 4, 1);
    cluster.kill(1).unwrap();
    expect(4);
    cluster.relay().heal();
    cluster.restart(1).unwrap();
    lead(&cluster, 1);
    set_and_publish(&cluster, 5, 1);
    cluster.terminate(1).unwrap();
    set_and_publish(&cluster, 6, 1);
    expect(5);
    expect(6);
}

#[test]
fn a_subscriber_is_disconnected_if_the_new_leader_cannot_repeat_a_message() {
    let mut cluster = with_outsider();
    let mut listener = cluster.lines(4);
    listener.call("SUBSCRIBE news");
    set_and_publish(&cluster, 1, 1);
    assert!(listener.read().ends_with("k1"));
    cluster.relay().set_all_of(4, Rule::CUT);
    set_and_publish(&cluster, 2, 2_200_000);
    cluster.kill(cluster.wait_for_leader().unwrap()).unwrap();
    cluster.relay().heal();
    assert_eq!(listener.read_to_end(), "");
}

#[test]
fn the_crash_of_a_publishers_node_disconnects_its_subscribers_in_the_standalone_view() {
    let mut cluster =
        Cluster::start(&Options::relayed(3).with("--client-view", "standalone")).unwrap();
    let [mut hearer, mut other] = ["news", "local"].map(|channel| {
        let mut listener = cluster.lines(2);
        listener.call(&format!("SUBSCRIBE {channel}"));
        listener
    });
    let mut publish = |cluster: &Cluster| {
        wait_until("the subscriber", || {
            cluster.lines(1).call("PUBLISH news heard") == ":1"
        })
        .unwrap();
        assert!(hearer.read().ends_with("heard"));
    };
    publish(&cluster);
    cluster.terminate(1).unwrap();
    cluster.restart(1).unwrap();
    publish(&cluster);
    cluster.relay().set_both(1, 2, Rule::CUT);
    wait_until("the end of the link", || {
        cluster.link(1, 2, "state").unwrap() != "up"
    })
    .unwrap();
    cluster.lines(1).call("PUBLISH news lost");
    cluster.kill(1).unwrap();
    cluster.relay().heal();
    cluster.restart(1).unwrap();
    assert_eq!(hearer.read_to_end(), "");
    assert_eq!(other.call("PING"), "*2|$4|pong|$0");
}

#[test]
fn a_restarted_node_keeps_messages_for_a_node_that_it_has_not_reached() {
    let mut cluster = with_outsider();
    let mut listener = cluster.lines(4);
    listener.call("SUBSCRIBE news");
    cluster.terminate(3).unwrap();
    cluster.relay().set_both(3, 4, Rule::CUT);
    cluster.spawn(3).unwrap();
    wait_until("its port", || cluster.connect(3).is_ok()).unwrap();
    assert_eq!(cluster.lines(3).call("PUBLISH news early"), ":0");
    cluster.relay().heal();
    assert!(listener.read().ends_with("early"));
}

#[test]
fn a_subscriber_on_a_starting_node_gets_no_earlier_events() {
    let mut cluster = with_outsider();
    cluster.kill(3).unwrap();
    (0..50).for_each(|number| set_and_publish(&cluster, number, 1));
    cluster.spawn(3).unwrap();
    wait_until("its port", || cluster.connect(3).is_ok()).unwrap();
    let mut listener = cluster.lines(3);
    listener.call("PSUBSCRIBE __keyspace@0__:*");
    set_and_publish(&cluster, 50, 1);
    assert!(listener.read().ends_with(":k50|$3|set"));
}
