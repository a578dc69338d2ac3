//! A cluster whose nodes do not all have links to each other.

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;
use bailiwick_ring::{COPIES, Id, Table};

const NODES: u32 = 12;

fn start(directory: &str) -> Cluster {
    let mut options = Options::direct(NODES)
        .with("--mesh-nodes", "0")
        .with("--ring-successors", "1")
        .with("--link-idle-timeout", "1000")
        .with("--threads", "1")
        .with("--peer-encryption", "off")
        .with("--directory", directory);
    options.group = vec![1];
    let mut cluster = Cluster::start(&options).unwrap();
    cluster
        .nodes()
        .for_each(|node| cluster.wait_until_ready(node).unwrap());
    until_closed(&cluster, &Vec::from_iter(1..=NODES));
    cluster
}

/// A list of nodes in the map that is the reply to a command.
fn nodes_in(cluster: &Cluster, node: u32, line: &str, name: &str) -> Vec<u32> {
    let reply = cluster.connect(node).unwrap().run(line).unwrap();
    let pair = reply
        .list()
        .chunks(2)
        .find(|pair| pair[0] == Value::bytes(name));
    let list = pair.map_or(&[][..], |pair| pair[1].list());
    list.iter()
        .map(|id| id.as_integer().unwrap() as u32)
        .collect()
}

fn table(node: u32, nodes: impl Iterator<Item = u32>) -> Table {
    Table::among(
        Id(node.into()),
        1,
        &Vec::from_iter(nodes.map(|id| Id(id.into()))),
    )
}

fn until_closed(cluster: &Cluster, running: &[u32]) {
    for &node in running {
        let table = table(node, running.iter().copied());
        let expected: Vec<u32> = table.successors().iter().map(|id| id.0 as u32).collect();
        let shown = |name| nodes_in(cluster, node, "CLUSTER RING", name);
        wait_until("a closed ring", || {
            shown("successors").starts_with(&expected[..COPIES])
                && shown("nodes").len() == running.len()
        })
        .unwrap();
    }
}

/// The nodes that need no link to this one, once they have none.
fn strangers(cluster: &Cluster, node: u32) -> Vec<u32> {
    let needs = |a, b: u32| table(a, 1..=NODES).neighbours().contains(&Id(b.into()));
    let far =
        (2..=NODES).filter(|&other| other != node && !needs(node, other) && !needs(other, node));
    far.inspect(|other| {
        cluster
            .wait_for_link(node, *other, "state", "idle")
            .unwrap()
    })
    .collect()
}

#[test]
fn links_open_for_requests_messages_and_new_members() {
    let cluster = start("full");
    let far = strangers(&cluster, 1);
    let mut first = cluster.lines(1);
    assert_eq!(cluster.lines(far[0]).call("SET k v"), "+OK");
    let mut blocked = cluster.lines(far[0]);
    blocked.send("BLPOP queue 0");

    let mut listener = cluster.lines(far[1]);
    listener.call("PSUBSCRIBE news.*");
    // On a busy machine a subscription may be answered before all know of it.
    wait_until("a link for messages", || {
        first.call("PUBLISH news.a early");
        cluster.link(1, far[1], "state").unwrap() == "up"
    })
    .unwrap();
    cluster.wait_for_link(1, far[1], "state", "idle").unwrap();
    for number in 0..50 {
        first.call(&format!("PUBLISH news.a {number}"));
    }
    let heard = std::iter::repeat_with(|| listener.read()).skip_while(|it| it.ends_with("early"));
    for (number, message) in (0..50).zip(heard) {
        assert!(message.ends_with(&format!("|{number}")), "{message}");
    }

    assert_eq!(first.call("RPUSH queue job"), ":1");
    assert!(blocked.read().ends_with("job"));
    assert_eq!(
        first.call(&format!("PREFIX CREATE shop: NODES {} AS shop", far[2])),
        "+OK"
    );
    assert_eq!(first.call("ACL SETUSER ann on >secret"), "+OK");
    assert_eq!(first.call(&format!("GROUP ADD root {}", far[1])), "+OK");
    for node in cluster.nodes() {
        cluster.lines(node).await_text("PREFIX LIST", "shop:");
        cluster.lines(node).await_text("AUTH ann secret", "+OK");
        assert_eq!(cluster.lines(node).call("INCR shop:n"), format!(":{node}"));
    }
}

