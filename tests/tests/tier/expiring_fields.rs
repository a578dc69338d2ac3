//! Hashes with expiring fields on disk.

use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{directory, wait_until};

use super::alone::small;
use super::cluster::start;
use super::{MAXMEMORY, accepts, await_move, each, figure, order_move, value};
use crate::backup::{await_moment, moment, restored_node};

/// They take about three times [`MAXMEMORY`], as does the large hash.
const HASHES: u32 = 300;
/// In the year 2096.
const LATE_S: u64 = 4_000_000_000;

fn cart(key: u32) -> String {
    value(key).repeat(10)
}

fn fill(client: &mut Lines) {
    each(client, 0..HASHES, |key| {
        let line = format!(
            "HSETEX a:{key} EXAT {LATE_S} FIELDS 2 code 1 cart {}",
            cart(key)
        );
        (line, ":1".to_owned())
    });
    each(client, 0..HASHES, |at| {
        let line = format!("HSETEX a:large EXAT {LATE_S} FIELDS 1 {at} {}", cart(at));
        (line, ":1".to_owned())
    });
}

#[track_caller]
fn check(client: &mut Lines) {
    for (key, field) in [("a:N", "cart"), ("a:large", "N")] {
        let named = |at: u32| [key, field].map(|it| it.replace('N', &at.to_string()));
        each(client, 0..HASHES, |at| {
            let [key, field] = named(at);
            (
                format!("HEXPIRETIME {key} FIELDS 1 {field}"),
                format!("*1|:{LATE_S}"),
            )
        });
        let [key, field] = named(7);
        assert!(
            client
                .call(&format!("HGET {key} {field}"))
                .ends_with(&cart(7))
        );
    }
}

#[test]
fn they_outgrow_the_memory_and_expire_on_disk_after_a_restart() {
    let launch = small().args([
        "--enable-debug-command",
        "yes",
        "--notify-keyspace-events",
        "Egh",
    ]);
    let (mut node, target) = (launch.start().unwrap(), directory().unwrap());
    let (client, target) = (&mut node.lines(), target.path().to_str().unwrap());
    accepts(client, &["PREFIX SET a: STORE disk"]);
    fill(client);
    assert!(figure(client, "tier_pages") > 0);
    // Without its first entries, the backup needs a snapshot.
    accepts(client, &["SAVE", "SET b 1", "SAVE"]);
    accepts(client, &[&format!("CONFIG SET backup-to '{target}'")]);
    await_moment(&[target], &moment(client));
    check(&mut restored_node(&[target], 0).lines());
    node.kill().unwrap();

    let node = launch.start().unwrap();
    let (client, events) = (&mut node.lines(), &mut node.lines());
    check(client);
    accepts(
        client,
        &["DEBUG SET-ACTIVE-EXPIRE 0", "CONFIG SET spill-above 1"],
    );
    // Each second hash expires as a whole.
    each(client, 0..HASHES, |key| match key % 2 {
        0 => (
            format!("HPEXPIRE a:{key} 1 FIELDS 1 code"),
            "*1|:1".to_owned(),
        ),
        _ => (
            format!("HPEXPIRE a:{key} 1 FIELDS 2 code cart"),
            "*2|:1|:1".to_owned(),
        ),
    });
    client.run_all(&["HPEXPIRE a:large 1 FIELDS 2 100 200"]);
    wait_until("cold hashes", || {
        figure(client, "tier_values") - figure(client, "tier_pages") == u64::from(HASHES)
    })
    .unwrap();
    client.await_reply("HLEN a:large", ":298");
    assert_eq!(client.call("EXISTS a:0 a:1"), ":1");
    events.call("SUBSCRIBE __keyevent@0__:hexpired");
    accepts(client, &["DEBUG SET-ACTIVE-EXPIRE 1"]);
    let mut keys = Vec::from_iter((0..=HASHES).map(|_| events.read()));
    keys.sort();
    keys.dedup();
    assert_eq!(keys.len(), HASHES as usize + 1);
    assert_eq!(client.call("DBSIZE"), format!(":{}", HASHES / 2 + 2));
    assert_eq!(client.call("HKEYS a:0"), "*1|$4|cart");
}

#[test]
fn they_move_to_another_group_with_their_lifetimes() {
    let cluster = start("--maxmemory", MAXMEMORY);
    let client = &mut cluster.lines(1);
    fill(client);
    cluster.wait_for_agreement().unwrap();
    order_move(client);
    await_move(client);
    check(client);
}
