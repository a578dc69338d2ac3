//! Parser of the cluster's file: TOML, read and validated as a whole.
//!
//! ```toml
//! cluster = "shop"
//! secret-file = "shop.secret"  # optional: only nodes that have the secret may connect. It may
//!                        # also stand here, as secret = "..."
//!
//! [[node]]
//! id = 1
//! region = "eu"
//! zone = "eu-a"          # optional
//! client = "10.0.0.1:6379"
//! cluster = "10.0.0.1:6479"  # optional: for Redis Cluster clients
//! peer = "10.0.0.1:7379"
//! announce = { client = "db.example.com:16379" }  # optional: addresses that others use, if
//!                        # they differ from those on which the node listens
//! key = "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c"  # optional: the key
//!                        # from the node's log; records signed with another one are not believed
//!
//! [[group]]              # without any, all nodes form the group "root"
//! name = "root"
//! nodes = [1]
//! priority = [1]         # optional: preferred leaders, the best first
//!
//! [[group]]
//! name = "eu"
//! regions = ["eu:1"]     # a rule, with which nodes is optional
//! leader = ["eu"]        # optional
//!
//! [[prefix]]             # optional: keys that begin with it belong to this group
//! prefix = "eu:"
//! group = "eu"
//! spread = ["eu", "root"]  # optional, or spread-region = "eu"; then group is optional
//! ```
//!
//! The reader walks over the whole document, records every [`Fault`] with its line and continues,
//! so that a single start reports everything that has to be corrected. Each fault is reported once:
//! anything that cannot be judged because of another fault is skipped. If the text is not valid
//! TOML, reading ends at the error.

mod policies;
mod prefixes;
mod rules;

use std::collections::HashMap;

use bailiwick_replication::NodeId;
use toml_edit::{Document, TableLike};

use super::error::Fault;
use super::toml::{Entry, Found, Toml, shown, start};
use super::{
    Address, Cluster, DEFAULT_GROUP, GROUP_MEMBERS_MAX, GroupEntry, Listen, NodeEntry, PeerTls,
    Secret,
};
use crate::node_key::PublicKey;

const TOP_KEYS: &[&str] = &[
    "cluster",
    "secret",
    "secret-file",
    "peer-tls",
    "node",
    "group",
    "prefix",
];
const NODE_KEYS: &[&str] = &[
    "id", "region", "zone", "client", "cluster", "peer", "announce", "key", "peer-tls",
];
const ANNOUNCE_KEYS: &[&str] = &["client", "cluster", "peer"];
const GROUP_KEYS: &[&str] = &["name", "nodes", "priority", "regions", "leader"];
const PREFIX_KEYS: &[&str] = &[
    "prefix",
    "group",
    "spread",
    "spread-region",
    "within",
    "readers",
    "fresh",
    "each",
    "follow",
    "feed",
    "maxlen",
    "maxbytes",
    "values",
    "maxmemory",
    "maxmemory-policy",
    "maxops",
    "maxdisk",
    "store",
];

/// Parses the cluster that a text describes, or returns all faults.
pub(super) fn parse(text: &str) -> Result<Cluster, Vec<Fault>> {
    let mut reader = Reader::new(text);
    let cluster = match Document::parse(text) {
        Ok(document) => reader.cluster(document.as_table()),
        Err(error) => {
            let message = crate::text_file::toml_fault(&error, text);
            reader
                .toml
                .fault(error.span().map_or(0, |span| span.start), message);
            None
        }
    };
    match cluster {
        Some(cluster) if reader.toml.faults.is_empty() => Ok(cluster),
        _ => {
            reader.toml.faults.sort();
            // A fault in what nodes share is found for each of them.
            reader.toml.faults.dedup();
            Err(reader.toml.faults)
        }
    }
}

/// The values read so far, for comparison with the following ones.
struct Reader<'a> {
    toml: Toml<'a>,
    /// Ids of nodes, with their lines.
    ids: HashMap<u32, usize>,
    /// True if every node's id could be read. If not, a group's node that is missing from `ids` may
    /// exist all the same.
    knows_all_ids: bool,
    /// Addresses, with their users and lines.
    addresses: HashMap<Address, (String, usize)>,
    /// Names of groups, with their lines.
    group_names: HashMap<String, usize>,
    /// True if every group's name could be read.
    knows_all_groups: bool,
    /// Prefixes, with their lines.
    prefixes: HashMap<String, usize>,
}

