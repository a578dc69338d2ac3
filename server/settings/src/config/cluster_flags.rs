//! `--cluster` and `--node`: which node of which cluster this process is.
//!
//! Both flags are given, or neither. The node's client address in the cluster's file then decides
//! where it listens, because other nodes tell clients that address, or the announced one beside it.
//! A different address in a flag or in the configuration file is refused rather than silently
//! ignored.

use std::path::Path;

use bailiwick_directory::cluster_file::{Address, Cluster, NodeEntry};
use bailiwick_replication::NodeId;

use super::error::{ConfigError, report_unresolved};
use super::value::enumerate;
use super::{BindAddress, Settings};

/// Name of the flag and the key for the cluster clients' port.
pub(super) const CLUSTER_PORT: &str = "cluster-port";

/// Finds the node that the two flags describe; `None` if neither is given.
///
/// # Errors
/// One is given without the other, the file is invalid, or it has no such node.
pub(super) fn find(
    file: Option<&Path>,
    node: Option<&str>,
) -> Result<Option<(Cluster, NodeId)>, ConfigError> {
    let refuse = |text: &str| Err(ConfigError::Usage(text.to_owned()));
    let (file, node) = match (file, node) {
        (None, None) => return Ok(None),
        (Some(_), None) => {
            return refuse("--cluster: needs --node N, the id of this node in that file");
        }
        (None, Some(_)) => {
            return refuse(
                "--node: needs --cluster FILE, the file that says which nodes there are",
            );
        }
        (Some(file), Some(node)) => (file, node),
    };
    let cluster = Cluster::load(file)?;
    let id = node.parse().ok().map(NodeId);
    match id.filter(|id| cluster.node(*id).is_some()) {
        Some(id) => Ok(Some((cluster, id))),
        None => Err(ConfigError::Flag {
            flag: "node",
            value: node.to_owned(),
            expected: format!("a node of {}: {}", file.display(), ids(&cluster)),
        }),
    }
}

/// Makes `settings` listen on the node's client address. `given` are the flags that may contradict
/// it.
///
/// # Errors
/// A flag or the configuration file gives a port or an address of its own, or the node's host has
/// no address.
pub(super) fn listen(
    settings: &mut Settings,
    node: &NodeEntry,
    given: &[&'static str],
) -> Result<(), ConfigError> {
    let client = node.client_listener();
    listen_for_clusters(settings, node, given.contains(&CLUSTER_PORT))?;
    if let Some(flag) = given.iter().find(|flag| **flag != CLUSTER_PORT) {
        return Err(ConfigError::Usage(format!(
            "--{flag}: in a cluster, the file of --cluster decides where a node listens (node {}: \
             client = \"{client}\"); change it there and leave out --{flag}",
            node.id
        )));
    }
    let bind = resolve(node, "client", client)?;
    let defaults = Settings::default();
    let differs = |ours: bool, default: bool| !ours && !default;
    // A value that CONFIG REWRITE wrote into the configuration file agrees, and may stay there.
    let key = if differs(
        settings.port == client.port() || has_only_tls(settings, node),
        settings.port == defaults.port,
    ) {
        Some("port")
    } else if differs(settings.bind == bind, settings.bind == defaults.bind) {
        Some("bind")
    } else {
        None
    };
    if let Some(key) = key {
        return Err(ConfigError::Usage(format!(
            "{key} in the configuration file: in a cluster, the file of --cluster decides where a \
             node listens (node {}: client = \"{client}\"); remove the key",
            node.id
        )));
    }
    settings.port = client.port();
    settings.bind = bind;
    Ok(())
}

/// Whether port 0 says, as in Redis, that the port for TLS takes the place of the node's plain one.
pub(super) fn has_only_tls(settings: &Settings, node: &NodeEntry) -> bool {
    settings.port == 0 && settings.tls.port == node.client_listener().port()
}

/// Makes `settings` listen on the node's address for cluster clients, if the file gives it one.
fn listen_for_clusters(
    settings: &mut Settings,
    node: &NodeEntry,
    has_flag: bool,
) -> Result<(), ConfigError> {
    let Some(cluster) = node.cluster_listener() else {
        return Ok(());
    };
    let says_otherwise = settings.cluster_port != 0 && settings.cluster_port != cluster.port();
    if has_flag || says_otherwise {
        let (what, how) = if has_flag {
            (
                "--cluster-port",
                "change it there and leave out --cluster-port",
            )
        } else {
            ("cluster-port in the configuration file", "remove the key")
        };
        return Err(ConfigError::Usage(format!(
            "{what}: in a cluster, the file of --cluster decides where a node listens (node {}: \
             cluster = \"{cluster}\"); {how}",
            node.id
        )));
    }
    settings.cluster_bind = resolve(node, "cluster", cluster)?;
    settings.cluster_port = cluster.port();
    Ok(())
}

/// Resolves an address of the node to addresses of this machine.
fn resolve(
    node: &NodeEntry,
    what: &str,
    address: &Address,
) -> Result<Vec<BindAddress>, ConfigError> {
    let found = address
        .resolve_at_start(report_unresolved)
        .map_err(|source| {
            let place = format!(
                "--node {}: its {what} address {address} cannot be looked up: ",
                node.id
            );
            ConfigError::Unresolved { place, source }
        })?;
    // A name such as localhost may resolve to an address that this machine lacks.
    let bind = |(index, ip)| BindAddress {
        ip,
        optional: index > 0,
    };
    Ok(found.into_iter().enumerate().map(bind).collect())
}

fn ids(cluster: &Cluster) -> String {
    let ids: Vec<String> = cluster
        .nodes
        .iter()
        .map(|node| node.id.to_string())
        .collect();
    enumerate(&ids)
}
