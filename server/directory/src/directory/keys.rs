//! The public keys of all nodes.
//!
//! A key belongs to a node *with its data directory*: a node that has lost the directory counts as
//! a different one to the groups, and has a new key. [`KeyPins`] *pins* keys: the first key
//! introduced for a node and disk stays, and a node that later presents another one is an impostor.
//! A key given in the cluster's file is binding for all disks of that node.
//!
//! Not here: the exchange of keys ([`Record::Key`](super::record::Record::Key)).

use std::collections::HashMap;

use bailiwick_replication::NodeId;

use super::record::DirectoryMember;
use crate::node_key::PublicKey;

/// Maximum number of other nodes' keys.
const KEYS_MAX: usize = 1 << 16;

/// The outcome of introducing a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Introduced {
    /// The key is pinned from now on.
    New,
    /// It was pinned already.
    Known,
    /// Another key, which is returned, is pinned for this node.
    Conflict(PublicKey),
    /// There is no room for more keys.
    Full,
}

/// The public keys of nodes. Invariant: `pinned.len() <= KEYS_MAX`, and no pin contradicts `given`.
#[derive(Debug, Default)]
pub struct KeyPins {
    pinned: HashMap<DirectoryMember, PublicKey>,
    /// Keys from the cluster's file.
    given: HashMap<NodeId, PublicKey>,
}

impl KeyPins {
    /// Starts without keys.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a key from the cluster's file: the only valid one for this node, whatever its disk.
    /// Pins that contradict it are removed.
    pub fn give(&mut self, node: NodeId, key: PublicKey) {
        self.given.insert(node, key);
        self.pinned
            .retain(|member, pinned| member.node != node || *pinned == key);
    }

    /// Pins a key unless another one is pinned, or given, for this node.
    pub fn introduce(&mut self, member: DirectoryMember, key: PublicKey) -> Introduced {
        match self.check(member, key) {
            Introduced::New => {
                self.pinned.insert(member, key);
                Introduced::New
            }
            other => other,
        }
    }

    /// The outcome that [`introduce`](Self::introduce) would have.
    pub fn check(&self, member: DirectoryMember, key: PublicKey) -> Introduced {
        match self
            .pinned
            .get(&member)
            .or_else(|| self.given.get(&member.node))
        {
            Some(other) if *other != key => Introduced::Conflict(*other),
            _ if self.pinned.contains_key(&member) => Introduced::Known,
            _ if self.pinned.len() >= KEYS_MAX => Introduced::Full,
            _ => Introduced::New,
        }
    }

    /// The key of this node with this disk.
    pub fn get(&self, member: DirectoryMember) -> Option<PublicKey> {
        self.pinned
            .get(&member)
            .or_else(|| self.given.get(&member.node))
            .copied()
    }

    /// Number of pinned keys.
    pub fn len(&self) -> usize {
        self.pinned.len()
    }

    /// Whether no key is pinned.
    pub fn is_empty(&self) -> bool {
        self.pinned.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node_key::NodeKey;

    fn member(node: u64, disk: u64) -> DirectoryMember {
        DirectoryMember {
            node: NodeId(node),
            disk,
        }
    }

    fn public(byte: u8) -> PublicKey {
        NodeKey::from_secret([byte; 32]).public()
    }

    #[test]
    fn the_first_key_of_a_node_and_disk_stays() {
        let mut pins = KeyPins::new();
        assert_eq!(pins.introduce(member(1, 7), public(1)), Introduced::New);
        assert_eq!(pins.introduce(member(1, 7), public(1)), Introduced::Known);
        assert_eq!(
            pins.introduce(member(1, 7), public(2)),
            Introduced::Conflict(public(1))
        );
        assert_eq!(pins.introduce(member(1, 8), public(2)), Introduced::New);
        assert_eq!(pins.get(member(1, 7)), Some(public(1)));
    }

    #[test]
    fn the_clusters_file_binds_all_disks_of_a_node() {
        let mut pins = KeyPins::new();
        pins.introduce(member(1, 7), public(9));
        pins.give(NodeId(1), public(1));
        assert_eq!(pins.get(member(1, 7)), Some(public(1)));
        assert_eq!(
            pins.introduce(member(1, 7), public(9)),
            Introduced::Conflict(public(1))
        );
        assert_eq!(pins.introduce(member(1, 8), public(1)), Introduced::New);
        assert_eq!(pins.get(member(2, 1)), None);
    }
}
