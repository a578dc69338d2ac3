//! The spans of commands, as a collector gets them.

use std::net::TcpListener;
use std::time::UNIX_EPOCH;

use bailiwick_harness::client::Client;
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::server::{Launch, start, wait_until};
use bailiwick_harness::slow_disk::SlowDisk;

use super::collector::{Collector, traceparent};
use super::scrape::{Scrape, get};
use super::{pipeline, start_with_http};

/// Makes a node trace only what clients ask for.
fn tracing(launch: Launch, url: &str) -> Launch {
    launch.args(["--trace-endpoint", url, "--trace-sample-ratio", "0"])
}

fn join(trace: u32) -> String {
    format!("CLIENT SETINFO traceparent {}", traceparent(trace))
}

fn run_in(trace: u32, client: &mut Client, line: &str) {
    pipeline(client, &[&join(trace), line]);
}

#[test]
fn a_trace_shows_that_a_write_waited_for_the_disk() {
    let (collector, disk) = (
        Collector::start(),
        SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap(),
    );
    let server = tracing(
        Launch::bailiwick().unwrap().through(disk.through()),
        &collector.url,
    )
    .start()
    .unwrap();
    disk.while_slow(|| run_in(1, &mut server.connect().unwrap(), "SET secret secret"));
    collector.expect(1, "SET(group(log(apply sync)) reply)");
    let [set, sync, apply] = ["SET", "sync", "apply"].map(|it| collector.named(it).remove(0));
    let time_ns = |text: &String| text.parse::<u128>().unwrap();
    assert!(time_ns(&sync["end"]) - time_ns(&sync["start"]) >= 300_000_000);
    assert!(time_ns(&set["start"]) < time_ns(&apply["start"]));
    let now_ns = UNIX_EPOCH.elapsed().unwrap().as_nanos();
    assert!(now_ns.abs_diff(time_ns(&set["end"])) < 600_000_000_000);
    assert_eq!(set["kind"], "SPAN_KIND_SERVER");
    assert_eq!(set["status"], "STATUS_CODE_UNSET");
    assert_eq!(set["service.name"], "bailiwick");
    assert_eq!(set["service.namespace"], "standalone");
    assert!(!format!("{set:?}").contains("secret"));
}

#[test]
fn a_trace_follows_a_command_across_nodes() {
    let collector = Collector::start();
    let layout = Layout::three(1).with("--trace-endpoint", &collector.url);
    let world = World::start(&layout.with("--trace-sample-ratio", "0")).unwrap();
    let mut client = world.connect("eu").unwrap();
    run_in(1, &mut client, "SET eu:a 1");
    run_in(2, &mut client, "SET us:a 1");
    run_in(3, &mut client, "MGET us:a ap:a");
    collector.expect(1, "SET(group(log(apply sync)) reply)");
    collector.expect(2, "SET(proxy(log@2(apply sync)) reply)");
    collector.expect(3, "MGET(proxy(read@2) proxy(read@3) reply transaction)");
    let transaction = &collector.named("transaction")[0];
    assert_eq!(transaction["bailiwick.prefixes"], "'ap:','us:'");
    assert_eq!(transaction["bailiwick.transaction.kind"], "snapshot");
    assert_eq!(collector.named("proxy")[0]["bailiwick.group"], "us");

    pipeline(
        &mut client,
        &[
            &join(u32::MAX),
            "SET eu:a 2",
            "SET us:a 2",
            "SET eu:b 2",
            "SET us:b 2",
        ],
    );
    collector.expect(u32::MAX, "PIPELINE SET(reply transaction)");

    // The leader may change at any time, so writes are repeated until one meets the expected one.
    let mut expected = Vec::new();
    let is_forwarded = || {
        let (leader, trace) = (
            world.cluster.wait_for_leader().unwrap(),
            4 + expected.len() as u32,
        );
        run_in(
            trace,
            &mut world.cluster.connect(leader % 3 + 1).unwrap(),
            "SET a 1",
        );
        expected.push((
            trace,
            format!("SET(group(log(apply log@{leader}(apply sync) sync)) reply)"),
        ));
        expected
            .iter()
            .any(|(trace, tree)| collector.tree(*trace) == *tree)
    };
    wait_until("a follower's write has spans on the leader", is_forwarded).unwrap();
}

