//! The table `[peer-tls]`: the operator's own certificates for links.
//!
//! ```toml
//! [peer-tls]
//! ca-cert-file = "ca.crt"
//! cert-file = "node.crt"   # for nodes that name none of their own; likewise the key
//! key-file = "node.key"
//! required = false         # optional: nodes without a certificate are let in
//!
//! [[node]]
//! peer-tls = { cert-file = "1.crt", key-file = "1.key", name = "one.example.com" }  # all optional
//! ```
//!
//! Not here: the content of the files.

use std::path::{Path, PathBuf};

use toml_edit::{InlineTable, Table, value};

use super::toml::{Entry, Toml, shown, start};

/// Name of the table, in the file and in a node.
pub(super) const KEY: &str = "peer-tls";

const SHARED_KEYS: &[&str] = &[
    "ca-cert-file",
    "cert-file",
    "key-file",
    "key-file-pass",
    "required",
];
const NODE_KEYS: &[&str] = &["cert-file", "key-file", "key-file-pass", "name"];

/// The rules for the certificates of all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerTls {
    /// File of the authorities that sign them.
    pub ca_cert_file: PathBuf,
    /// True if nodes without a certificate are refused.
    pub is_required: bool,
    /// The certificate of each node, in the order of the cluster's nodes.
    pub nodes: Vec<NodeCertificate>,
}

/// The certificate of one node. Its files are only needed on that node's machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCertificate {
    /// File of the certificate, followed by intermediate ones.
    pub cert_file: PathBuf,
    /// File of its key.
    pub key_file: PathBuf,
    /// Password of the key, if it is encrypted.
    pub key_file_pass: Option<String>,
    /// The name for which it must be valid, instead of the host of the node's peer address.
    pub name: Option<String>,
}

impl PeerTls {
    /// Reads the table and its parts in the nodes; `None` if there is none, or after a fault.
    pub(super) fn read(toml: &mut Toml<'_>, top: &Entry<'_>, nodes: &[Entry<'_>]) -> Option<Self> {
        if !top.table.contains_key(KEY) {
            let node = nodes.iter().find(|node| node.table.contains_key(KEY))?;
            let message = "peer-tls of this node: add a table [peer-tls] with ca-cert-file";
            toml.fault(start(node.table, KEY, node.at), message);
            return None;
        }
        let shared = table(toml, top, "[peer-tls]", SHARED_KEYS)?;
        let ca_cert_file = toml.string(&shared, "ca-cert-file", "ca.crt");
        let is_required = is_required(toml, &shared);
        let read = |node| NodeCertificate::read(toml, &shared, node);
        let nodes: Vec<_> = nodes.iter().map(read).collect();
        Some(Self {
            ca_cert_file: ca_cert_file?.value.into(),
            is_required: is_required?,
            nodes: nodes.into_iter().collect::<Option<_>>()?,
        })
    }

    /// Makes relative paths begin at the folder of the cluster's file.
    pub(super) fn resolve(&mut self, folder: &Path) {
        self.ca_cert_file = folder.join(&self.ca_cert_file);
        for node in &mut self.nodes {
            node.cert_file = folder.join(&node.cert_file);
            node.key_file = folder.join(&node.key_file);
        }
    }

    pub(super) fn to_table(&self) -> Table {
        let mut table = Table::new();
        table["ca-cert-file"] = value(self.ca_cert_file.display().to_string());
        table["required"] = value(self.is_required);
        table
    }
}

impl NodeCertificate {
    fn read(toml: &mut Toml<'_>, shared: &Entry<'_>, node: &Entry<'_>) -> Option<Self> {
        let own = match node.table.contains_key(KEY) {
            true => Some(table(toml, node, "peer-tls of this node", NODE_KEYS)?),
            false => None,
        };
        let own = own.as_ref().unwrap_or(shared);
        let holder = |key| {
            [own, shared]
                .into_iter()
                .find(|it| it.table.contains_key(key))
        };
        let mut text = |entry, key, example| Some(toml.string(entry, key, example)?.value);
        let [cert_file, key_file] = [("cert-file", "node.crt"), ("key-file", "node.key")]
            .map(|(key, example)| text(holder(key).unwrap_or(own), key, example));
        let [key_file_pass, name] = [("key-file-pass", "password"), ("name", "one.example.com")]
            .map(|(key, example)| text(holder(key)?, key, example));
        Some(Self {
            cert_file: cert_file?.into(),
            key_file: key_file?.into(),
            key_file_pass,
            name,
        })
    }

