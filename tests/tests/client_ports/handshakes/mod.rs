//! What libraries for Java, .NET and Go send when they connect, replayed on each port of each node.

mod needs;

use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Address, Client, Value, request};
use bailiwick_harness::cluster::Cluster;
use bailiwick_harness::server::wait_until;

use self::needs::{Need, Target};
use super::{Port, spread_cluster};

type Step = (&'static str, Need);

/// The requests on a connection to each port. Each inner list is sent as one pipeline.
struct Library {
    name: &'static str,
    plain: &'static [&'static [Step]],
    cluster: &'static [&'static [Step]],
    sentinel: &'static [&'static [Step]],
}

const HELLO: Step = ("HELLO 3", Need::Hello);
const PING: Step = ("PING", Need::Text("PONG"));
const NAME: Step = ("CLIENT SETINFO LIB-NAME library(,1.0)", Need::AnyReply);
const VERSION: Step = ("CLIENT SETINFO LIB-VER 1.0", Need::AnyReply);
const MAINTENANCE: Step = (
    "CLIENT MAINT_NOTIFICATIONS on moving-endpoint-type internal-ip",
    Need::AnyReply,
);
const TRACKING: Step = ("CLIENT TRACKING ON", Need::Text("OK"));
const ROLE: Step = ("ROLE", Need::Role);
const REPLICATION: Step = ("INFO replication", Need::InfoRole);
const SERVER: Step = ("INFO server", Need::InfoMode);
const SLOTS: Step = ("CLUSTER SLOTS", Need::Slots);
const NODES: Step = ("CLUSTER NODES", Need::Nodes);
const MASTER: Step = ("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", Need::Master);
const SENTINELS: Step = ("SENTINEL SENTINELS mymaster", Need::OtherSentinels);
const SWITCHES: Step = ("SUBSCRIBE +switch-master", Need::Confirmation);

const JEDIS: Library = Library {
    name: "Jedis 7.5.3",
    plain: &[&[HELLO], &[NAME, VERSION], &[TRACKING]],
    cluster: &[&[HELLO], &[NAME, VERSION], &[SLOTS], &[TRACKING], &[PING]],
    sentinel: &[&[NAME, VERSION], &[MASTER], &[SWITCHES]],
};

const LETTUCE: Library = Library {
    name: "Lettuce 7.7.0",
    plain: &[&[HELLO], &[NAME, VERSION, MAINTENANCE], &[TRACKING]],
    cluster: &[
        &[HELLO],
        &[NAME, VERSION, MAINTENANCE],
        &[(
            "CLIENT SETNAME lettuce#ClusterTopologyRefresh",
            Need::Text("OK"),
        )],
        &[
            NODES,
            (
                "INFO",
                Need::Numbers(&["connected_clients", "master_repl_offset"]),
            ),
        ],
        &[("CLUSTER MYID", Need::OwnId)],
    ],
    sentinel: &[&[HELLO], &[NAME, VERSION, MAINTENANCE], &[MASTER]],
};

const REDISSON_LOCK: &[Step] = &[
    ("WAIT 0 0", Need::Integer),
    ("WAITAOF 0 0 0", Need::List),
    (
        "INFO ALL",
        Need::Numbers(&["connected_slaves", "aof_enabled"]),
    ),
];
const REDISSON: Library = Library {
    name: "Redisson 4.7.0",
    plain: &[&[PING], REDISSON_LOCK],
    cluster: &[
        &[PING],
        &[("PUBSUB SHARDNUMSUB 0", Need::List)],
        &[("PUBSUB NUMPAT", Need::Integer)],
        &[NODES],
        REDISSON_LOCK,
        &[("READONLY", Need::Text("OK"))],
    ],
    sentinel: &[
        &[PING],
        &[MASTER],
        &[("SENTINEL SLAVES mymaster", Need::UnlinkedReplicas)],
        &[SENTINELS],
    ],
};

const STACK_EXCHANGE_START: &[Step] = &[
    HELLO,
    ("CLIENT SETNAME host(SE.Redis-v3.1.31)", Need::Text("OK")),
    NAME,
    VERSION,
    ("CLIENT ID", Need::Integer),
    ("CONFIG GET replica-read-only", Need::Map),
    ("CONFIG GET databases", Need::Map),
    ("SENTINEL MASTERS", Need::NoSentinel),
    REPLICATION,
    SERVER,
    NODES,
    ("GET __Booksleeve_TieBreak", Need::AnyReply),
    ("ECHO \0\r\n\u{ff}", Need::Text("\0\r\n\u{ff}")),
];
const STACK_EXCHANGE: Library = Library {
    name: "StackExchange.Redis 3.1.31",
    plain: &[STACK_EXCHANGE_START, &[REPLICATION], &[ROLE]],
    cluster: &[STACK_EXCHANGE_START, &[REPLICATION], &[NODES]],
    sentinel: &[
        &[
            HELLO,
            ("SENTINEL MASTERS", Need::List),
            ("INFO replication", Need::AnyReply),
            SERVER,
            PING,
        ],
        &[SWITCHES, ("SUBSCRIBE +sentinel", Need::Confirmation)],
        &[
            MASTER,
            ("SENTINEL REPLICAS mymaster", Need::UnlinkedReplicas),
        ],
    ],
};

