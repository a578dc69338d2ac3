//! The metrics of a group outlast its members.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;

use super::scrape::Scrape;

#[test]
fn other_nodes_export_a_group_whose_members_are_lost() {
    for mesh_nodes in ["16", "0"] {
        let options = Options {
            group: vec![1],
            tables: "[[group]]\nname = \"jobs\"\nnodes = [2, 3]\n".to_owned(),
            http: true,
            ..Options::direct(3).with("--mesh-nodes", mesh_nodes)
        };
        let mut cluster = Cluster::start(&options).unwrap();
        let http = cluster.http_address(1);
        let unreachable =
            |labels: &str| Scrape::of(http).values(&format!("bailiwick_group_unreachable{labels}"));
        wait_until("the group is known and in reach", || {
            cluster.lines(1).call("GROUP LIST").contains("jobs") && unreachable("").is_empty()
        })
        .unwrap();
        for member in [3, 2] {
            cluster.kill(member).unwrap();
        }
        wait_until("it is exported", || unreachable(" group=jobs") == [1.0]).unwrap();
        assert!(unreachable(" group=root").is_empty());
        for member in [2, 3] {
            cluster.spawn(member).unwrap();
        }
        wait_until("it is in reach again", || unreachable("").is_empty()).unwrap();
    }
}