#[test]
fn a_trace_shows_the_coordinator_and_the_copies_of_an_open_key() {
    let collector = Collector::start();
    let layout = Layout::three(1).with("--trace-endpoint", &collector.url);
    let world = World::start(&layout.with("--trace-sample-ratio", "0")).unwrap();
    let mut admin = world.cluster.lines(1);
    for (prefix, options) in [("both:", "2 3 READ 2 WRITE 2"), ("one:", "3")] {
        assert_eq!(
            admin.call(&format!("PREFIX CREATE {prefix} OPEN NODES {options}")),
            "+OK"
        );
        for node in [1, 2] {
            let mut client = world.cluster.lines(node);
            let is_ready = || {
                client
                    .call(&format!("PREFIX INFO {prefix}"))
                    .contains("balanced")
                    && client.call(&format!("SET {prefix}{node} x")) == "+OK"
            };
            wait_until("the prefix is open", is_ready).unwrap();
        }
    }
    let [mut outside, mut owner] = [1, 2].map(|it| world.cluster.connect(it).unwrap());
    run_in(1, &mut owner, "SET both:a 1");
    run_in(2, &mut owner, "GET both:a");
    run_in(3, &mut outside, "SET one:a 1");
    collector.expect(1, "SET(proxy(coordinate(copy@3(sync) read@3 sync)) reply)");
    collector.expect(2, "GET(proxy(coordinate(read@3)) reply)");
    collector.expect(3, "SET(proxy(forward(coordinate@3(sync))) reply)");
    assert_eq!(collector.named("copy")[0]["cloud.region"], "ap");
}

#[test]
fn spans_name_node_region_and_cluster_without_a_cluster_file() {
    let collector = Collector::start();
    let launch =
        |region| tracing(Launch::unsynced().unwrap(), &collector.url).args(["--region", region]);
    let first = launch("eu").start().unwrap();
    run_in(1, &mut first.connect().unwrap(), "PING");
    collector.expect(1, "PING(reply)");
    assert_eq!(collector.named("PING")[0]["cloud.region"], "eu");
    let second = launch("us")
        .args(["--join", &format!("127.0.0.1:{}", first.port())])
        .start()
        .unwrap();
    for (trace, node) in [(2, &first), (3, &second)] {
        run_in(trace, &mut node.connect().unwrap(), "ECHO a");
        collector.expect(trace, "ECHO(reply)");
    }
    let spans = collector.named("ECHO");
    let values = |name: &str| [0, 1].map(|at| spans[at].get(name).unwrap().as_str());
    assert_eq!(values("service.instance.id"), ["1", "2"]);
    assert_eq!(values("cloud.region"), ["eu", "us"]);
    let [one, other] = values("service.namespace");
    assert_eq!(one, other);
}

#[test]
fn a_traceparent_holds_until_it_is_changed_and_the_last_spans_survive_a_shutdown() {
    let collector = Collector::start();
    let server = tracing(Launch::unsynced().unwrap(), &collector.url)
        .start()
        .unwrap();
    let mut client = server.connect().unwrap();
    pipeline(
        &mut client,
        &[&join(1), "GET a", "GET b", &join(2), "SET a x"],
    );
    client.run("INCR a").unwrap();
    pipeline(&mut client, &["CLIENT SETINFO traceparent ", "TYPE a"]);
    run_in(3, &mut client, "RESET");
    client.run("TYPE a").unwrap();
    run_in(4, &mut client, "PING");
    server.signal(libc::SIGTERM).unwrap();
    collector.expect(4, "PING(reply)");
    collector.expect(1, "PIPELINE GET");
    collector.expect(
        2,
        "INCR(group(log(append apply)) reply) SET(group(log(append apply)) reply)",
    );
    assert!(collector.named("TYPE").is_empty());
    assert_eq!(
        collector.named("PIPELINE GET")[0]["db.operation.batch.size"],
        "2"
    );
    let failed = &collector.named("INCR")[0];
    assert_eq!(failed["status"], "STATUS_CODE_ERROR");
    assert_eq!(failed["db.response.status_code"], "ERR");
}

