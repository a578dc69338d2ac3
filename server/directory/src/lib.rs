//! What every node knows of its cluster.
//!
//! [`cluster_file`] describes a cluster at its first start. From then on, the signed records of the
//! [`directory`] say which group owns which prefix, and gossip says which nodes are up. [`node_key`]
//! signs this node's records, and [`peer_keys`] remembers the keys of the others.

#![forbid(unsafe_code)]

pub mod cluster_file;
pub mod directory;
pub mod node_key;
pub mod peer_keys;
pub mod text_file;
