//! The handshakes of libraries on the Sentinel port.

use std::collections::BTreeSet;

use bailiwick_harness::client::{Address, Client, Value};
use bailiwick_harness::regions::in_map;
use bailiwick_harness::server::wait_until;

use super::Port;

#[test]
fn sentinels_on_one_host_name_each_other_and_accept_tracking() {
    let cluster = super::three_nodes("standalone");
    let port = |node| Port::Sentinel.of(&cluster, node).port().to_string();
    let address = Port::Sentinel.of(&cluster, 1);
    let mut client = Client::connect(&Address::Tcp(address)).unwrap();
    for line in [
        "CLIENT TRACKING ON OPTIN",
        "CLIENT NO-EVICT ON",
        "CLIENT NO-TOUCH ON",
    ] {
        assert_eq!(client.run(line).unwrap(), Value::ok());
    }
    let others = BTreeSet::from([port(2), port(3)]);
    wait_until("the others are named", || {
        let rows = client.run("SENTINEL SENTINELS mymaster").unwrap();
        let ports = rows
            .list()
            .iter()
            .map(|it| in_map(it, "port").unwrap().text());
        BTreeSet::from_iter(ports) == others
    })
    .unwrap();
    let master = client.run("SENTINEL MASTER mymaster").unwrap();
    let shown = ["num-slaves", "quorum"].map(|name| in_map(&master, name).unwrap().text());
    assert_eq!(shown, ["2", "2"]);
}