#[test]
fn the_ratio_decides_unless_the_client_has() {
    let collector = Collector::start();
    let server = tracing(Launch::unsynced().unwrap(), &collector.url)
        .start()
        .unwrap();
    let mut client = server.connect().unwrap();
    let refusal = client.run("CONFIG SET trace-sample-ratio 1.5").unwrap();
    assert!(refusal.text().contains("from 0 to 1"), "{refusal:?}");
    pipeline(&mut client, &["CONFIG SET trace-sample-ratio 0.25"]);
    (0..1000).for_each(|_| pipeline(&mut client, &["GET a"]));
    pipeline(&mut client, &["CONFIG SET trace-sample-ratio 1"]);
    pipeline(&mut client, &[&join(1).replace("-01", "-00"), "TYPE a"]);
    run_in(2, &mut client, "PING");
    collector.expect(2, "PING(reply)");
    assert!(collector.named("TYPE").is_empty());
    let sampled = collector.named("GET");
    // Seven standard deviations to each side.
    assert!((150..350).contains(&sampled.len()), "{}", sampled.len());
    assert!(sampled[0]["parent"].is_empty() && sampled[0]["trace"] != sampled[1]["trace"]);
}

#[test]
fn a_malformed_traceparent_is_refused() {
    let server = start(&[]).unwrap();
    let mut client = server.connect().unwrap();
    let mut set = |value: &str| {
        client
            .call(["CLIENT", "SETINFO", "TRACEPARENT", value])
            .unwrap()
            .text()
    };
    let good = traceparent(1);
    assert_eq!(set(&good), "OK");
    assert_eq!(set(&format!("01{}-more", &good[2..])), "OK");
    for bad in [
        traceparent(0),
        good.replace("c1", "00"),
        good.to_uppercase(),
        good[..54].to_owned(),
        format!("{good}-more"),
        format!("ff{}", &good[2..]),
    ] {
        assert!(set(&bad).starts_with("ERR traceparent must be"), "{bad}");
    }
}

#[test]
fn the_http_header_holds_for_its_request_only() {
    let collector = Collector::start();
    let (server, http) = start_with_http(tracing(Launch::unsynced().unwrap(), &collector.url));
    // The header needs no right to run CLIENT.
    pipeline(
        &mut server.connect().unwrap(),
        &["ACL SETUSER default -client"],
    );
    let [first, second] = [1, 2].map(|trace| format!("traceparent: {}", traceparent(trace)));
    let requests = [
        ("/get/a", &*first),
        ("/type/a", "Accept: */*"),
        ("/type/a", "traceparent: malformed"),
        ("/ping", &second),
    ];
    let responses = get(http, &requests);
    assert_eq!(responses.matches("200 OK").count(), 4, "{responses}");
    collector.expect(2, "PING(reply)");
    collector.expect(1, "GET(reply)");
    assert!(collector.named("TYPE").is_empty());
    let exported = || Scrape::of(http).sum("bailiwick_trace_spans_exported_total");
    wait_until("the spans are counted", || exported() == 4.0).unwrap();
}

#[test]
fn a_collector_that_refuses_or_hangs_costs_only_the_spans() {
    let (collector, silent) = (
        Collector::start(),
        TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    for (url, reason) in [
        (format!("{}/wrong", collector.url), "the status is 404"),
        (
            format!("http://{}", silent.local_addr().unwrap()),
            "timed out",
        ),
    ] {
        let (server, http) = start_with_http(tracing(Launch::unsynced().unwrap(), &url));
        run_in(1, &mut server.connect().unwrap(), "PING");
        let dropped = || Scrape::of(http).sum("bailiwick_trace_spans_dropped_total");
        wait_until("the spans are dropped", || dropped() == 2.0).unwrap();
        wait_until(reason, || server.output().contains(reason)).unwrap();
    }
}

#[test]
fn a_batch_is_sent_again_after_the_collector_was_unavailable() {
    use std::io::{Read as _, Write as _};
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (server, http) = start_with_http(tracing(Launch::unsynced().unwrap(), &url));
    run_in(1, &mut server.connect().unwrap(), "PING");
    listener.set_nonblocking(true).unwrap();
    let mut status = 503;
    wait_until("the spans are delivered", || {
        if let Ok((mut stream, _)) = listener.accept() {
            let head = format!("HTTP/1.1 {status} X\r\nRetry-After: 0\r\n\r\n");
            stream.write_all(head.as_bytes()).unwrap();
            let _ = stream.read_to_end(&mut Vec::new());
            status = 200;
        }
        Scrape::of(http).sum("bailiwick_trace_spans_exported_total") >= 2.0
    })
    .unwrap();
    assert_eq!(
        Scrape::of(http).sum("bailiwick_trace_spans_dropped_total"),
        0.0
    );
}
