//! The keys by which this node knows the others on its links, and its reason to trust them.
//!
//! A key in the cluster's file is binding, and so is the one with which a node has joined.
//! Otherwise the first key of a node with a data directory
//! counts. The directory may begin empty, so these keys are also kept in a file of their own: else
//! a restart could be a first contact. It has a line `node disk key checksum` for each, and
//! later lines replace earlier ones.
//!
//! The file is not synced, since links must not wait for the disk. A line that is lost or damaged
//! makes the next contact a first one.
//!
//! **Invariant: where clients need a password, no node gets in without proof**: of the cluster's
//! secret, a certificate, an administrator's password, or a key that is known here. Earlier builds
//! cannot prove a password, so there is one exception, which lets their clusters upgrade: a node of
//! which no key was ever seen is believed if it answers at its address. This ends for good once the
//! keys of all nodes are known.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use bailiwick_replication::link::{Hello, KEY_BYTES, Protection};
use bailiwick_replication::{Feature, NodeId};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::cluster_file::Cluster;
use crate::node_key::PublicKey;

/// Name of the file in the data directory.
const FILE: &str = "PEERKEYS";
/// Maximum number of keys that are kept.
const KEYS_MAX: usize = 1 << 16;

/// A node with the number of its data directory.
type NodeDisk = (NodeId, u64);

/// Marks in the file. No node has the number 0, so earlier builds read these lines without harm.
/// The first says that the keys of all nodes were known at some time, the second that no earlier
/// build has used this data directory.
const ALL_KNOWN: NodeDisk = (NodeId(0), 0);
const NEVER_UPGRADED: NodeDisk = (NodeId(0), 1);

/// The keys of other nodes.
pub struct PeerKeys {
    given: Mutex<BTreeMap<NodeId, PublicKey>>,
    seen: Mutex<BTreeMap<NodeDisk, PublicKey>>,
    /// The other nodes of which no key is known.
    unmet: Mutex<BTreeSet<NodeId>>,
    own: NodeId,
    has_secret: bool,
    file: PathBuf,
}

impl PeerKeys {
    /// Reads the keys that were seen by node `own`, which has this data directory.
    #[must_use]
    pub fn open(data: &Path, cluster: &Cluster, own: NodeId, has_secret: bool) -> Self {
        let file = data.join(FILE);
        let bytes = fs::read(&file).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "cannot read {FILE}; the keys of other nodes are learned again");
            }
            Vec::new()
        });
        let mut seen = BTreeMap::new();
        let text = String::from_utf8_lossy(&bytes);
        let lines = text.lines().filter(|line| !line.is_empty()).map(parse);
        if lines.clone().any(|line| line.is_none()) {
            tracing::warn!(file = %file.display(), "ignoring damaged lines; the keys in them are learned again");
        }
        seen.extend(lines.flatten());
        let keys = Self {
            given: Mutex::default(),
            seen: Mutex::new(seen),
            unmet: Mutex::default(),
            own,
            has_secret,
            file,
        };
        keys.give(cluster);
        keys
    }

    /// Notes that the node is new in its cluster. Outside a mesh it may never meet all others, so
    /// it makes no exception for earlier builds there.
    pub fn note_new(&self, is_mesh: bool) {
        self.mark(NEVER_UPGRADED);
        if !is_mesh {
            self.mark(ALL_KNOWN);
        }
    }

    /// Whether a node that has proved nothing may be believed for its address, because it or this
    /// node comes from a build that did not ask for passwords.
    #[must_use]
    pub fn excuses(&self, hello: &Hello) -> bool {
        let is_unmet = self.unmet.lock().contains(&hello.node);
        let seen = self.seen.lock();
        let is_upgrade =
            hello.level.lacks(Feature::LINK_PASSWORD_PROOF) || !seen.contains_key(&NEVER_UPGRADED);
        is_unmet && is_upgrade && !seen.contains_key(&ALL_KNOWN)
    }

    /// Takes over the binding keys of a cluster whose nodes have changed.
    pub fn give(&self, cluster: &Cluster) {
        *self.given.lock() = given_keys(cluster);
        let keyless = cluster.nodes.iter().filter(|it| it.key.is_none());
        let mut unmet: BTreeSet<NodeId> = keyless.map(|it| it.id).collect();
        let seen = self.seen.lock();
        unmet.retain(|node| seen.range((*node, 0)..=(*node, u64::MAX)).next().is_none());
        *self.unmet.lock() = unmet;
        drop(seen);
        self.note_met(self.own);
    }

    /// Compares the key that a node shows with the one that it must have, if any.
    ///
    /// # Errors
    /// The key that it must have.
    pub fn check(&self, node: NodeId, disk: u64, key: PublicKey) -> Result<(), PublicKey> {
        let seen = self.seen.lock();
        match self.given.lock().get(&node).or(seen.get(&(node, disk))) {
            Some(known) if *known != key => Err(*known),
            _ => Ok(()),
        }
    }

    /// Whether there is a key that a node must have.
    #[must_use]
    pub fn knows(&self, node: NodeId, disk: u64) -> bool {
        let is_given = self.given.lock().contains_key(&node);
        is_given || self.seen.lock().contains_key(&(node, disk))
    }

    /// Keeps the key of a node that was admitted.
    pub fn keep(&self, node: NodeId, disk: u64, key: PublicKey) {
        self.write(node, disk, key);
        self.note_met(node);
    }

    fn note_met(&self, node: NodeId) {
        let mut unmet = self.unmet.lock();
        unmet.remove(&node);
        let is_last = unmet.is_empty();
        drop(unmet);
        if is_last {
            self.mark(ALL_KNOWN);
        }
    }

    fn mark(&self, (node, disk): NodeDisk) {
        self.write(node, disk, PublicKey::new([0; KEY_BYTES]));
    }

    fn write(&self, node: NodeId, disk: u64, key: PublicKey) {
        let mut seen = self.seen.lock();
        if seen.len() >= KEYS_MAX || seen.insert((node, disk), key) == Some(key) {
            return;
        }
        // The line break comes first, to end a line that a crash has torn.
        let line = format!("\n{}", line_of(node, disk, key));
        let file = File::options().create(true).append(true).open(&self.file);
        if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
            tracing::warn!(%error, "cannot write {FILE}; a restart forgets the key of node {node}");
        }
    }

    /// The strongest reason to believe that a link leads to this node, as operators are told.
    #[must_use]
    pub fn trust(&self, node: NodeId, protection: Protection) -> &'static str {
        match protection {
            Protection::Certificate => "certificate",
            Protection::NodeKey if self.given.lock().contains_key(&node) => "key",
            Protection::NodeKey if self.has_secret => "secret",
            Protection::NodeKey => "first-use",
            Protection::Plain => "none",
        }
    }
}