impl<'a> Reader<'a> {
    fn new(text: &'a str) -> Self {
        Self {
            toml: Toml::new(text),
            ids: HashMap::new(),
            knows_all_ids: true,
            addresses: HashMap::new(),
            group_names: HashMap::new(),
            knows_all_groups: true,
            prefixes: HashMap::new(),
        }
    }

    fn cluster(&mut self, table: &dyn TableLike) -> Option<Cluster> {
        let top = Entry {
            table,
            called: "the file".to_owned(),
            at: 0,
        };
        self.toml.check_keys(&top, TOP_KEYS);
        let name = self.toml.name(&top, "cluster", "shop");
        let secret = self.secret(&top);
        let nodes = self.entries(&top, "node");
        if nodes.is_empty() && self.knows_all_ids {
            let message = "there is no node; write a [[node]] table for each one, with id, region, \
                           client and peer";
            self.toml.fault(0, message);
        }
        let peer_tls = PeerTls::read(&mut self.toml, &top, &nodes);
        let nodes: Vec<_> = nodes.iter().map(|entry| self.node(entry)).collect();
        let group_tables = self.entries(&top, "group");
        let groups: Vec<_> = group_tables.iter().map(|entry| self.group(entry)).collect();
        let prefix_tables = self.entries(&top, "prefix");
        let root = groups.first().and_then(Option::as_ref);
        let root = root.map_or(DEFAULT_GROUP, |group| &group.name);
        let prefixes: Vec<_> = prefix_tables
            .iter()
            .map(|it| self.prefix(it, root, &nodes))
            .collect();
        let nodes: Vec<NodeEntry> = nodes.into_iter().collect::<Option<_>>()?;
        let mut groups: Vec<GroupEntry> = groups.into_iter().collect::<Option<_>>()?;
        rules::complete(&mut self.toml, &group_tables, &mut groups, &nodes);
        if groups.is_empty() {
            groups.push(self.group_of_all(&nodes)?);
        }
        let cluster = Cluster {
            name: name?.value,
            secret: secret?,
            peer_tls,
            nodes,
            groups,
            prefixes: prefixes.into_iter().collect::<Option<_>>()?,
        };
        policies::check(&mut self.toml, &prefix_tables, &cluster);
        Some(cluster)
    }

    /// The place of the cluster's secret: `Some(None)` if there is none, and `None` if it is wrong.
    #[allow(clippy::option_option, reason = "a fault is not the same as nothing")]
    fn secret(&mut self, top: &Entry<'_>) -> Option<Option<Secret>> {
        let has = |key| top.table.get(key).is_some();
        match (has("secret"), has("secret-file")) {
            (false, false) => Some(None),
            (true, true) => {
                let at = start(top.table, "secret", top.at);
                let message = "secret and secret-file: give one of them";
                self.toml.fault(at, message);
                None
            }
            (false, true) => {
                let found = self.toml.string(top, "secret-file", "shop.secret")?;
                Some(Some(Secret::File(found.value.into())))
            }
            (true, false) => {
                let Found { value, at } = self.toml.string(top, "secret", "8a88e3dd...")?;
                let secret = Secret::Text(value);
                match secret.read() {
                    Ok(_) => Some(Some(secret)),
                    Err(error) => {
                        self.toml.fault(at, error.to_string());
                        None
                    }
                }
            }
        }
    }

    fn node(&mut self, entry: &Entry<'_>) -> Option<NodeEntry> {
        let id = self.id(entry);
        self.knows_all_ids &= id.is_some();
        let called = id.map_or_else(|| entry.called.clone(), |id| format!("node {id}"));
        let entry = Entry { called, ..*entry };
        self.toml.check_keys(&entry, NODE_KEYS);
        let region = self.toml.name(&entry, "region", "eu");
        let zone = match entry.table.get("zone") {
            None => Some(String::new()),
            Some(_) => self
                .toml
                .name(&entry, "zone", "eu-a")
                .map(|found| found.value),
        };
        let announce = self.announce(&entry)?;
        let client = self.place(&entry, announce.as_ref(), "client", "10.0.0.1:6379");
        let cluster = match entry.table.get("cluster") {
            None => Some((None, None)),
            Some(_) => {
                let place = self.place(&entry, announce.as_ref(), "cluster", "10.0.0.1:6479");
                place.map(|(address, listen)| (Some(address), listen))
            }
        };
        let peer = self.place(&entry, announce.as_ref(), "peer", "10.0.0.1:7379");
        let key = match entry.table.get("key") {
            None => Some(None),
            Some(_) => self.key(&entry).map(Some),
        };
        let ((client, at_client), (cluster, at_cluster)) = (client?, cluster?);
        let (peer, at_peer) = peer?;
        Some(NodeEntry {
            id: NodeId(id?.into()),
            region: region?.value,
            zone: zone?,
            listen: Listen {
                client: at_client,
                cluster: at_cluster,
                peer: at_peer,
            },
            client,
            cluster,
            peer,
            key: key?,
        })
    }

