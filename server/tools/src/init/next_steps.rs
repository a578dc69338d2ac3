//! What `bailiwick init` prints when it has written its files.

use std::path::Path;

use super::records::{NodeRecord, Setup, address};
use super::templates::{COPIES, copies_by_region};
use super::{BACKUP_KEY, CA_CERTIFICATE, CONFIG_FILE, NODE_CERTIFICATE, NODE_KEY, URL};
use crate::shell_word;

pub(super) fn after_create(setup: &Setup, out: &Path, url: &str) -> String {
    let (name, directory) = (&setup.cluster.name, shown(out));
    let (start, status) = (start(setup, &setup.nodes, out), status(out));
    let (ca, url_file) = (shown(&out.join(CA_CERTIFICATE)), shown(&out.join(URL)));
    let console = address(&setup.nodes[0].host, setup.nodes[0].http_port());
    let notes = Vec::from_iter(notes(setup, out).iter().map(|it| format!("* {it}\n"))).concat();
    format!(
        "Wrote the files of {name} to {directory}.

1. {start}
2. Check the cluster:
     {status}

3. Give your application {ca} and this URL, which is also in {url_file}:
     {url}

The console and the metrics are at https://{console}.

{notes}"
    )
}

pub(super) fn after_add(setup: &Setup, nodes: &[NodeRecord], out: &Path) -> String {
    let (start, status) = (start(setup, nodes, out), status(out));
    format!(
        "1. {start}
2. Check that it has joined. It serves clients at once, and gets data when a member is lost:
     {status}
"
    )
}

pub(super) fn after_renew(setup: &Setup, out: &Path, renewal: &Path) -> String {
    let hosts = setup.current_nodes().map(|it| it.host.as_str());
    let mut hosts = Vec::from_iter(hosts.chain(setup.cluster.hostname.as_deref()));
    hosts.dedup();
    let hosts = hosts.join(", ");
    let records = shown(&out.join("records"));
    format!(
        "Wrote new certificates for {hosts} to {}.
If a node has moved, change its host in {records}, remove these certificates, and renew again.

Copy each node's {NODE_CERTIFICATE}, {NODE_KEY} and {CA_CERTIFICATE} over those on its machine. The node reads them
within seconds, or at once on SIGHUP. Connections stay open, and clients need no change.
",
        shown(&out.join(renewal))
    )
}

fn start(setup: &Setup, nodes: &[NodeRecord], out: &Path) -> String {
    let mut text =
        "Copy each node's folder to its machine, in any place, and start the node:\n".to_owned();
    for node in nodes {
        let config = shown(&out.join(node.folder()).join(CONFIG_FILE));
        text += &format!("     bailiwick --config {config}    # on {}\n", node.host);
    }
    let (port, peer_port) = (nodes[0].port, nodes[0].peer_port());
    text += &match nodes.iter().all(|it| it.port == port) {
        true => format!(
            "   Clients use port {port}, and the nodes reach each other on port {peer_port}.\n"
        ),
        false => "   The nodes reach each other on their client ports plus 10000.\n".to_owned(),
    };
    if (setup.cluster.backup_to.as_ref()).is_some_and(|it| it.contains("s3://")) {
        text += "   For the backup, each node needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or a role.\n";
    }
    text
}

fn status(out: &Path) -> String {
    format!("bailiwick status --folder {}", shown(out))
}

fn notes(setup: &Setup, out: &Path) -> Vec<String> {
    let mut notes = vec![format!(
        "Keep {} private. You need it to add nodes and to rotate credentials.",
        shown(out)
    )];
    notes.push(match setup.cluster.backup_to {
        Some(_) => format!(
            "Keep a copy of {} away from the nodes. A restore needs it.",
            shown(&out.join(BACKUP_KEY))
        ),
        None => format!("There is no backup. To add one, set backup-to in each {CONFIG_FILE}."),
    });
    if setup.nodes.len() < COPIES {
        notes.push(format!(
            "With fewer than {COPIES} nodes, the cluster stops when one of them fails."
        ));
    } else if setup.cluster.hostname.is_none() {
        notes.push(
            "The URL names node 1, but any node serves all keys. To name a load balancer for all, see \
             bailiwick rotate --help."
                .to_owned(),
        );
    }
    if copies_by_region(&setup.nodes).len() > 1 {
        notes.push(
            "The copies are in several regions, so a write may wait for a second region."
                .to_owned(),
        );
    }
    notes
}

pub(super) fn shown(path: &Path) -> String {
    shell_word(path.as_os_str().as_encoded_bytes())
}
