//! Subscribers of a member that does not get the log from its leader, or cannot write it.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::relay::Rule;

use super::leader_and_others;

fn start(options: Options) -> Cluster {
    Cluster::start(&options.with("--notify-keyspace-events", "EA")).unwrap()
}

/// Checks that each event arrives once: before, during and after a fault of the subscriber's node.
fn check_events(cluster: &Cluster, writer: u32, listener: u32, harm: impl Fn(), repair: impl Fn()) {
    let (mut writer, mut subscriber) = (cluster.lines(writer), cluster.lines(listener));
    subscriber.call("SUBSCRIBE __keyevent@0__:set");
    let mut check = |phase| {
        for number in 0..3 {
            let key = format!("{phase}-{number}");
            assert_eq!(
                writer.call(&format!("SET {key} {}", "x".repeat(10_000))),
                "+OK"
            );
            let event = subscriber.read();
            assert!(event.ends_with(&key), "{event} instead of {key}");
        }
    };
    check("before");
    harm();
    check("during");
    repair();
    cluster.wait_for_agreement().unwrap();
    check("after");
}

#[test]
fn events_reach_a_member_without_a_link_to_its_leader() {
    let cluster = start(Options::relayed(3));
    let (leader, others) = leader_and_others(&cluster);
    let cut = || cluster.relay().set_both(leader, others[0], Rule::CUT);
    // Either end of the link may be the one that is left out.
    for listener in [others[0], leader] {
        check_events(&cluster, others[1], listener, cut, || {
            cluster.relay().heal()
        });
    }
}

#[test]
fn events_reach_a_member_whose_disk_is_full() {
    let cluster = start(Options {
        on_small_disk: vec![1, 2, 3],
        ..Options::direct(3)
    });
    let (leader, others) = leader_and_others(&cluster);
    let Some(disk) = cluster.disk(others[0]) else {
        return eprintln!("NOT CHECKED: full disks, which take the right to mount a file system");
    };
    let fill = || {
        disk.fill().unwrap();
        cluster.wait_for_output(others[0], "disk is full").unwrap();
        // The member applies entries from memory until 16 MiB wait for its disk.
        let (mut writer, element) = (cluster.connect(leader).unwrap(), "x".repeat(1 << 20));
        for length in 1..=24 {
            let reply = writer.call(["RPUSH", "list", &element]).unwrap();
            assert_eq!(reply.as_integer(), Some(length));
        }
    };
    check_events(&cluster, leader, others[0], fill, || disk.empty().unwrap());
}

#[test]
fn a_member_that_catches_up_reports_more_events_than_its_leader_has_kept() {
    let cluster = start(Options::relayed(3).steady());
    let (leader, others) = leader_and_others(&cluster);
    let (mut writer, mut subscriber) = (cluster.connect(leader).unwrap(), cluster.lines(others[0]));
    subscriber.call("SUBSCRIBE __keyevent@0__:set");
    let keys = Vec::from_iter((0..200).map(|it| format!("{it:030000}")));
    cluster.relay().set_all_of(others[0], Rule::CUT);
    for key in &keys {
        writer.call(["SET", key, &key.repeat(2)]).unwrap();
    }
    cluster.relay().set_all_of(others[0], Rule::slow(100, 0));
    assert!(keys.iter().all(|key| subscriber.read().ends_with(key)));
}