const GO_REDIS: Library = Library {
    name: "go-redis 9.22.0",
    plain: &[&[HELLO], &[TRACKING], &[MAINTENANCE], &[NAME, VERSION]],
    cluster: &[
        &[HELLO],
        &[MAINTENANCE],
        &[NAME, VERSION],
        &[SLOTS],
        &[("COMMAND", Need::Commands)],
    ],
    sentinel: &[
        &[HELLO],
        &[NAME, VERSION],
        &[MASTER],
        &[SENTINELS],
        &[(
            "SUBSCRIBE +switch-master +replica-reconf-done",
            Need::Confirmation,
        )],
        &[PING],
    ],
};

const OPT_IN: Step = ("CLIENT TRACKING ON OPTIN", Need::Text("OK"));
const RUEIDIS_START: &[Step] = &[HELLO, OPT_IN, NAME, VERSION];
/// It sends one of these, depending on the version in `HELLO`.
const RUEIDIS_MAP: &[Step] = &[SLOTS, ("CLUSTER SHARDS", Need::Shards)];
const RUEIDIS: Library = Library {
    name: "rueidis 1.0.76",
    plain: &[RUEIDIS_START, RUEIDIS_MAP, &[ROLE]],
    cluster: &[RUEIDIS_START, RUEIDIS_MAP],
    sentinel: &[
        RUEIDIS_START,
        &[
            (
                "UNSUBSCRIBE +sentinel +slave -sdown +sdown +switch-master +reboot",
                Need::Confirmation,
            ),
            PING,
        ],
        &[
            (
                "SUBSCRIBE +sentinel +slave -sdown +sdown +switch-master +reboot",
                Need::Confirmation,
            ),
            SENTINELS,
            MASTER,
        ],
    ],
};

fn replay(name: &str, pipelines: &[&[Step]], target: &Target<'_>) {
    let Target { node, port, .. } = target;
    let mut client = target.connect();
    for pipeline in pipelines {
        let requests = pipeline
            .iter()
            .flat_map(|(line, _)| request(line.split(' ')));
        client.send(&Vec::from_iter(requests)).unwrap();
        for (line, need) in *pipeline {
            if matches!(need, Need::Hello) {
                client.set_protocol(Protocol::Resp3);
            }
            if matches!(need, Need::Commands) {
                // Our decoder has no sets of maps, which this reply contains.
                let reply = String::from_utf8(client.read_raw().unwrap()).unwrap();
                assert!(reply.contains("*10\r\n$3\r\nget\r\n:2\r\n"), "{reply}");
                continue;
            }
            let replies = match need {
                Need::Confirmation => line.matches(' ').count(),
                _ => 1,
            };
            for _ in 0..replies {
                let reply = client.read().unwrap();
                assert!(
                    target.meets(need, &reply) == Some(true),
                    "{name}, {port:?} port of node {node}: {line}: {reply:?} {}",
                    reply.text()
                );
            }
        }
    }
}

/// Redisson's cache takes two connections.
fn replay_redirected_tracking(cluster: &Cluster, port: Port, node: u32, key: &str) {
    let address = Address::Tcp(port.of(cluster, node));
    let [mut subscriber, mut reader] = [(); 2].map(|()| Client::connect(&address).unwrap());
    subscriber.hello(Protocol::Resp3).unwrap();
    reader.hello(Protocol::Resp3).unwrap();
    subscriber.run("SUBSCRIBE __redis__:invalidate").unwrap();
    let id = subscriber.run("CLIENT ID").unwrap().as_integer().unwrap();
    let tracking = format!("CLIENT TRACKING ON REDIRECT {id}");
    assert_eq!(reader.run(&tracking).unwrap(), Value::ok());
    assert_eq!(reader.call(["GET", key]).unwrap(), Value::Null);
    assert_eq!(cluster.lines(3).call(&format!("SET {key} 1")), "+OK");
    let keys = Value::List(vec![Value::bytes(key)]);
    assert_eq!(
        subscriber.read().unwrap().list(),
        [Value::bytes("invalidate"), keys]
    );
}

#[test]
fn each_port_of_each_node_answers_as_the_libraries_need() {
    let cluster = &spread_cluster();
    for node in cluster.nodes() {
        let target = |port| Target {
            cluster,
            node,
            port,
        };
        for (port, (line, need)) in [(Port::Cluster, SLOTS), (Port::Sentinel, SENTINELS)] {
            let mut client = target(port).connect();
            wait_until("the node knows the others", || {
                target(port).meets(&need, &client.run(line).unwrap()) == Some(true)
            })
            .unwrap();
        }
        for library in [JEDIS, LETTUCE, REDISSON, STACK_EXCHANGE, GO_REDIS, RUEIDIS] {
            replay(library.name, library.plain, &target(Port::Plain));
            replay(library.name, library.cluster, &target(Port::Cluster));
            replay(library.name, library.sentinel, &target(Port::Sentinel));
        }
        replay_redirected_tracking(cluster, Port::Plain, node, &format!("{{b}}{node}"));
    }
    replay_redirected_tracking(cluster, Port::Cluster, 1, "{a}");
    replay_redirected_tracking(cluster, Port::Cluster, 2, "{b}");
}
