//! A failure stays in its group.
//!
//! `outages` generates what is lost and how, and runs all of `checks` in the healthy region.
//! `shared` tests single resources that the groups of a node share.
//!
//! `request-timeout` is longer than any test, so whatever waits for a lost group fails its test.

mod checks;
mod outages;
mod shared;

use std::fmt::Write as _;

use bailiwick_harness::cluster::{Cluster, Options};

/// A group, with the prefix that it owns.
struct OwningGroup {
    name: &'static str,
    prefix: &'static str,
    nodes: &'static [u32],
}

const fn group(name: &'static str, prefix: &'static str, nodes: &'static [u32]) -> OwningGroup {
    OwningGroup {
        name,
        prefix,
        nodes,
    }
}

/// Starts a cluster, and waits until every node finds each prefix in its group.
fn start(mut options: Options, root: &[u32], groups: &[OwningGroup]) -> Cluster {
    options.group = root.to_vec();
    for OwningGroup {
        name,
        prefix,
        nodes,
    } in groups
    {
        let tables = &mut options.tables;
        writeln!(tables, "\n[[group]]\nname = {name:?}\nnodes = {nodes:?}").unwrap();
        writeln!(
            tables,
            "\n[[prefix]]\nprefix = {prefix:?}\ngroup = {name:?}"
        )
        .unwrap();
    }
    let options = options
        .with("--threads", "1")
        .with("--request-timeout", "600000");
    let cluster = Cluster::start(&options).unwrap();
    for node in cluster.nodes() {
        let client = &mut cluster.lines(node);
        for OwningGroup { name, prefix, .. } in groups {
            client.await_text(&format!("PREFIX OWNER {prefix}"), &format!("|{name}|"));
            client.await_text(&format!("PREFIX INFO {prefix}"), "|handoff|$-1");
            client.expect_texts(&[(&format!("GET {prefix}absent"), "$-1")]);
        }
    }
    cluster
}