    /// The table of addresses that others use instead of a node's own: `Some(None)` if there is
    /// none, and `None` if it is not a table.
    #[allow(clippy::option_option, reason = "a fault is not the same as nothing")]
    fn announce<'t>(&mut self, entry: &Entry<'t>) -> Option<Option<Entry<'t>>> {
        let Some(item) = entry.table.get("announce") else {
            return Some(None);
        };
        let at = start(entry.table, "announce", entry.at);
        let Some(table) = item.as_table_like() else {
            let message = format!(
                "announce {} of {}: expected the addresses that others use, as in announce = {{ \
                 client = \"db.example.com:6379\" }}",
                shown(item),
                entry.called
            );
            self.toml.fault(at, message);
            return None;
        };
        let called = format!("announce of {}", entry.called);
        let announce = Entry { table, called, at };
        self.toml.check_keys(&announce, ANNOUNCE_KEYS);
        for (key, _) in table.iter().filter(|(key, _)| ANNOUNCE_KEYS.contains(key)) {
            if entry.table.get(key).is_none() {
                let message = format!(
                    "{key} of {}: the node has no {key} address to listen on; add {key}",
                    announce.called
                );
                self.toml.fault(at, message);
            }
        }
        Some(Some(announce))
    }

    /// The address at which a node is reached, and the one on which it listens if that differs.
    fn place(
        &mut self,
        entry: &Entry<'_>,
        announce: Option<&Entry<'_>>,
        key: &str,
        example: &str,
    ) -> Option<(Address, Option<Address>)> {
        let Some(announce) = announce.filter(|announce| announce.table.get(key).is_some()) else {
            return Some((self.address(entry, key, example)?, None));
        };
        let announced = self.address(announce, key, example);
        let Found { value, at } = self.toml.string(entry, key, example)?;
        match Address::to_listen_on(&value) {
            Ok(listen) => Some((announced?, Some(listen))),
            Err(reason) => {
                let called = &entry.called;
                let message = format!("{key} {value:?} of {called}: expected host:port, {reason}");
                self.toml.fault(at, message);
                None
            }
        }
    }

    /// The key with which a node signs.
    fn key(&mut self, entry: &Entry<'_>) -> Option<PublicKey> {
        let Found { value, at } = self.toml.string(entry, "key", "8a88e3dd...")?;
        let key = PublicKey::parse(&value);
        if key.is_none() {
            let message = format!(
                "key {value:?} of {}: expected the 64 hexadecimal digits that the node writes to \
                 its log when it starts, and CLUSTER MEMBERS shows",
                entry.called
            );
            self.toml.fault(at, message);
        }
        key
    }

    fn group(&mut self, entry: &Entry<'_>) -> Option<GroupEntry> {
        let name = self.toml.name(entry, "name", "eu");
        self.knows_all_groups &= name.is_some();
        let called = match &name {
            Some(name) => format!("group {:?}", name.value),
            None => entry.called.clone(),
        };
        let entry = Entry { called, ..*entry };
        self.toml.check_keys(&entry, GROUP_KEYS);
        if let Some(Found { value, at }) = &name {
            let line = self.toml.line_of(*at);
            if let Some(first) = self.group_names.insert(value.clone(), line) {
                let message = format!("{} is already on line {first}; rename one", entry.called);
                self.toml.fault(*at, message);
            } else if value == DEFAULT_GROUP && self.group_names.len() > 1 {
                let message = format!(
                    "{}: only the first group may have this name, since the first is the root \
                     group; rename this one, or put it first",
                    entry.called
                );
                self.toml.fault(*at, message);
            }
        }
        let has_rule = ["regions", "leader"]
            .iter()
            .any(|key| entry.table.contains_key(key));
        let rule = match has_rule {
            true => rules::read(&mut self.toml, &entry).map(Some),
            false => Some(None),
        };
        let nodes = match has_rule && !entry.table.contains_key("nodes") {
            true => Some(Vec::new()),
            false => self.members(&entry),
        };
        let priority = match (entry.table.get("priority"), &nodes) {
            (None, _) => Some(Vec::new()),
            (Some(_), _) if has_rule => {
                let message = format!(
                    "priority of {}: a group with regions has no fixed members; name regions with \
                     leader instead",
                    entry.called
                );
                self.toml
                    .fault(start(entry.table, "priority", entry.at), message);
                None
            }
            (Some(_), nodes) => self.priority(&entry, nodes.as_deref()),
        };
        Some(GroupEntry {
            name: name?.value,
            nodes: nodes?,
            priority: priority?,
            rule: rule?,
        })
    }

    /// The group of all nodes, unless there are too many for one group.
    fn group_of_all(&mut self, nodes: &[NodeEntry]) -> Option<GroupEntry> {
        if nodes.len() > GROUP_MEMBERS_MAX {
            let message = format!(
                "{} nodes are too many for one group; write [[group]] tables of at most \
                 {GROUP_MEMBERS_MAX} nodes each",
                nodes.len()
            );
            self.toml.fault(0, message);
            return None;
        }
        Some(GroupEntry {
            name: DEFAULT_GROUP.to_owned(),
            nodes: nodes.iter().map(|node| node.id).collect(),
            priority: Vec::new(),
            rule: None,
        })
    }

    fn id(&mut self, entry: &Entry<'_>) -> Option<u32> {
        let item = self.toml.item(entry, "id", "1")?;
        let at = start(entry.table, "id", entry.at);
        let id = item.as_value().and_then(super::toml::number);
        let Some(id) = id.filter(|id| *id > 0) else {
            let shown = shown(item);
            let message = format!(
                "id {shown} of a node: expected a whole number from 1 to {}",
                u32::MAX
            );
            self.toml.fault(at, message);
            return None;
        };
        if let Some(first) = self.ids.get(&id) {
            let message =
                format!("node {id} is already on line {first}; give each node its own id");
            self.toml.fault(at, message);
        } else {
            self.ids.insert(id, self.toml.line_of(at));
        }
        Some(id)
    }

    fn address(&mut self, entry: &Entry<'_>, key: &str, example: &str) -> Option<Address> {
        let Found { value, at } = self.toml.string(entry, key, example)?;
        let called = &entry.called;
        let address: Address = match value.parse() {
            Ok(address) => address,
            Err(reason) => {
                let message = format!("{key} {value:?} of {called}: expected host:port, {reason}");
                self.toml.fault(at, message);
                return None;
            }
        };
        if let Some((first, line)) = self.addresses.get(&address) {
            let message = format!(
                "{key} {value:?} of {called}: already the {first} on line {line}; each needs a \
                 port of its own"
            );
            self.toml.fault(at, message);
        } else {
            let what = format!("{key} address of {called}");
            let line = self.toml.line_of(at);
            self.addresses.insert(address.clone(), (what, line));
        }
        Some(address)
    }

    fn members(&mut self, entry: &Entry<'_>) -> Option<Vec<NodeId>> {
        let called = &entry.called;
        let at = start(entry.table, "nodes", entry.at);
        let list = self.toml.ids_in(entry, "nodes")?;
        if !(1..=GROUP_MEMBERS_MAX).contains(&list.len()) {
            let message = format!(
                "nodes of {called}: expected 1 to {GROUP_MEMBERS_MAX} ids, better 1, 3 or 5, but \
                 there are {}",
                list.len()
            );
            self.toml.fault(at, message);
        }
        for Found { value, at } in &list {
            if self.knows_all_ids && !self.ids.contains_key(value) {
                let message = format!(
                    "nodes of {called}: there is no node {value}; write a [[node]] with this id, \
                     or leave it out here"
                );
                self.toml.fault(*at, message);
            }
        }
        Some(to_ids(&list))
    }

    fn priority(&mut self, entry: &Entry<'_>, members: Option<&[NodeId]>) -> Option<Vec<NodeId>> {
        let called = &entry.called;
        let list = self.toml.ids_in(entry, "priority")?;
        for Found { value, at } in &list {
            if members.is_some_and(|members| !members.contains(&NodeId((*value).into()))) {
                let message = format!(
                    "priority of {called}: node {value} is not among its nodes; add it there, or \
                     leave it out here"
                );
                self.toml.fault(*at, message);
            }
        }
        Some(to_ids(&list))
    }

    /// The tables of this key.
    fn entries<'t>(&mut self, top: &Entry<'t>, key: &str) -> Vec<Entry<'t>> {
        let entries = self.toml.entries(top, key);
        // There may be ids and names that could not be read.
        self.knows_all_ids &= entries.is_some() || key != "node";
        self.knows_all_groups &= entries.is_some() || key != "group";
        entries.unwrap_or_default()
    }
}

fn to_ids(list: &[Found<u32>]) -> Vec<NodeId> {
    list.iter().map(|id| NodeId(id.value.into())).collect()
}

#[cfg(test)]
mod tests;