fn given_keys(cluster: &Cluster) -> BTreeMap<NodeId, PublicKey> {
    let nodes = cluster.nodes.iter();
    nodes.filter_map(|it| Some((it.id, it.key?))).collect()
}

fn line_of(node: NodeId, disk: u64, key: PublicKey) -> String {
    let line = format!("{node} {disk} {key}");
    format!("{line} {:x}", xxh3_64(line.as_bytes()))
}

fn parse(line: &str) -> Option<(NodeDisk, PublicKey)> {
    let mut words = line.split_whitespace();
    let node = NodeId(words.next()?.parse().ok()?);
    let disk = words.next()?.parse().ok()?;
    let key = PublicKey::parse(words.next()?)?;
    (line == line_of(node, disk, key)).then_some(((node, disk), key))
}

#[cfg(test)]
mod tests {
    use bailiwick_replication::Level;

    use super::*;

    #[test]
    fn earlier_builds_are_excused_only_until_their_keys_are_known() {
        let node = |id| {
            format!("[[node]]\nid = {id}\nregion = 'eu'\nclient = 'a:{id}'\npeer = 'b:{id}'\n")
        };
        let folder = tempfile::tempdir().unwrap();
        let cluster = |nodes| {
            let file = folder.path().join("cluster.toml");
            let nodes: String = (1..=nodes).map(node).collect();
            fs::write(&file, format!("cluster = 'shop'\n{nodes}")).unwrap();
            Cluster::load(&file).unwrap()
        };
        let open = |nodes| PeerKeys::open(folder.path(), &cluster(nodes), NodeId(1), false);
        let hello = |node, level| Hello {
            cluster: cluster(1).id(),
            node: NodeId(node),
            disk: 7,
            incarnation: 1,
            level,
            version: bailiwick_replication::Version::FIRST,
            protection: Protection::Plain,
            session: 0,
        };
        assert!(open(3).excuses(&hello(2, Level::V7)));
        open(3).note_new(true);
        assert!(!open(3).excuses(&hello(2, Level::V7)));
        assert!(open(3).excuses(&hello(2, Level::V5)));
        open(3).keep(NodeId(2), 8, PublicKey::new([2; KEY_BYTES]));
        assert!(!open(3).excuses(&hello(2, Level::V5)));
        assert!(open(3).excuses(&hello(3, Level::V6)));
        open(3).keep(NodeId(3), 8, PublicKey::new([3; KEY_BYTES]));
        assert!(!open(4).excuses(&hello(4, Level::V6)));
    }

    #[test]
    fn a_line_with_a_changed_digit_is_not_believed() {
        let key = "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c";
        let key = PublicKey::parse(key).unwrap();
        let line = line_of(NodeId(1), 77, key);
        assert_eq!(parse(&line), Some(((NodeId(1), 77), key)));
        assert_eq!(parse(&line.replacen("77", "78", 1)), None);
    }
}
