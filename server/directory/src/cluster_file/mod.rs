//! The cluster as described in its file: nodes with their addresses, groups with their members,
//! prefixes with their groups.
//!
//! A [`Cluster`] has been validated as a whole, so its invariants can be relied on. It describes
//! how a cluster *starts*: members that joined a group later, and prefixes that were moved, are in
//! the groups' logs, not here. [`file`] reads the file; an invalid file is refused with all of its
//! faults ([`ClusterError`]), each with its line. Not here: flags, data directories, and anything
//! that opens a connection.

mod address;
mod error;
mod file;
mod peer_tls;
mod port;
mod resolver;
mod rule;
mod secret;
mod spread_rule;
mod toml;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use bailiwick_authority::policy::{Policies, Policy, PolicyChange, PolicyError};
use bailiwick_replication::{ClusterId, NodeId};
use sha1::{Digest as _, Sha1};
use toml_edit::{Array, ArrayOfTables, DocumentMut, InlineTable, Item, Table, value};

pub use address::{Address, TlsAddresses};
pub use error::{ClusterError, Fault};
pub use peer_tls::{NodeCertificate, PeerTls};
pub use port::Port;
pub use rule::GroupRule;
pub use secret::{Secret, SecretError, checked as check_secret};
pub use spread_rule::SpreadRule;
pub use toml::{NAME_BYTES_MAX, is_name};

use crate::node_key::PublicKey;
use crate::text_file;

/// The name of the group of all nodes if the file defines no groups.
pub const DEFAULT_GROUP: &str = "root";

/// The region of a node that names none.
pub const DEFAULT_REGION: &str = "default";

/// Maximum number of members of a group.
pub const GROUP_MEMBERS_MAX: usize = 7;

/// The nodes, groups and prefixes of a cluster.
///
/// Invariants, ensured by [`Cluster::parse`]: `nodes.len() >= 1`; ids are unique and `1 <= id <=
/// u32::MAX`; no address is used twice; `groups.len() >= 1`; names are unique; prefixes are unique
/// and belong to groups of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// The name, which determines [`Cluster::id`]: nodes with another name are strangers.
    pub name: String,
    /// The secret by which its nodes know each other, if there is one.
    pub secret: Option<Secret>,
    /// The operator's certificates for links, if there are any.
    pub peer_tls: Option<PeerTls>,
    /// The nodes, in the order of the file.
    pub nodes: Vec<NodeEntry>,
    /// The groups, in the order of the file; the first is the root group.
    pub groups: Vec<GroupEntry>,
    /// The initial delegations, in the order of the file.
    pub prefixes: Vec<PrefixEntry>,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeEntry {
    /// Its id, from 1 to `u32::MAX`.
    pub id: NodeId,
    /// Its location; nodes of one region are near each other.
    pub region: String,
    /// The part of its region that may fail by itself; empty if it is not known. The roster does not
    /// have it; gossip does.
    pub zone: String,
    /// The addresses on which it listens, if they differ from those below.
    pub listen: Listen,
    /// Address for clients.
    pub client: Address,
    /// Address for Redis Cluster clients, if it has a port for them.
    pub cluster: Option<Address>,
    /// Address for other nodes.
    pub peer: Address,
    /// The key with which it signs, whatever its data directory; if there is none, the first key
    /// that is heard for the node counts.
    pub key: Option<PublicKey>,
}

/// Addresses of a node's machine, if they differ from those that clients and nodes use: in a
/// container, or behind network address translation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listen {
    /// For clients.
    pub client: Option<Address>,
    /// For Redis Cluster clients.
    pub cluster: Option<Address>,
    /// For other nodes.
    pub peer: Option<Address>,
}

