//! The texts of a node's configuration file and of the cluster file.

use bailiwick_directory::cluster_file::Address;

use super::records::{NodeRecord, Setup, address};
use super::{BACKUP_KEY, CLUSTER_FILE, CLUSTER_SECRET, NODE_CERTIFICATE, NODE_KEY};

/// The number of members of the root group, if the cluster has that many nodes.
pub(super) const COPIES: usize = 3;

pub(super) fn configuration(setup: &Setup, node: &NodeRecord, password: &str) -> String {
    let (name, host, port) = (&setup.cluster.name, &node.host, node.port);
    let (password, http_port) = (quoted(password), node.http_port());
    let maxmemory = quoted(&setup.maxmemory_of(node));
    let membership = match setup.is_founder(node) {
        true => format!(
            "cluster-file = \"{CLUSTER_FILE}\"\nnode = {}\n",
            node.number
        ),
        false => joining(setup, node),
    };
    let view = match setup.cluster.is_unified {
        true => "unified",
        false => "standalone",
    };
    let backup = match &setup.cluster.backup_to {
        Some(target) => format!(
            "backup-to = {}\nbackup-key-file = \"{BACKUP_KEY}\"\n",
            quoted(target)
        ),
        None => "# backup-to = \"s3://bucket/path\"\n".to_owned(),
    };
    format!(
        r#"# The node of {name} on {host}. bailiwick --help lists all settings; SIGHUP reloads this file.
paths-relative-to = "this-file"
data = "data"
{membership}
# Clients need TLS and the password. There is no plaintext port.
port = 0
tls-port = {port}
tls-cert-file = "{NODE_CERTIFICATE}"
tls-key-file = "{NODE_KEY}"
tls-auth-clients = "no"
requirepass = {password}

# Clients see a single Redis server.
client-view = "{view}"

# The console, metrics and health checks, over HTTPS.
http-port = {http_port}

# Writes fail above this limit. A percentage refers to the memory of the machine or container.
maxmemory = {maxmemory}

# A restore into the running cluster needs --replace.
restore-protection = true
{backup}"#
    )
}

/// The settings of a node that is not in the cluster file.
fn joining(setup: &Setup, node: &NodeRecord) -> String {
    let others = setup.current_nodes().filter(|it| it.number != node.number);
    let seeds = Vec::from_iter(others.map(|it| address(&it.host, it.peer_port()))).join(",");
    let (host, place, peer_port) = (&node.host, place(node), node.peer_port());
    let listeners = match node.listening_host() {
        // The peer port opens on the addresses of `bind`. Unlike a `peer` with this host, every version
        // reads these keys, so the node can be added to a cluster whose upgrade may be taken back.
        Address::ANY_HOST => format!("bind = \"* -::*\"\nadvertise-peer-port = {peer_port}"),
        bind => format!("bind = \"{bind}\"\npeer = \"{}\"", address(bind, peer_port)),
    };
    format!(
        r#"
# The node joins the cluster through any of these nodes.
join = "{seeds}"
cluster-secret-file = "{CLUSTER_SECRET}"
{place}{listeners}
advertise = "{host}"
"#
    )
}

pub(super) fn cluster_file(setup: &Setup) -> String {
    let name = (setup.cluster.distinct_name.as_ref()).unwrap_or(&setup.cluster.name);
    let nodes = Vec::from_iter(setup.founders().iter().map(node_table)).concat();
    let copies = copies_by_region(setup.founders());
    let regions = copies
        .iter()
        .map(|(region, count)| format!("\"{region}:{count}\""));
    let regions = Vec::from_iter(regions).join(", ");
    let leader = match &copies[..] {
        [(first, _), _, ..] => format!("leader = [\"{first}\"]\n"),
        _ => String::new(),
    };
    format!(
        r#"# The nodes that begin the cluster. All of them have the same file; further nodes join.
cluster = "{name}"
secret-file = "{CLUSTER_SECRET}"
{nodes}
# The number of copies in each region. A lost member is replaced if there is a spare node.
[[group]]
name = "root"
regions = [{regions}]
{leader}"#
    )
}

fn node_table(node: &NodeRecord) -> String {
    let addresses = |host| [node.port, node.peer_port()].map(|port| address(host, port));
    let [client, peer] = addresses(node.listening_host());
    let mut table = format!(
        "\n[[node]]\nid = {}\n{}client = \"{client}\"\npeer = \"{peer}\"\n",
        node.number,
        place(node)
    );
    if node.listening_host() != node.host {
        let [client, peer] = addresses(&node.host);
        table += &format!("announce = {{ client = \"{client}\", peer = \"{peer}\" }}\n");
    }
    table
}

fn place(node: &NodeRecord) -> String {
    let zone = node.zone.as_ref().map(|it| format!("zone = \"{it}\"\n"));
    format!("region = \"{}\"\n{}", node.region, zone.unwrap_or_default())
}

/// Gives each region one copy before any gets a second one, in the order of the nodes.
pub(super) fn copies_by_region(nodes: &[NodeRecord]) -> Vec<(&str, usize)> {
    let rank = |at: usize| {
        nodes[..at]
            .iter()
            .filter(|it| it.region == nodes[at].region)
            .count()
    };
    let mut order = Vec::from_iter(0..nodes.len());
    order.sort_by_key(|at| rank(*at));
    let mut copies: Vec<(&str, usize)> = Vec::new();
    for region in order.into_iter().take(COPIES).map(|at| &*nodes[at].region) {
        match copies.iter_mut().find(|it| it.0 == region) {
            Some((_, count)) => *count += 1,
            None => copies.push((region, 1)),
        }
    }
    copies
}

pub(super) fn quoted(text: &str) -> String {
    toml_edit::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_go_to_as_many_regions_as_there_are() {
        for (regions, expected) in [
            ("eu", &[("eu", 1)][..]),
            ("eu eu eu eu eu", &[("eu", 3)]),
            ("eu eu eu us", &[("eu", 2), ("us", 1)]),
            ("eu us us", &[("eu", 1), ("us", 2)]),
            ("eu eu us ap af", &[("eu", 1), ("us", 1), ("ap", 1)]),
        ] {
            let nodes = Vec::from_iter(regions.split(' ').map(|region| NodeRecord {
                number: 1,
                host: String::new(),
                port: 1,
                region: region.to_owned(),
                zone: None,
            }));
            assert_eq!(copies_by_region(&nodes), expected, "{regions}");
        }
    }
}
