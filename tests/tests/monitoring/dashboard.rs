//! Makes happen what the Grafana dashboard is meant to show.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::thread;

use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::{Launch, Server, directory, wait_until};
use bailiwick_harness::slow_disk::SlowDisk;

use super::scrape::{Scrape, check_with_parsers};
use super::{pipeline, start_with_http};

const DASHBOARD: &str = include_str!("../../../docs/operate/grafana-dashboard.json");

/// The metrics that have shown their cause.
#[derive(Default)]
struct Seen(BTreeSet<String>);

impl Seen {
    fn wait_for(&mut self, http: SocketAddr, selector: &str, holds: impl Fn(f64) -> bool) {
        let is_so = || {
            let values = Scrape::of(http).values(selector);
            !values.is_empty() && holds(values.iter().sum())
        };
        wait_until(selector, is_so).unwrap();
        self.0.extend(selector.split(' ').next().map(str::to_owned));
    }

    fn becomes(&mut self, http: SocketAddr, selector: &str, wanted: f64) {
        self.wait_for(http, selector, |value| value == wanted);
    }

    fn rise(&mut self, http: SocketAddr, selectors: &[&str], cause: impl FnOnce()) {
        let before = Scrape::of(http);
        cause();
        for selector in selectors {
            self.wait_for(http, selector, |value| value > before.sum(selector));
        }
    }
}

#[test]
fn every_metric_of_the_dashboard_moves_with_its_cause() {
    let mut seen = Seen::default();
    let disk = SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (server, http) = start_with_http(Launch::bailiwick().unwrap().through(disk.through()));
    slow_disk(&mut seen, &server, http, &disk);
    clients(&mut seen, &server, http);
    data(&mut seen, &server, http);
    check_with_parsers(http, &[""]);
    drop(server);
    capacity(&mut seen);

    let mut layout = Layout::three(1);
    layout.http = true;
    let mut world = World::start(&layout).unwrap();
    hot_prefix(&mut seen, &world);
    distant_handoff(&mut seen, &world);
    lost_leader(&mut seen, &mut world);

    let words = DASHBOARD.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    let used = words.filter(|word| word.starts_with("redis_") || word.starts_with("bailiwick_"));
    assert_eq!(used.map(str::to_owned).collect::<BTreeSet<_>>(), seen.0);
}

fn slow_disk(seen: &mut Seen, server: &Server, http: SocketAddr, disk: &SlowDisk) {
    let histograms = [
        "bailiwick_log_sync_duration_seconds_bucket",
        "bailiwick_command_duration_seconds_bucket class=write",
    ];
    let slow_ones = || {
        let scrape = Scrape::of(http);
        let up_to = |histogram, bound| scrape.sum(&format!("{histogram} le={bound}"));
        histograms.map(|it| up_to(it, "+Inf") - up_to(it, "0.262144"))
    };
    let before = slow_ones();
    seen.rise(http, &histograms, || {
        disk.while_slow(|| pipeline(&mut server.connect().unwrap(), &["SET key value"]));
    });
    let after = slow_ones();
    assert!(after[0] > before[0] && after[1] > before[1], "{after:?}");
}

fn clients(seen: &mut Seen, server: &Server, http: SocketAddr) {
    for (line, selector) in [
        ("GET key", "redis_keyspace_hits_total"),
        ("GET absent", "redis_keyspace_misses_total"),
        ("LPUSH key element", "redis_errors_total err=WRONGTYPE"),
        ("ECHO a", "redis_commands_total cmd=echo"),
        ("PING", "redis_commands_processed_total"),
        ("PING", "redis_net_input_bytes_total"),
        ("PING", "redis_net_output_bytes_total"),
        ("SET brief value PX 1", "redis_expired_keys_total"),
        ("SAVE", "bailiwick_checkpoints_total"),
    ] {
        seen.rise(http, &[selector], || drop(server.lines().call(line)));
    }
    let mut waiting = server.lines();
    waiting.send("BLPOP list 0");
    seen.becomes(http, "redis_blocked_clients", 1.0);
    seen.becomes(http, "redis_connected_clients", 1.0);
    drop(waiting);
    seen.becomes(http, "redis_blocked_clients", 0.0);
    seen.becomes(http, "redis_connected_clients", 0.0);
}

fn data(seen: &mut Seen, server: &Server, http: SocketAddr) {
    let mut client = server.connect().unwrap();
    let growing = [
        "bailiwick_group_keys",
        "bailiwick_log_written_bytes_total",
        "redis_memory_used_bytes",
        "redis_memory_used_rss_bytes",
        "redis_cpu_user_seconds_total",
        "redis_cpu_sys_seconds_total",
    ];
    seen.rise(http, &growing, || {
        client
            .call(["SET", "large", &"x".repeat(24 << 20)])
            .unwrap();
    });
    seen.rise(http, &["redis_evicted_keys_total"], || {
        pipeline(
            &mut client,
            &["CONFIG SET maxmemory-policy allkeys-lru maxmemory 4mb"],
        );
    });
}