/// A group.
///
/// Invariants: `1 <= nodes.len() <= GROUP_MEMBERS_MAX`; nodes are distinct, and are nodes of the
/// cluster; `priority` holds distinct members of `nodes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupEntry {
    pub name: String,
    /// The initial members, in the order of the file.
    pub nodes: Vec<NodeId>,
    /// The preferred leaders, the best first; empty if it does not matter.
    pub priority: Vec<NodeId>,
    /// The rule by which the planner keeps it.
    pub rule: Option<GroupRule>,
}

/// A prefix with its initial group.
///
/// Invariants: `prefix.len() <= MAX_PREFIX_BYTES`; the groups and the region are in the cluster; the
/// empty prefix is spread, and its `group` is the root group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixEntry {
    /// The beginning of its keys. For bytes that are not text, use PREFIX CREATE.
    pub prefix: String,
    /// The name of its group, which is its home if it is spread.
    pub group: String,
    pub spread: Option<SpreadRule<String>>,
    pub policy: Policy,
}

impl Cluster {
    /// Reads and validates a file.
    ///
    /// # Errors
    /// The file cannot be read, or is invalid; in that case all faults are reported.
    pub fn load(path: &Path) -> Result<Self, ClusterError> {
        let text = text_file::read(path).map_err(|source| ClusterError::Unreadable {
            file: path.to_owned(),
            source,
        })?;
        let text = text.map_err(|error| ClusterError::Faulty {
            file: path.to_owned(),
            faults: vec![Fault {
                line: error.line,
                message: error.to_string(),
            }],
        })?;
        let mut cluster = Self::read(&text, path)?;
        if let (Some(Secret::File(file)), Some(folder)) = (&mut cluster.secret, path.parent()) {
            *file = folder.join(&file);
        }
        if let (Some(tls), Some(folder)) = (&mut cluster.peer_tls, path.parent()) {
            tls.resolve(folder);
        }
        Ok(cluster)
    }

    /// Validates the text of a file.
    ///
    /// # Errors
    /// The text is invalid; all faults are reported. Messages call the file `cluster.toml`.
    pub fn parse(text: &str) -> Result<Self, ClusterError> {
        Self::read(text, Path::new("cluster.toml"))
    }

    /// Identifies the cluster: the first half of a hash of its name.
    #[must_use]
    pub fn id(&self) -> ClusterId {
        let hash = Sha1::new()
            .chain_update("bailiwick cluster ")
            .chain_update(&self.name)
            .finalize();
        ClusterId(*hash.first_chunk().expect("SHA-1 has 20 bytes"))
    }

    /// The node with this id.
    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&NodeEntry> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// The group with this name.
    #[must_use]
    pub fn group(&self, name: &str) -> Option<&GroupEntry> {
        self.groups.iter().find(|group| group.name == name)
    }

    /// The group that owns the empty prefix.
    #[must_use]
    pub fn root(&self) -> &GroupEntry {
        &self.groups[0]
    }

    /// The regions, in alphabetical order.
    #[must_use]
    pub fn regions(&self) -> BTreeSet<&str> {
        self.nodes.iter().map(|node| node.region.as_str()).collect()
    }

