//! Commands, listings and client libraries while all nodes reach each other.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use bailiwick_harness::regions::Layout;
use bailiwick_harness::server::bailiwick_program;
use bailiwick_workloads::libraries::{self, SCRIPTS, run};

use super::super::scan;
use super::{check, fill, start};

/// Node 3 has no copies, and every read sees every write.
const STRICT: &str = "REGIONS eu us COPIES 2 READ 1 WRITE 2";

const PIPELINE: &[(&str, &str)] = &[
    ("SET c:a 1", "+OK"),
    ("INCRBY c:a 2", ":3|"),
    ("SET eu:a strong", "+OK"),
    ("MGET c:a eu:a c:none", "*3|$1|3|$6|strong|$-1"),
    ("MSET c:a 1 eu:a 2", "-CROSSSLOT"),
    ("LPUSH c:l 1", "open prefix"),
    ("BLPOP c:l 0", "open prefix"),
    ("EVAL 'return 1' 1 c:a", "open prefix"),
    ("WATCH c:a", "open prefix"),
    ("VERSIONS eu:a", "not in an open prefix"),
    ("MULTI", "+OK"),
    ("INCR c:a", "+QUEUED"),
    ("LPUSH c:l 1", "+QUEUED"),
    ("EXEC", "-EXECABORT"),
    ("MULTI", "+OK"),
    ("INCR c:a", "+QUEUED"),
    ("PING", "+QUEUED"),
    ("GET c:a", "+QUEUED"),
    ("EXEC", "*3|:4|+PONG|$1|4|"),
    ("SELECT 1", "+OK"),
    ("EXISTS c:a", ":0"),
    ("SELECT 0", "+OK"),
    ("DEL c:a eu:a c:none", ":2"),
    ("ROUTE EXPLAIN c:a", "members|*2|"),
    ("PREFIX OWNER c:a", "kind|$4|open"),
    ("INFO cluster", "open_prefixes:1"),
];

const ORDERS: &[(&str, &str)] = &[
    ("PREFIX CREATE c: OPEN COPIES 1", "-EXISTS"),
    ("PREFIX CREATE c:x: GROUP eu", "prefixes below it"),
    ("PREFIX CREATE e OPEN", "prefixes below it"),
    ("PREFIX CREATE d: OPEN COPIES 4", "needs as many nodes"),
    ("PREFIX CREATE d: OPEN NODES 9", "no node 9"),
    ("PREFIX CREATE d: OPEN REGIONS moon", "region 'moon'"),
    (
        "PREFIX CREATE d: OPEN READ",
        "the options of an open prefix",
    ),
    ("PREFIX SET c: READ 3", "cannot exceed COPIES"),
    ("PREFIX SET eu: READ 1", "is not open"),
    ("PREFIX SET eu: MAXMEM 1mb", "MAXMEMORY, MAXMEMORY-POLICY"),
    ("PREFIX SET c: READ 2", "+OK"),
    ("PREFIX INFO c:", "read|:2|"),
    ("SYNC", "open prefix"),
    ("ACL SETUSER reader on nopass %R~c:* +@all", "+OK"),
    ("AUTH reader any", "+OK"),
    ("SET c:a 1", "-NOPERM"),
    ("VERSIONS c:none", "*0"),
];

#[test]
fn any_node_answers_in_order_and_explains_what_it_refuses() {
    let world = start(
        Layout {
            http: true,
            ..Layout::three(1)
        },
        "c:",
        STRICT,
    );
    for node in world.cluster.nodes() {
        check(&mut world.cluster.lines(node), PIPELINE);
    }
    let mut client = world.cluster.lines(1);
    check(&mut client, &[("SET c:web page", "+OK")]);
    for (path, wanted) in [
        ("/v1/keys/c:web", "page"),
        ("/metrics", "bailiwick_open_keys{prefix=\"c:\"}"),
    ] {
        let (address, mut page) = (world.cluster.http_address(1), String::new());
        let mut stream = TcpStream::connect(address).unwrap();
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n"
        )
        .unwrap();
        stream.read_to_string(&mut page).unwrap();
        assert!(page.contains(wanted), "{page}");
    }
    check(&mut client, ORDERS);
}

