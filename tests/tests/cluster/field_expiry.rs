//! Expiring hash fields in replicated groups.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;

#[test]
fn fields_move_with_their_times_and_are_removed_on_every_replica() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let mut client = cluster.lines(1);
    let names: String = (0..3000).map(|number| format!(" f{number}")).collect();
    let pairs: String = (0..3000).map(|number| format!(" f{number} v")).collect();
    assert_eq!(client.call(&format!("HSET eu:large{pairs}")), ":3000");
    for key in ["eu:large", "eu:small"] {
        // A group refuses the command until it knows the versions of all its members.
        let line = format!("HSETEX {key} PXAT 4000000000001 FIELDS 1 late v");
        client.await_reply(&line, ":1");
    }
    assert_eq!(client.call("COPY eu:large large"), ":1");
    assert_eq!(client.call("PREFIX CREATE eu: NODES 2 AS eu"), "+OK");
    wait_until("the prefix has moved", || {
        client.info("keyspace", "db0").starts_with("keys=1,")
    })
    .unwrap();

    client.call(&format!("HPEXPIRE large 1 FIELDS 3000{names}"));
    for node in cluster.nodes() {
        let mut client = cluster.lines(node);
        wait_until("the fields are removed", || {
            client.info("stats", "expired_subkeys") == "3000"
        })
        .unwrap();
        assert_eq!(client.call("HKEYS large"), "*1|$4|late");
        for key in ["eu:large", "eu:small"] {
            assert_eq!(
                client.call(&format!("HPEXPIRETIME {key} FIELDS 1 late")),
                "*1|:4000000000001"
            );
        }
    }
}
