//! Writes that meet damage only after they are logged, in a group of one.

use bailiwick_harness::cluster::Options;
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{ALL_COLD, Launch, directory, wait_until};

use super::{accepts, all_cold, await_files, await_flush, damage, each, fill, places_of, value};
use crate::backup::{await_moment, moment, restored_node, run_all};

/// Counts its runs, and then calls a command on a key that it has not declared.
const SCRIPT: &str = "EVAL \"redis.call('INCR', 'runs') return redis.pcall(unpack(ARGV))\" 0";

#[track_caller]
fn fails(client: &mut Lines, line: &str) {
    let reply = client.call(line);
    assert!(reply.starts_with("-IOERR"), "{line}: {reply:.200}");
}

/// The value of `a:1` is damaged.
fn meet_damage(client: &mut Lines) {
    run_all(client, &["SET runs 0", "RPUSH ids 0 1", "SET steps 0"]);
    fails(client, &format!("{SCRIPT} GET a:1"));
    fails(client, &format!("{SCRIPT} APPEND a:1 x"));
    fails(client, "SORT ids BY nosort GET a:* STORE sorted");
    fails(client, "SORT_RO ids BY nosort GET a:*");
    fails(client, "EVAL_RO \"return redis.call('GET', 'a:1')\" 0");
    client.send(&format!(
        "MULTI\nINCR steps\n{SCRIPT} GET a:1\n{SCRIPT} STRLEN a:0\nEXEC"
    ));
    let [.., reply] = [(); 5].map(|()| client.read());
    assert!(
        reply.starts_with("*3|:1|-IOERR") && reply.ends_with("|:2048"),
        "{reply}"
    );
}

#[track_caller]
fn check(client: &mut Lines) {
    assert_eq!(client.call("GET runs"), "$1|1");
    assert_eq!(client.call("GET steps"), "$1|1");
    assert_eq!(client.call("EXISTS sorted"), ":0");
}

#[test]
fn they_fail_in_the_same_way_after_a_restart_and_in_a_backup() {
    let (backup, launch) = (directory().unwrap(), Launch::unsynced().unwrap());
    let backup = backup.path().to_str().unwrap();
    let launch = launch.args(["--spill-above", "1", "--backup-to", backup]);
    let mut node = launch.start().unwrap();
    let client = &mut node.lines();
    accepts(client, &["PREFIX SET a: STORE disk"]);
    fill(client, 0..2);
    await_files(client, 2);
    await_moment(&[backup], &moment(client));
    damage(launch.data_path(), 1);
    meet_damage(client);
    check(client);
    await_moment(&[backup], &moment(client));
    node.kill().unwrap();
    // Both have the value intact, from the log.
    for node in [restored_node(&[backup], 0), launch.start().unwrap()] {
        check(&mut node.lines());
        assert_eq!(node.lines().call("STRLEN a:1"), ":2048");
    }
}

#[test]
fn the_only_member_of_a_group_starts_again_with_the_damage() {
    let mut cluster = all_cold(Options::direct(1));
    let client = &mut cluster.lines(1);
    fill(client, 0..2);
    await_files(client, 2);
    accepts(client, &["SAVE"]);
    damage(cluster.launch(1).data_path(), 1);
    meet_damage(client);
    cluster.kill(1).unwrap();
    cluster.restart(1).unwrap();
    let client = &mut cluster.lines(1);
    check(client);
    fails(client, &format!("{SCRIPT} GET a:1"));
}

#[test]
fn random_pops_and_woken_clients_fail_at_a_damaged_page() {
    let launch = Launch::unsynced().unwrap().args(ALL_COLD);
    let mut node = launch.start().unwrap();
    let (client, waiting) = (&mut node.lines(), &mut node.lines());
    // They are complete before they spill, so the files have no outdated pages.
    accepts(client, &["PREFIX SET a: STORE memory"]);
    each(client, 0..200, |at| {
        (
            format!("RPUSH a:list {}", value(at)),
            format!(":{}", at + 1),
        )
    });
    each(client, 1000..1200, |at| {
        (format!("SADD a:set {}", value(at)), ":1".to_owned())
    });
    let members = client.call("SMEMBERS a:set");
    let middle = members.split('<').nth(100 * 256).unwrap()[..6]
        .parse()
        .unwrap();
    accepts(client, &["PREFIX SET a: STORE disk"]);
    for number in [100, middle] {
        wait_until("the page", || {
            !places_of(launch.data_path(), number).is_empty()
        })
        .unwrap();
    }
    await_flush(client);
    accepts(client, &["SAVE"]);
    for number in [100, middle] {
        damage(launch.data_path(), number);
    }

    let mut pops = (0..=200).map(|_| client.call("SPOP a:set")).enumerate();
    let (popped, reply) = pops.find(|it| !it.1.starts_with('$')).unwrap();
    assert!(reply.starts_with("-IOERR"), "{reply}");
    waiting.send("BLMPOP 0 1 a:queue LEFT COUNT 150");
    wait_until("the waiter", || {
        client.info("clients", "blocked_clients") == "1"
    })
    .unwrap();
    accepts(client, &["RENAME a:list a:queue"]);
    assert!(waiting.read().starts_with("-IOERR"));
    node.kill().unwrap();
    let node = launch.start().unwrap();
    assert_eq!(
        node.lines().call("SCARD a:set"),
        format!(":{}", 200 - popped)
    );
    assert_eq!(node.lines().call("LLEN a:queue"), ":200");
}