#[test]
fn scripts_and_transactions_list_keys_unless_the_pattern_can_match_open_ones() {
    let world = start(Layout::three(1), "c:", STRICT);
    let keys = |pattern| {
        format!("EVAL \"redis.call('INCR', 'eu:n') return #redis.call('KEYS', '{pattern}')\" 0")
    };
    let refusal = "those of open prefixes";
    for node in [1, 3] {
        let steps = [
            ("SET c:a 1", "+OK"),
            ("MSET us:a 1 us:b 2 user 3 eu:n 0", "+OK"),
            (&keys("us*"), ":3|"),
            (&keys("*"), refusal),
            (&keys("c*"), refusal),
            (&keys("c:a*"), refusal),
            (&keys("[cu]:*"), refusal),
            (&keys("cart*"), ":0|"),
            ("GET eu:n", "$1|2|"),
            ("EVAL \"return redis.call('DBSIZE')\" 0", refusal),
        ];
        let mut client = world.cluster.lines(node);
        check(&mut client, &steps);
        for (step, reply) in [
            ("KEYS us*", "*1|*3|"),
            ("SCAN 0 MATCH us* COUNT 1000", "|0|*3|"),
            ("KEYS c*", refusal),
            ("SCAN 0", refusal),
            ("FLUSHALL", refusal),
        ] {
            check(
                &mut client,
                &[("MULTI", "+OK"), (step, "+QUEUED"), ("EXEC", reply)],
            );
        }
    }
}

#[test]
fn listings_and_exports_have_open_and_strong_keys_once() {
    let mut world = start(Layout::three(1), "c:", STRICT);
    let mut client = world.cluster.lines(3);
    fill(&mut client, "c:", 150, "v");
    check(&mut client, &[("RANDOMKEY", "|c:"), ("HSET c:h f v", ":1")]);
    fill(&mut client, "us:", 100, "v");
    for (options, count) in [(" COUNT 20", 251), (" MATCH c:1?", 10), (" TYPE hash", 1)] {
        let keys = scan(&mut world.connect("ap").unwrap(), options);
        assert_eq!(
            (keys.len(), BTreeSet::from_iter(&keys).len()),
            (count, count)
        );
    }
    let directory = tempfile::tempdir().unwrap();
    let transfer = |verb, flag, address: String| {
        let mut command = Command::new(bailiwick_program().unwrap());
        run(command
            .arg(verb)
            .arg(directory.path().join("all.rdb"))
            .args([flag, &*address]))
        .unwrap();
    };
    let other = bailiwick_harness::server::start(&[]).unwrap();
    transfer("export", "--from", world.cluster.address(3).to_string());
    transfer("import", "--to", format!("127.0.0.1:{}", other.port()));
    let all = [
        ("DBSIZE", ":251|"),
        ("KEYS *:7", "*2|"),
        ("HGET c:h f", "|v|"),
        ("FLUSHALL", "+OK"),
        ("DBSIZE", ":0"),
    ];
    check(&mut other.lines(), &all);
    check(&mut client, &[("SWAPDB 0 1", "those of open prefixes")]);
    check(&mut client, &all);
    for node in [1, 2] {
        world.cluster.kill(node).unwrap();
    }
    check(&mut client, &[("KEYS c:*", "-CLUSTERDOWN Prefix 'c:'")]);
}

#[test]
fn redis_py_and_ioredis_work_unchanged() {
    let installed = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let (python, modules) = (
        libraries::python(installed).unwrap(),
        libraries::node(installed).unwrap(),
    );
    let world = start(
        Layout {
            redirects: true,
            ..Layout::three(1)
        },
        "c:",
        STRICT,
    );
    let ports = [
        world.cluster.address(3),
        world.cluster.redirecting_address(1),
    ]
    .map(|it| it.port().to_string());
    run(Command::new(python)
        .arg("-B")
        .arg(format!("{SCRIPTS}/open_py.py"))
        .args(&ports))
    .unwrap();
    run(Command::new("node")
        .current_dir(modules)
        .arg(format!("{SCRIPTS}/open.mjs"))
        .args(&ports))
    .unwrap();
}