    pub(super) fn to_table(&self) -> InlineTable {
        let entries = [
            ("cert-file", Some(self.cert_file.display().to_string())),
            ("key-file", Some(self.key_file.display().to_string())),
            ("key-file-pass", self.key_file_pass.clone()),
            ("name", self.name.clone()),
        ];
        entries
            .into_iter()
            .filter_map(|(key, text)| Some((key, text?)))
            .collect()
    }
}

fn table<'t>(
    toml: &mut Toml<'_>,
    parent: &Entry<'t>,
    called: &str,
    keys: &[&str],
) -> Option<Entry<'t>> {
    let at = start(parent.table, KEY, parent.at);
    let Some(table) = parent.table.get(KEY)?.as_table_like() else {
        toml.fault(
            at,
            format!("{called}: expected one table with {}", keys.join(", ")),
        );
        return None;
    };
    let called = called.to_owned();
    let entry = Entry { table, called, at };
    toml.check_keys(&entry, keys);
    Some(entry)
}

fn is_required(toml: &mut Toml<'_>, shared: &Entry<'_>) -> Option<bool> {
    let Some(item) = shared.table.get("required") else {
        return Some(true);
    };
    if !item.is_bool() {
        let message = format!(
            "required {} of [peer-tls]: expected true or false",
            shown(item)
        );
        toml.fault(start(shared.table, "required", shared.at), message);
    }
    item.as_bool()
}

#[cfg(test)]
mod tests {
    use crate::cluster_file::Cluster;

    const NODES: &str = "cluster = 'c'
        [[node]]\nid = 1\nregion = 'a'\nclient = 'a:1'\npeer = 'a:2'
        [[node]]\nid = 2\nregion = 'a'\nclient = 'b:1'\npeer = 'b:2'\n";
    const OWN: &str = "peer-tls = { cert-file = 'own', name = 'two' }\n";
    const SHARED: &str = "[peer-tls]\nca-cert-file = 'ca'\ncert-file = 'all'\nkey-file = 'key'\n";

    #[test]
    fn what_a_node_names_comes_before_what_all_share() {
        let cluster = Cluster::parse(&[NODES, OWN, SHARED].concat()).unwrap();
        assert_eq!(Cluster::parse(&cluster.to_toml()).unwrap(), cluster);
        let tls = cluster.peer_tls.unwrap();
        assert!(tls.is_required);
        assert_eq!(tls.nodes[0].cert_file.to_str(), Some("all"));
        assert_eq!(tls.nodes[1].cert_file.to_str(), Some("own"));
        assert_eq!(tls.nodes[1].key_file.to_str(), Some("key"));
        assert_eq!(tls.nodes[1].name.as_deref(), Some("two"));
    }

    #[test]
    fn a_fault_is_reported_once_with_its_line() {
        for (rest, expected) in [
            (OWN.to_owned(), "12: peer-tls of this node: add a table"),
            (
                format!("peer-tls = 1\n{SHARED}"),
                "12: peer-tls of this node: expected one table",
            ),
            (
                SHARED.replace("key-file", "#"),
                "12: [peer-tls] has no key-file",
            ),
            (
                format!("{SHARED}required = 0"),
                "16: required 0 of [peer-tls]: expected true",
            ),
            (format!("{SHARED}require = false"), "did you mean required?"),
        ] {
            let error = Cluster::parse(&format!("{NODES}{rest}"))
                .unwrap_err()
                .to_string();
            assert!(error.contains(expected) && !error.contains('\n'), "{error}");
        }
    }
}
