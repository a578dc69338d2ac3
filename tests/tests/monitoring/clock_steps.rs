//! A step of the wall clock shows in the status, and changes nothing that a node measures.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::{Launch, wait_until};
use bailiwick_harness::wrong_clock::WrongClock;

use super::scrape::Scrape;
use super::start_with_http;
use super::status::{HEALTHY, expect};

const DAY_S: i64 = 86_400;

/// The number that follows `label`.
#[track_caller]
fn number_after(text: &str, label: &str) -> i64 {
    let (_, rest) = text.split_once(label).expect(text);
    let digits = rest.split([' ', ',', '|']).next().unwrap();
    digits.parse().expect(text)
}

#[test]
fn a_node_shows_a_clock_step_and_its_durations_ignore_it() {
    let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (server, http) = start_with_http(Launch::unsynced().unwrap().through(clock.settable()));
    let mut client = server.lines();
    for line in [
        "CONFIG SET timeout 3600",
        "SET key v EX 3600",
        "CLIENT PAUSE 3600000 WRITE",
    ] {
        assert_eq!(client.call(line), "+OK", "{line}");
    }
    for step_s in [365 * DAY_S, -365 * DAY_S, 0] {
        clock.set_ahead(step_s).unwrap();
        wait_until("INFO and the metrics show the offset", || {
            let info_ms = number_after(&client.call("INFO server"), "clock_offset_ms:");
            let metric_s = Scrape::of(http).sum("bailiwick_group_clock_offset_seconds");
            (info_ms - step_s * 1000).abs() < 1000 && (metric_s - step_s as f64).abs() < 1.0
        })
        .unwrap();
        for (line, label, range) in [
            ("CLIENT INFO", " age=", 0..=600),
            ("CLIENT INFO", " idle=", 0..=600),
            (
                "INFO clients",
                "paused_timeout_milliseconds:",
                3_000_000..=3_600_000,
            ),
            ("INFO keyspace", "avg_ttl=", 3_000_000..=3_600_000),
        ] {
            let found = number_after(&client.call(line), label);
            assert!(range.contains(&found), "{label}{found} at {step_s} s");
        }
    }
}

#[test]
fn a_save_under_a_wrong_clock_delays_no_save_point() {
    let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let launch = Launch::unsynced().unwrap().through(clock.settable());
    let server = launch.start().unwrap();
    let mut client = server.lines();
    clock.set_ahead(DAY_S).unwrap();
    assert_eq!(client.call("SAVE"), "+OK");
    clock.set_ahead(0).unwrap();
    assert_eq!(client.call("SET key v"), "+OK");
    assert_eq!(client.call("CONFIG SET save '1 1'"), "+OK");
    wait_until("the save point", || {
        client.info("persistence", "rdb_changes_since_last_save") == "0"
    })
    .unwrap();
}

#[test]
fn a_clock_step_is_advice_on_any_node() {
    let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut options = Options {
        group: vec![1, 2, 3],
        ..Options::direct(4)
    };
    options
        .through
        .extend((1..=4).map(|node| (node, clock.settable())));
    let cluster = Cluster::start(&options).unwrap();
    let (mut admin, outsider) = (cluster.lines(1), cluster.address(4));
    assert_eq!(admin.call("SET key v"), "+OK");
    clock.set_ahead(DAY_S).unwrap();
    expect(
        outsider,
        "",
        HEALTHY,
        &["clock offset is +1day in group root"],
    );
    let json = [r#""advice":["System clocks"#, r#""clock_offset_ms":86"#];
    expect(outsider, "--json", HEALTHY, &json);

    clock.set_ahead(0).unwrap();
    wait_until("the advice ends", || {
        !expect(outsider, "", HEALTHY, &[]).contains("clock offset")
    })
    .unwrap();
}
