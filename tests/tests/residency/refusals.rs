//! A rule takes effect or nothing changes, and PREFIX gives no user more than its permissions.

use bailiwick_harness::server::wait_until;

use super::{order, refused};
use crate::feeds::places::two_regions;

#[test]
fn an_inherited_rule_cannot_be_removed_from_a_child() {
    let world = two_regions();
    order(
        &world,
        1,
        &[
            "PREFIX SET t: EACH : FOLLOW 9 STORE disk MAXDISK 1mb MAXMEMORY-POLICY allkeys-lru MAXOPS 99",
        ],
    );
    for rule in [
        "EACH",
        "FOLLOW",
        "STORE",
        "MAXDISK",
        "MAXMEMORY-POLICY",
        "MAXOPS",
    ] {
        refused(
            &world,
            2,
            &format!("PREFIX SET t:1: {rule} NO"),
            &format!("inherits {rule} from 't:'"),
        );
    }
    order(
        &world,
        1,
        &["PREFIX SET t: FOLLOW NO", "PREFIX SET t:1: FOLLOW NO"],
    );
}

#[test]
fn a_refused_command_leaves_no_prefix_group_or_rule() {
    let world = two_regions();
    order(
        &world,
        1,
        &[
            "SET a:log text",
            "PREFIX SET t: EACH :",
            "PREFIX SET s:x: FEED s:log",
            "PREFIX SET f: FEED f:log",
        ],
    );
    let client = &mut world.cluster.lines(1);
    let mut layout = || ["PREFIX LIST", "PREFIX POLICIES"].map(|it| client.call(it));
    let before = layout();
    for (line, reason) in [
        ("PREFIX SET a: EACH : WITHIN us", "cannot be set"),
        ("PREFIX SET a: EACH : FEED a:*:log", "WRONGTYPE"),
        ("PREFIX CREATE eu: NODES 2 AS new", "EXISTS"),
        ("PREFIX CREATE t:x NODES 2 AS new", "EACH"),
        ("PREFIX CREATE e NODES 2 AS new EACH :", "drop 'eu:' first"),
        ("PREFIX CREATE a: NODES 2 AS new FEED a:log", "WRONGTYPE"),
        ("PREFIX CREATE u GROUP eu WITHIN eu", "cannot be set"),
        ("PREFIX CREATE a: OPEN READERS us", "is open"),
        (
            "PREFIX CREATE a: SPREAD GROUPS eu us EACH :",
            "open or spread",
        ),
        ("PREFIX SET s: SPREAD GROUPS eu us", "divides them by slot"),
        ("PREFIX CREATE f:x: SPREAD REGION mars FEED f:x:{*}", "mars"),
    ] {
        refused(&world, 1, line, reason);
        assert_eq!(layout(), before, "{line}");
        refused(&world, 1, "PREFIX MOVE eu: GROUP new", "unknown group");
    }
    client.expect_texts(&[("GET a:log", "text")]);
}

#[test]
fn an_application_user_neither_creates_groups_nor_stops_backups() {
    let target = tempfile::tempdir().unwrap();
    let (world, path) = (two_regions(), target.path().display());
    order(
        &world,
        1,
        &["ACL SETUSER app on >pw ~shop:* +@all -@dangerous +prefix"],
    );
    order(
        &world,
        1,
        &[
            "GROUP CREATE own NODES 2",
            "PREFIX CREATE shop:own: GROUP own WITHIN us",
        ],
    );
    let back_up_to = |targets: &str| {
        order(&world, 2, &[&format!("CONFIG SET backup-to '{targets}'")]);
        let mut app = world.cluster.lines(1);
        wait_until("the backup runs", || {
            app.call("CLUSTER STATUS").contains(targets)
                && app.call("MSET us:a 1 shop:own:a 1") == "+OK"
        })
        .unwrap();
        app.expect_texts(&[("AUTH app pw", "+OK")]);
        app
    };
    let stops = "would stop the backup of group 'us'";
    back_up_to(&format!("{path}/all")).expect_texts(&[
        ("PREFIX CREATE shop:a: NODES 2", "-NOPERM NODES"),
        (
            "PREFIX CREATE shop:a: SPREAD REGION us",
            "-NOPERM SPREAD REGION",
        ),
        ("PREFIX CREATE shop:a: GROUP us WITHIN us", stops),
        ("PREFIX CREATE shop:own:a: GROUP us", stops),
        ("PREFIX MOVE shop:own: GROUP us", stops),
        ("PREFIX SET shop:own: SPREAD GROUPS own us", stops),
        ("PREFIX SET shop:own: EACH :", stops),
        ("PREFIX CREATE shop:b: NODES 2 AS own", "+OK"),
    ]);
    back_up_to(&format!("us={path}/us"))
        .expect_texts(&[("PREFIX CREATE shop:a: GROUP us WITHIN us", "+OK")]);
}
