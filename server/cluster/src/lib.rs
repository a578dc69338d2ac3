//! The data path of a cluster: from a request to the groups that serve its keys.
//!
//! [`routing`] decides where a request runs. [`proxy`] runs it on other nodes, [`near`] on a read
//! replica, and [`open_replicas`] in an open prefix; `bailiwick-transaction` runs it in several groups.
//! [`cluster_node`] joins these with links and threads, and [`overlay`] reaches the nodes to which
//! there is no link. [`NodeCore`] gives connections and the control plane access to all of it.

#![forbid(unsafe_code)]
#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        reason = "a test that fails by panicking fails as it should"
    )
)]

pub mod cluster_node;
pub mod limits;
pub mod near;
pub mod node_core;
pub mod open_replicas;
pub mod overlay;
pub mod policies;
pub mod proxy;
pub mod remote;
pub mod residency;
pub mod routing;
pub mod upgrade_notices;

pub use node_core::NodeCore;