#[test]
fn all_hear_that_nodes_are_gone_and_that_they_are_back() {
    let mut cluster = start("full");
    let next = table(5, 1..=NODES).successors()[0].0 as u32;
    cluster.kill(5).unwrap();
    cluster.kill(next).unwrap();
    let left: Vec<u32> = cluster
        .nodes()
        .filter(|it| ![5, next].contains(it))
        .collect();
    until_closed(&cluster, &left);
    assert_eq!(
        cluster.lines(1).call("PREFIX CREATE missed: GROUP root"),
        "+OK"
    );
    cluster.restart(5).unwrap();
    cluster.restart(next).unwrap();
    until_closed(&cluster, &Vec::from_iter(1..=NODES));
    cluster.lines(5).await_text("PREFIX LIST", "missed:");
}

#[test]
fn a_partial_directory_drops_records_and_finds_them_again() {
    const PREFIXES: usize = 24;
    let cluster = start("partial");
    let mut first = cluster.lines(1);
    assert_eq!(first.call("PREFIX CREATE p0: NODES 2 AS two"), "+OK");
    for n in 1..PREFIXES {
        assert_eq!(first.call(&format!("PREFIX CREATE p{n}: GROUP two")), "+OK");
    }
    for n in 0..PREFIXES {
        cluster.lines(2).await_text(&format!("SET p{n}:k v"), "+OK");
    }
    assert_eq!(first.call("PREFIX CREATE p0:deep: NODES 3 AS three"), "+OK");
    cluster.lines(3).await_text("SET p0:deep:k v", "+OK");
    let known = |node| {
        cluster
            .lines(node)
            .info("cluster", "directory_prefixes")
            .parse::<usize>()
            .unwrap()
            - 1
    };
    wait_until("few copies", || {
        let counts: Vec<usize> = (4..=NODES).map(known).collect();
        !counts.contains(&0) && counts.iter().sum::<usize>() <= COPIES * (PREFIXES + 2)
    })
    .unwrap();

    // Nodes 4 to 8 each get to the records in another way.
    wait_until("records of the keys in use", || {
        for n in 0..PREFIXES {
            assert_eq!(cluster.lines(4).call(&format!("GET p{n}:k")), "$1|v");
        }
        known(4) >= PREFIXES
    })
    .unwrap();
    let pairs: Vec<String> = (0..PREFIXES).map(|n| format!("p{n}:k w")).collect();
    cluster
        .lines(5)
        .await_text(&format!("MSET {}", pairs.join(" ")), "+OK");
    cluster
        .lines(6)
        .await_text("ROUTE EXPLAIN p0:deep:k", "three");
    cluster
        .lines(7)
        .await_text("PREFIX LIST", &format!("*{}|", PREFIXES + 2));
    assert_eq!(
        cluster.lines(8).call("DBSIZE"),
        format!(":{}", PREFIXES + 1)
    );

    wait_until("look-ups that end at the same holder", || {
        let [a, b] = [6, 9].map(|node| nodes_in(&cluster, node, "ROUTE EXPLAIN p1:k", "lookup"));
        a.first() == Some(&6) && b.first() == Some(&9) && a.last() == b.last()
    })
    .unwrap();
    assert_eq!(
        cluster.lines(10).call("PREFIX MOVE p0:deep: GROUP two"),
        "+OK"
    );
    cluster
        .lines(6)
        .await_text("ROUTE EXPLAIN p0:deep:k", "two");
    assert_eq!(cluster.lines(11).call("GET p0:deep:k"), "$1|v");
}