    /// The text of a file that describes this cluster.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let mut document = DocumentMut::new();
        document["cluster"] = value(&self.name);
        match &self.secret {
            Some(Secret::Text(text)) => document["secret"] = value(text),
            Some(Secret::File(file)) => {
                document["secret-file"] = value(file.display().to_string());
            }
            None => {}
        }
        let mut nodes: ArrayOfTables = self.nodes.iter().map(NodeEntry::to_table).collect();
        if let Some(tls) = &self.peer_tls {
            document[peer_tls::KEY] = Item::Table(tls.to_table());
            for (node, certificate) in nodes.iter_mut().zip(&tls.nodes) {
                node[peer_tls::KEY] = value(certificate.to_table());
            }
        }
        let groups: ArrayOfTables = self.groups.iter().map(GroupEntry::to_table).collect();
        document["node"] = Item::ArrayOfTables(nodes);
        document["group"] = Item::ArrayOfTables(groups);
        if !self.prefixes.is_empty() {
            let prefixes = self.prefixes.iter().map(PrefixEntry::to_table);
            document["prefix"] = Item::ArrayOfTables(prefixes.collect());
        }
        document.to_string()
    }

    /// Returns the rules of all prefixes.
    ///
    /// # Errors
    /// They do not go together; not in a file that was read.
    pub fn policies(&self) -> Result<Policies, PolicyError> {
        let mut entries = Vec::from_iter(
            self.prefixes
                .iter()
                .filter(|it| it.policy != Policy::default()),
        );
        // A rule may need a longer prefix that is exempt from it.
        entries.sort_by_key(|entry| std::cmp::Reverse(entry.prefix.len()));
        entries
            .into_iter()
            .try_fold(Policies::default(), |all, entry| {
                all.with(entry.prefix.as_bytes(), &PolicyChange::of(&entry.policy))
            })
    }

    fn read(text: &str, file: &Path) -> Result<Self, ClusterError> {
        file::parse(text).map_err(|faults| ClusterError::Faulty {
            file: PathBuf::from(file),
            faults,
        })
    }
}

impl NodeEntry {
    /// The address on which it listens for clients.
    #[must_use]
    pub fn client_listener(&self) -> &Address {
        self.listen.client.as_ref().unwrap_or(&self.client)
    }

    /// The address on which it listens for Redis Cluster clients, if it does.
    #[must_use]
    pub fn cluster_listener(&self) -> Option<&Address> {
        self.listen.cluster.as_ref().or(self.cluster.as_ref())
    }

    /// The address on which it listens for other nodes.
    #[must_use]
    pub fn peer_listener(&self) -> &Address {
        self.listen.peer.as_ref().unwrap_or(&self.peer)
    }

    fn to_table(&self) -> Table {
        let mut table = Table::new();
        table["id"] = value(number(self.id));
        table["region"] = value(&self.region);
        if !self.zone.is_empty() {
            table["zone"] = value(&self.zone);
        }
        let mut announced = InlineTable::new();
        let listen = &self.listen;
        for (key, address, listener) in [
            ("client", Some(&self.client), &listen.client),
            ("cluster", self.cluster.as_ref(), &listen.cluster),
            ("peer", Some(&self.peer), &listen.peer),
        ] {
            let Some(address) = address else { continue };
            if let Some(listener) = listener {
                table[key] = value(listener.to_string());
                announced.insert(key, address.to_string().into());
            } else {
                table[key] = value(address.to_string());
            }
        }
        if !announced.is_empty() {
            table["announce"] = value(announced);
        }
        if let Some(key) = &self.key {
            table["key"] = value(key.to_string());
        }
        table
    }
}

impl GroupEntry {
    /// The priority of a node as leader: `priority.len()` for the first in the list, less for those
    /// after it, 0 for a node that is not listed.
    #[must_use]
    pub fn priority_of(&self, node: NodeId) -> u32 {
        let place = self.priority.iter().position(|known| *known == node);
        place.map_or(0, |place| (self.priority.len() - place) as u32)
    }

    fn to_table(&self) -> Table {
        let list = |nodes: &[NodeId]| value(nodes.iter().copied().map(number).collect::<Array>());
        let mut table = Table::new();
        table["name"] = value(&self.name);
        table["nodes"] = list(&self.nodes);
        if !self.priority.is_empty() {
            table["priority"] = list(&self.priority);
        }
        if let Some(rule) = &self.rule {
            let regions = rule
                .regions()
                .map(|(name, count)| format!("{name}:{count}"));
            table["regions"] = value(regions.collect::<Array>());
            if !rule.leader().is_empty() {
                table["leader"] = value(rule.leader().iter().collect::<Array>());
            }
        }
        table
    }
}

