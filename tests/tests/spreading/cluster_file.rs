//! Spreading that the cluster's file asks for.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::regions::in_map;
use bailiwick_harness::server::wait_until;
use bailiwick_harness::slots::held_slots;

use super::{assert_filled, fill};

const TABLES: &str = r#"
[[group]]
name = "a"
nodes = [2]

[[prefix]]
prefix = "listed:"
group = "a"
spread = ["a", "root"]

[[prefix]]
prefix = "regional:"
spread-region = "here"
"#;

#[test]
fn prefixes_of_the_file_are_spread_without_an_order() {
    let mut options = Options::direct(2).with("--fsync", "never");
    (options.group, options.tables) = (vec![1], TABLES.to_owned());
    let cluster = Cluster::start(&options).unwrap();
    let mut client = cluster.connect(1).unwrap();
    for (prefix, home, rule, other) in [
        ("listed:", "a", "GROUPS a root", "root"),
        ("regional:", "root", "REGION here", "spread-here-"),
    ] {
        wait_until("the prefix is at its home", || {
            let info = client.call(["PREFIX", "INFO", prefix]).unwrap();
            in_map(&info, "group").is_some_and(|it| it.text() == home)
                && in_map(&info, "spread").is_some_and(|it| it.text() == rule)
        })
        .unwrap();
        // The first range shows that the planner follows the rule; `changes` waits for all.
        wait_until("a range has left the home", || {
            let ranges = held_slots(&mut client, prefix).unwrap_or_default();
            ranges.iter().any(|it| it.group.starts_with(other))
        })
        .unwrap();
        assert_filled(&cluster, 2, &fill(&cluster, prefix, 50));
    }
}
