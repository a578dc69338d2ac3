//! The memory of streams that nobody writes to any more.

use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{Launch, wait_until};

#[test]
fn expired_records_of_producers_are_freed_in_every_shard_and_database() {
    let launch = Launch::unsynced().unwrap().args(["--shards", "2"]);
    let mut server = launch.start().unwrap();
    // Database, key, seconds of the records, and their number.
    let streams = [
        (0, "a", 1, 3000),
        (0, "b", 1, 300),
        (3, "c", 1, 300),
        (3, "kept", 9000, 300),
    ];
    let bytes = |client: &mut Lines, database, key| -> u64 {
        assert_eq!(client.call(&format!("SELECT {database}")), "+OK");
        client.call(&format!("MEMORY USAGE {key}"))[1..]
            .parse()
            .unwrap()
    };
    let mut client = server.lines();
    for (database, key, seconds, count) in streams {
        client.call(&format!("SELECT {database}"));
        client.call(&format!("XADD {key} * f v"));
        assert_eq!(
            client.call(&format!("XCFGSET {key} IDMP-DURATION {seconds}")),
            "+OK"
        );
        let adds = (0..count).map(|it| format!("XADD {key} IDMP p{it} {it:0100} MAXLEN 1 * f v"));
        client.send(&Vec::from_iter(adds).join("\n"));
        assert!((0..count).all(|_| client.read().starts_with('$')));
    }
    // The records are found without any write since the start.
    assert_eq!(client.call("SAVE"), "+OK");
    server.kill().unwrap();
    let server = launch.start().unwrap();
    let mut client = server.lines();
    for (database, key, ..) in &streams[..3] {
        wait_until(key, || bytes(&mut client, *database, *key) < 10_000).unwrap();
        assert_eq!(client.call(&format!("XLEN {key}")), ":1");
    }
    assert!(bytes(&mut client, 3, "kept") > 30_000);
}
