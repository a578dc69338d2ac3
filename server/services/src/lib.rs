//! What a node runs beside its clients. Nothing here knows of connections.
//!
//! [`cluster_table`] brings the cluster's settings, policies and users ([`acl`]) to every node.
//! [`backup`] uploads the log and takes snapshots. [`follow`] replicates a Redis server; it shares
//! [`rdb_input`] and the clients [`node_client`] and [`redis_client`] with the command-line tools.

#![forbid(unsafe_code)]

pub mod acl;
pub mod backup;
pub mod cluster_table;
pub mod credentials;
pub mod follow;
pub mod node_client;
pub mod rdb_input;
pub mod redis_client;
pub mod words;