impl PrefixEntry {
    fn to_table(&self) -> Table {
        let mut table = Table::new();
        table["prefix"] = value(&self.prefix);
        table["group"] = value(&self.group);
        match &self.spread {
            Some(SpreadRule::Groups(groups)) => table["spread"] = value(Array::from_iter(groups)),
            Some(SpreadRule::Region(region)) => table["spread-region"] = value(region),
            None => {}
        }
        if let Some(regions) = &self.policy.within {
            table["within"] = value(Array::from_iter(regions));
        }
        if let Some(readers) = &self.policy.readers {
            table["readers"] = value(Array::from_iter(&readers.regions));
            table["fresh"] = value(readers.is_fresh);
        }
        if let Some(each) = &self.policy.each {
            table["each"] = value(char::from(each.delimiter).to_string());
            if let Some(seconds) = each.follow_seconds {
                table["follow"] = value(i64::from(seconds));
            }
        }
        let limits = self.policy.limits;
        if let Some(store) = limits.store() {
            table["store"] = value(store);
        }
        if let Some(bytes) = limits.memory_bytes {
            table[limits.size_name()] = value(bytes.to_string());
        }
        if let Some(eviction) = limits.eviction {
            table["maxmemory-policy"] = value(eviction.name());
        }
        if let Some(ops) = limits.ops {
            table["maxops"] = value(ops as i64);
        }
        if let Some(feed) = &self.policy.feed {
            table["feed"] = value(&*String::from_utf8_lossy(&feed.stream));
            table["maxlen"] = value(feed.max_len as i64);
            if let Some(bytes) = feed.max_bytes {
                table["maxbytes"] = value(bytes.to_string());
            }
            if let Some(bytes) = feed.value_bytes {
                table["values"] = value(i64::from(bytes));
            }
        }
        table
    }
}

