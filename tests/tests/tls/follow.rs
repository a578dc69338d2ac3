//! Following a Redis server over TLS.

use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Launch, wait_until};

use super::node::{Authority, NOW};

#[test]
fn a_master_is_followed_once_its_authority_is_trusted_and_during_a_renewal() {
    let (authority, other) = (Authority::new().unwrap(), Authority::new().unwrap());
    let (identity, port) = (
        authority.sign("both", NOW).unwrap(),
        free_address().unwrap().port().to_string(),
    );
    let redis = Launch::redis()
        .unwrap()
        .args(identity.arguments(&authority.file()));
    let redis = redis.args([
        "--tls-port",
        &port,
        "--bind",
        "127.0.0.1",
        "--repl-diskless-sync-delay",
        "0",
    ]);
    let ours = Launch::unsynced()
        .unwrap()
        .args(identity.arguments(&other.file()));
    let ours = ours.args([
        "--tls-replication",
        "yes",
        "--replicaof",
        &format!("127.0.0.1:{port}"),
    ]);
    let (redis, ours) = (redis.start().unwrap(), ours.start().unwrap());
    let (mut master, mut replica) = (redis.lines(), ours.lines());
    wait_until("the certificate is refused", || {
        replica
            .info("replication", "master_last_error")
            .contains("certificate")
    })
    .unwrap();
    assert_eq!(
        replica.call(&format!(
            "CONFIG SET tls-ca-cert-file {}",
            authority.file().display()
        )),
        "+OK"
    );
    for _ in 0..2 {
        let length = master.call(&format!("APPEND k {}", "x".repeat(50_000)));
        wait_until("the write arrives", || replica.call("STRLEN k") == length).unwrap();
    }
    std::fs::write(&identity.key, "").unwrap();
    assert_eq!(master.call("CLIENT KILL TYPE replica"), ":1");
    let length = master.call("APPEND k more");
    wait_until("the node connects again", || {
        replica.call("STRLEN k") == length
    })
    .unwrap();
}