fn capacity(seen: &mut Seen) {
    let launch = Launch::unsynced().unwrap();
    let (server, http) = start_with_http(launch.args(["--storage", "tiered"]));
    let (mut client, backup) = (server.connect().unwrap(), directory().unwrap());
    seen.wait_for(http, "bailiwick_disk_free_bytes", |it| it > 0.0);
    pipeline(
        &mut client,
        &["CONFIG SET maxmemory 1Gi", "PREFIX SET q: MAXMEMORY 1Mi"],
    );
    seen.becomes(http, "redis_memory_max_bytes", f64::from(1 << 30));
    seen.becomes(http, "bailiwick_limit_max_memory_bytes", f64::from(1 << 20));
    seen.rise(http, &["bailiwick_limit_used_memory_bytes"], || {
        pipeline(&mut client, &["SET q:key value"]);
    });
    seen.rise(http, &["bailiwick_tier_value_bytes"], || {
        let writes = Vec::from_iter((0..40).map(|it| format!("SET {it} {}", "x".repeat(100_000))));
        pipeline(&mut client, &Vec::from_iter(writes.iter().map(|it| &**it)));
        pipeline(&mut client, &["CONFIG SET spill-above 1mb"]);
    });
    // A target below a file takes no upload.
    let file = backup.path().join("file");
    std::fs::write(&file, "").unwrap();
    let order = format!("CONFIG SET backup-to {}/backup", file.display());
    pipeline(&mut client, &[&order]);
    seen.wait_for(http, "bailiwick_backup_age_seconds", |it| it > 0.0);
}

fn hot_prefix(seen: &mut Seen, world: &World) {
    let http = world.cluster.http_address(world.node_in("eu"));
    seen.becomes(http, "bailiwick_node_info region=eu node_id=1", 1.0);
    let growing = [
        "bailiwick_prefix_requests_total prefix=us:",
        "bailiwick_prefix_received_bytes_total prefix=us:",
        "bailiwick_prefix_sent_bytes_total prefix=us:",
        "bailiwick_link_sent_bytes_total peer=2",
    ];
    seen.rise(http, &growing, || {
        pipeline(&mut world.connect("eu").unwrap(), &["INCR us:hot"; 100]);
    });
}

/// Moves a prefix to a distant region, and back and forth until a scrape has met a move.
fn distant_handoff(seen: &mut Seen, world: &World) {
    let http = world.cluster.http_address(world.node_in("us"));
    world.cluster.relay().set_both(2, 3, Rule::slow(30, 0));
    seen.wait_for(http, "bailiwick_link_round_trip_seconds peer=3", |it| {
        it > 0.03
    });
    seen.becomes(http, "bailiwick_handoffs_running", 0.0);
    let completed = Scrape::of(http).sum("bailiwick_handoffs_completed_total");
    let mut client = world.connect("eu").unwrap();
    thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            seen.becomes(http, "bailiwick_handoffs_running", 1.0);
            seen.wait_for(http, "bailiwick_handoffs_completed_total", |it| {
                it > completed
            });
        });
        let groups = ["ap", "us"].into_iter().cycle();
        for group in groups.take_while(|_| !watcher.is_finished()) {
            client
                .call(["PREFIX", "MOVE", "us:", "GROUP", group])
                .unwrap();
        }
    });
    world.cluster.relay().heal();
}

fn lost_leader(seen: &mut Seen, world: &mut World) {
    let cluster = &mut world.cluster;
    let old = cluster.wait_for_lasting_leader().unwrap();
    let witness = cluster.http_address(old % 3 + 1);
    seen.becomes(witness, &format!("bailiwick_link_up peer={old}"), 1.0);
    seen.rise(
        witness,
        &["bailiwick_group_leader_changes_total group=root"],
        || cluster.kill(old).unwrap(),
    );
    seen.becomes(witness, &format!("bailiwick_link_up peer={old}"), 0.0);

    // The lead would pass to the first of the others some time, unless it is chosen.
    let (new, follower) = (old % 3 + 1, (old + 1) % 3 + 1);
    for node in [follower, new] {
        let order = format!("GROUP TRANSFER root {node}");
        let is_done = || cluster.connect(node).unwrap().run(&order).unwrap().text() == "OK";
        wait_until(&order, is_done).unwrap();
    }
    let (http, other) = (cluster.http_address(new), cluster.http_address(follower));
    seen.becomes(http, "bailiwick_group_is_leader group=root", 1.0);
    seen.becomes(other, "bailiwick_group_is_leader group=root", 0.0);
    let lag = |member| format!("bailiwick_group_member_lag_entries group=root member={member}");
    seen.rise(http, &[&lag(old)], || {
        pipeline(&mut cluster.connect(new).unwrap(), &["SET key value"]);
    });
    seen.becomes(http, &lag(follower), 0.0);

    seen.becomes(http, "bailiwick_group_has_leader group=root", 1.0);
    cluster.kill(follower).unwrap();
    seen.becomes(http, "bailiwick_group_has_leader group=root", 0.0);
    check_with_parsers(http, &[]);
}