fn number(id: NodeId) -> i64 {
    i64::try_from(id.0).expect("ids in a cluster are at most u32::MAX")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn names() -> impl Strategy<Value = String> {
        "[A-Za-z0-9._-]{1,12}"
    }

    fn hosts() -> impl Strategy<Value = String> {
        prop_oneof![
            "[a-z][a-z0-9]{0,5}(-[a-z0-9]{1,3})?(\\.[a-z][a-z0-9]{0,3})?",
            any::<[u8; 4]>().prop_map(|ip| std::net::Ipv4Addr::from(ip).to_string()),
            any::<[u8; 16]>().prop_map(|ip| format!("[{}]", std::net::Ipv6Addr::from(ip))),
        ]
    }

    prop_compose! {
            /// Distinct ids, ports that count up so that no address is used twice, and groups that take
            /// every n-th node.
            fn clusters()(
                name in names(),
                ids in prop::collection::btree_set(1_u32.., 1..8),
                rest in prop::collection::vec(
                    (names(), hosts(), hosts(), prop::option::of(any::<[u8; 32]>())), 8,
                ),
                // Only the first group may be called "root".
                groups in prop::collection::btree_map(
                    names().prop_filter("not root", |name| name != DEFAULT_GROUP),
                    (1_usize..4, 0_usize..8), 1..4,
                ),
                prefixes in prop::collection::btree_map(".{1,9}", 0_usize.., 0..4),
            ) -> Cluster {
                let ids: Vec<NodeId> = ids.into_iter().map(|id| NodeId(id.into())).collect();
                let nodes = ids.iter().zip(rest).enumerate();
                let nodes = nodes.map(|(n, (id, (region, client, peer, key)))| {
                    let port = 7000 + 3 * n;
                    let cluster = format!("{client}:{}", port + 2).parse().ok();
                    let cluster = cluster.filter(|_| n % 2 == 0);
                    let listen = |text: &str| Address::to_listen_on(text).ok().filter(|_| n % 3 == 0);
                    let listen = Listen {
                        client: listen("0.0.0.0:1"),
                        cluster: listen("[::1]:2").filter(|_| cluster.is_some()),
                        peer: None,
                    };
                    NodeEntry {
    zone: String::new(),
                        id: *id,
                        region,
                        listen,
                        client: format!("{client}:{port}").parse().unwrap_or_else(|_| fallback(port)),
                        peer: format!("{peer}:{}", port + 1)
                            .parse()
                            .unwrap_or_else(|_| fallback(port + 1)),
                        cluster,
                        key: key.map(PublicKey::new),
                    }
                });
                let names: Vec<String> = groups.keys().cloned().collect();
                let prefixes = prefixes.into_iter().map(|(prefix, owner)| PrefixEntry {
                    prefix,
                    group: names[owner % names.len()].clone(),
                    spread: (owner % 3 == 0).then(|| SpreadRule::Groups(names.clone())),
                    policy: Policy::default(),
                });
                let groups = groups.into_iter().map(|(name, (step, preferred))| {
                    let nodes: Vec<NodeId> = ids.iter().copied().step_by(step).collect();
                    let priority = nodes.iter().rev().copied().take(preferred).collect();
                    GroupEntry { name, nodes, priority, rule: None }
                });
                let secret = match groups.len() {
                    1 => None,
                    2 => Some(Secret::Text(format!("{name}, sixteen bytes"))),
                    _ => Some(Secret::File(PathBuf::from(&name))),
                };
                Cluster {
                    name,
                    secret,
                    peer_tls: None,
                    nodes: nodes.collect(),
                    groups: groups.collect(),
                    prefixes: prefixes.collect(),
                }
            }
        }

    /// Replaces hosts that are refused, such as the address 0.0.0.0.
    fn fallback(port: usize) -> Address {
        format!("localhost:{port}").parse().unwrap()
    }

    proptest! {
        #[test]
        fn a_cluster_reads_back_as_it_was_written(cluster in clusters()) {
            let text = cluster.to_toml();
            let read = Cluster::parse(&text);
            prop_assert!(read.is_ok(), "{}\n{}", read.unwrap_err(), text);
            prop_assert_eq!(read.unwrap(), cluster);
        }

        #[test]
        fn no_text_makes_the_reader_panic(
            lines in prop::collection::vec(
                prop::sample::select(vec![
                    "[[node]]", "[[group]]", "[node]", "id = 1", "id = 2", "id = -1", "x = 1",
                    "region = \"a\"", "client = \"h:1\"", "peer = \"h:2\"", "nodes = [1]",
                    "nodes = [1, 1, 9, \"x\"]", "priority = [2]", "name = \"g\"", "name = 1",
                    "cluster = \"c\"", "node = [{ id = 1 }, 3]", "group = 1", "[[prefix]]",
                    "prefix = \"p\"", "group = \"g\"", "prefix = 1", "key = \"00\"", "key = 1",
                    "name = \"root\"",
                ]),
                0..16,
            ),
        ) {
            let _ = Cluster::parse(&lines.join("\n"));
        }
    }

    #[test]
    fn the_id_follows_from_the_name_alone() {
        let named = |name: &str| Cluster {
            name: name.to_owned(),
            secret: None,
            peer_tls: None,
            nodes: Vec::new(),
            groups: Vec::new(),
            prefixes: Vec::new(),
        };
        // This must never change: it is stored in data directories.
        assert_eq!(
            named("test").id().to_string(),
            "a9ea84b5ea7571af5194d2c557504e42"
        );
        assert_ne!(named("test").id(), named("tests").id());
    }

    #[test]
    fn who_is_named_first_has_the_highest_priority() {
        let group = GroupEntry {
            name: "g".to_owned(),
            nodes: [1, 2, 3].map(NodeId).to_vec(),
            priority: [3, 1].map(NodeId).to_vec(),
            rule: None,
        };
        let priorities = [1, 2, 3].map(|id| group.priority_of(NodeId(id)));
        assert_eq!(priorities, [1, 0, 2]);
    }
}
